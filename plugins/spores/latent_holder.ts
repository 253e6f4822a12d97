/** Makes sure that another node has this node's latent values before it goes. */
import type { HeldSpore } from "@mycnet/protocols/spore";
import {
  type Absence,
  anySignal,
  type Handover,
  type Holder,
  type Holding,
  type Host,
  type PeerLink,
  type Peers,
  sporeChanged,
  type Spores,
  textOf,
  withTimeout,
} from "../../core/mod.ts";

/** How long a stop or a drain waits for a peer to take the values, in ms. */
const stopMs = 1000;
/** The pause between two attempts of a leave, in ms. */
const retryMs = 1000;
const name = "values of latent stores";
const unlinked = "no other node is connected to take its latent values; start one";

/** The dependencies of {@linkcode LatentHolder}. */
export interface LatentHolderDependencies {
  readonly host: Host;
  /** This node's id. */
  readonly self: string;
  readonly spores: Spores;
  readonly peers: Peers;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
  /** Resolves once a peer has compared its spores with this node's, and received the difference. */
  synchronize(link: PeerLink, signal: AbortSignal): Promise<void>;
}

/** The latent tier as a holder. Gossip spreads a value at once, but nothing confirms that. */
export class LatentHolder implements Holder, Disposable {
  readonly stage = "output";
  readonly #dependencies: LatentHolderDependencies;
  readonly #subscription: Disposable;
  #hasWritten = false;
  /** Set while a leave waits for a peer. */
  #pending: Holding | undefined;

  constructor(dependencies: LatentHolderDependencies) {
    this.#dependencies = dependencies;
    this.#subscription = dependencies.host.on(sporeChanged, ({ held }) => {
      this.#hasWritten ||= held.spore.origin === dependencies.self && outlivesWriter(held);
    });
  }

  holdings(absence: Absence): Holding[] {
    if (absence === "short") return [];
    if (this.#links().length === 0 && this.#hasValues()) {
      const others = this.#dependencies.peers.list().filter((it) => it.type !== "hyphae");
      const mayReturn = others.some((it) => it.state !== "left");
      return [mayReturn ? { name, obstacle: unlinked } : { name, blocker: unlinked }];
    }
    return this.#pending === undefined ? [] : [this.#pending];
  }

  async handOver({ operation, timeoutMs, signal }: Handover): Promise<void> {
    const { host } = this.#dependencies;
    if (operation === "leave") {
      return await this.#leave(anySignal(signal, this.#dependencies.signal));
    }
    if (!this.#hasWritten) return;
    const limit = { host, ms: Math.min(stopMs, timeoutMs), what: "a peer", signal };
    await withTimeout(limit, (late) => this.#attempt(late)).catch(() => {}); // Peers may be stopping too.
  }

  [Symbol.dispose](): void {
    this.#subscription[Symbol.dispose]();
  }

  async #leave(signal: AbortSignal): Promise<void> {
    if (!this.#hasValues()) return;
    this.#pending = { name };
    try {
      while (true) {
        const obstacle = await this.#attempt(signal);
        if (obstacle === undefined) return;
        this.#pending = { name, obstacle };
        await this.#dependencies.host.sleep(retryMs, signal);
      }
    } finally {
      this.#pending = undefined;
    }
  }

  /** Synchronizes with a random peer. @returns the reason if that fails. */
  async #attempt(signal: AbortSignal): Promise<string | undefined> {
    const { host, synchronize } = this.#dependencies;
    const links = this.#links();
    if (links.length === 0) return unlinked;
    const link = links[Math.floor(host.random() * links.length)];
    try {
      await synchronize(link, signal);
      return undefined;
    } catch (error) {
      return `"${link.peer.id}" has not taken its latent values: ${textOf(error)}`;
    }
  }

  /** Clients come and go, so they do not count. */
  #links(): PeerLink[] {
    return this.#dependencies.peers.links().filter((it) => it.peer.type !== "hyphae");
  }

  #hasValues(): boolean {
    return Iterator.from(this.#dependencies.spores.table.tier("latent").values()).some(
      outlivesWriter,
    );
  }
}

function outlivesWriter({ spore }: HeldSpore): boolean {
  return spore.kind === "store" && !spore.bound;
}
