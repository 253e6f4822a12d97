/**
 * Lets a client that starts while its seeds are cut off find the nodes beside it.
 *
 * Full nodes and workers remember the members of the gossip. A client does not gossip, so it saves a
 * few of the nodes that it knows. The file is a cache: a client can do without it.
 */
import { z } from "zod";
import {
  errorFields,
  type Host,
  type PeerInfo,
  type Peers,
  peerUp,
  type Store,
} from "../../../core/mod.ts";

const fileName = "known_nodes.json";
const maxNodes = 16;
/** How long the seeds have to answer first, and the delay from a new link to its saving, in ms. */
const delayMs = 2000;
/** The pause between two attempts to reach the saved nodes, in ms. */
const retryMs = 10_000;

const fileSchema = z.object({
  version: z.literal(1),
  nodes: z.array(z.object({ id: z.string(), addresses: z.array(z.string()) })).max(maxNodes),
});

type SavedNode = z.output<typeof fileSchema>["nodes"][number];

interface KnownNodesSetup {
  readonly host: Host;
  readonly store: Store;
  readonly peers: Pick<Peers, "links" | "list" | "connect" | "learn">;
  readonly datacenter: string | undefined;
}

/** Saves the nodes that a client knows, and dials them while it has no link after its start. */
export class KnownNodes implements AsyncDisposable {
  readonly #setup: KnownNodesSetup;
  readonly #stop = new AbortController();
  readonly #listening: Disposable;
  #savedText = "";
  #saving: Promise<void> | undefined;

  constructor(setup: KnownNodesSetup) {
    this.#setup = setup;
    this.#listening = setup.host.on(peerUp, () => void (this.#saving ??= this.#saveSoon()));
    this.#dialUntilLinked().catch((error) => this.#report(error));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#listening[Symbol.dispose]();
    this.#stop.abort();
    await this.#saving;
  }

  async #dialUntilLinked(): Promise<void> {
    const { host, store, peers } = this.#setup;
    await host.sleep(delayMs, this.#stop.signal);
    const bytes = peers.links().length === 0 ? await store.read(fileName) : undefined;
    if (bytes === undefined) return;
    const { nodes } = fileSchema.parse(JSON.parse(new TextDecoder().decode(bytes)));
    while (peers.links().length === 0) {
      await Promise.allSettled(nodes.map((it) => this.#dial(it)));
      await host.sleep(retryMs, this.#stop.signal);
    }
  }

  /** The hint ends with the dial, so that a node that is long gone is not listed. */
  async #dial({ id, addresses }: SavedNode): Promise<void> {
    const { peers } = this.#setup;
    using _hint = peers.learn({ id, addresses, source: fileName, keep: false });
    await peers.connect(id);
  }

  async #saveSoon(): Promise<void> {
    const { host, store } = this.#setup;
    try {
      await host.sleep(delayMs, this.#stop.signal);
      const nodes = this.#nearestNodes();
      const text = JSON.stringify({ version: 1, nodes });
      if (nodes.length === 0 || text === this.#savedText) return;
      await store.write(fileName, new TextEncoder().encode(text));
      this.#savedText = text;
    } catch (error) {
      this.#report(error);
    } finally {
      this.#saving = undefined;
    }
  }

  /** Those of this datacenter come first, and among them those with a link. */
  #nearestNodes(): SavedNode[] {
    const { peers, datacenter } = this.#setup;
    const rank = (it: PeerInfo): number =>
      (it.datacenter === datacenter ? 0 : 2) + (it.links.length > 0 ? 0 : 1);
    return peers.list()
      .filter((it) => it.type !== "hyphae" && it.state !== "left" && it.addresses.length > 0)
      .sort((a, b) => rank(a) - rank(b))
      .slice(0, maxNodes)
      .map(({ id, addresses }) => ({ id, addresses: [...addresses] }));
  }

  #report(error: unknown): void {
    if (this.#stop.signal.aborted) return;
    const { host, store } = this.#setup;
    const fields = { path: store.locate(fileName), ...errorFields(error) };
    host.log.warn("Failed to read or write the nodes that this client knows.", fields);
  }
}
