/** Makes sure that another node has this node's latent values before it goes. */
import type { NodeType } from "@mycnet/protocols/identity";
import {
  type Absence,
  anySignal,
  type Handover,
  type Holder,
  type Holding,
  type Host,
  type PeerLink,
  type Peers,
  type Spores,
  textOf,
  withTimeout,
} from "../../core/mod.ts";
import { outlivesWriter } from "./continuity.ts";
import type { MissedDeletions } from "./missed_deletions.ts";

/** How long a stop or a drain waits for a peer, unless this node's own writes are at stake, in ms. */
const stopMs = 1000;
/** The pause between two attempts, in ms. */
const retryMs = 200;
const name = "values of latent stores";
const unlinked = "no other node is connected to take its latent values; start one";

/** The dependencies of {@linkcode LatentHolder}. */
export interface LatentHolderDependencies {
  readonly host: Host;
  /** This node's id. */
  readonly self: string;
  readonly type: NodeType;
  readonly spores: Spores;
  readonly peers: Peers;
  /** Returns the links to peers that gossip. */
  readonly links: () => readonly PeerLink[];
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
  readonly deletions: Pick<MissedDeletions, "share" | "unshared">;
}

/** The latent tier as a holder. Gossip spreads a value at once, but nothing confirms that. */
export class LatentHolder implements Holder {
  readonly stage = "output";
  readonly #dependencies: LatentHolderDependencies;
  /** Set while a handover waits for a peer. */
  #pending: Holding | undefined;

  constructor(dependencies: LatentHolderDependencies) {
    this.#dependencies = dependencies;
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
    const { host, self, type, deletions } = this.#dependencies;
    if (operation === "leave") {
      if (this.#hasValues()) await this.#deliver(anySignal(signal, this.#dependencies.signal));
      else if (type === "sclerotia") await this.#attemptBriefly(stopMs, signal); // For its entry.
      return;
    }
    const unshared = deletions.unshared();
    if (unshared.length === 0) return;
    const limit = { host, ms: timeoutMs, what: "a peer for this node's latent values", signal };
    if (unshared.some((it) => it.origin === self) && await this.#expectsPeer()) {
      return await withTimeout(limit, (late) => this.#deliver(late));
    }
    await this.#attemptBriefly(Math.min(stopMs, timeoutMs), signal);
  }

  async #attemptBriefly(ms: number, signal: AbortSignal): Promise<void> {
    const limit = { host: this.#dependencies.host, ms, what: "a peer", signal };
    await withTimeout(limit, (late) => this.#attempt(late))
      .catch(() => {}); // Peers may be stopping too.
  }

  /** A full node may be its cluster's last one, so it waits only for the links of its start. */
  async #expectsPeer(): Promise<boolean> {
    const { type, spores, peers } = this.#dependencies;
    if (type !== "sclerotia") return true;
    if (peers.addresses.length > 0) await spores.catchingUp();
    return false;
  }

  /** Tries until a peer has the values. */
  async #deliver(signal: AbortSignal): Promise<void> {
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
    const { host, deletions } = this.#dependencies;
    const links = this.#links();
    if (links.length === 0) return unlinked;
    const link = links[Math.floor(host.random() * links.length)];
    try {
      await deletions.share(link, signal);
      return undefined;
    } catch (error) {
      return `"${link.peer.id}" has not taken its latent values: ${textOf(error)}`;
    }
  }

  /** Clients come and go, so they do not count. */
  #links(): PeerLink[] {
    return this.#dependencies.links().filter((it) => it.peer.type !== "hyphae");
  }

  #hasValues(): boolean {
    return Iterator.from(this.#dependencies.spores.table.tier("latent").values()).some(
      (it) => outlivesWriter(it.spore),
    );
  }
}
