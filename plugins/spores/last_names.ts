/** Finds a node's last certificate in the spores that it has signed about itself. */
import type { CertifiedName } from "@mycnet/protocols/removals";
import type { Spore, SporeTable } from "@mycnet/protocols/spore";
import { X509Certificate } from "node:crypto";
import { type Host, sporeChanged } from "../../core/mod.ts";
import { namesIn } from "../shared/certificates/chain.ts";

const kinds = ["services", "node"];
/** How many nodes are remembered after their spores are gone. */
const maxDeparted = 1000;

type Chain = Spore["signed"][2];

/** A source of `lastNames`. */
export class SporeNames implements Disposable {
  readonly #table: SporeTable;
  readonly #listener: Disposable | undefined;
  /** The last chain of each node whose spores are gone, oldest first. */
  readonly #departed = new Map<string, Chain>();
  readonly #names = new WeakMap<Chain, CertifiedName | undefined>();

  /** @param remembers True to keep a name after its certificate has expired or was revoked. */
  constructor(host: Host, table: SporeTable, remembers: boolean) {
    this.#table = table;
    if (!remembers) return;
    this.#listener = host.on(sporeChanged, ({ held: { spore }, gone }) => {
      if (spore.tier !== "latent" || !kinds.includes(spore.kind)) return;
      this.#departed.delete(spore.subject);
      if (gone) this.#remember(spore);
    });
  }

  nameOf(id: string): CertifiedName | undefined {
    const held = this.#table.tier("latent");
    const [current] = kinds.flatMap((kind) => held.get(`${kind}/${id}`) ?? []);
    const chain = current?.spore.signed[2] ?? this.#departed.get(id);
    return chain && this.#names.getOrInsertComputed(chain, signerOf);
  }

  [Symbol.dispose](): void {
    this.#listener?.[Symbol.dispose]();
  }

  #remember(spore: Spore): void {
    this.#departed.set(spore.subject, spore.signed[2].map((it) => Uint8Array.from(it)));
    if (this.#departed.size <= maxDeparted) return;
    const [oldest] = this.#departed.keys();
    this.#departed.delete(oldest);
  }
}

function signerOf(chain: Chain): CertifiedName | undefined {
  return namesIn(chain.map((it) => new X509Certificate(it)))[0];
}
