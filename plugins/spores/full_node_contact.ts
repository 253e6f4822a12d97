/** Finds out when every full node was last in reach, except those that have left. */
import type { Host, Peers, Spores } from "../../core/mod.ts";
import type { PingedLink } from "../shared/network/pinged_link.ts";
import type { NodeEntry } from "./kinds.ts";

/** How long other nodes may take to notice that a node is cut off, in ms. */
const detectionMs = 30_000;

interface Dependencies {
  readonly host: Host;
  /** This node's id. */
  readonly self: string;
  readonly spores: Spores;
  readonly peers: Peers;
}

/**
 * Works in rounds, each of which ends once every full node has been heard from. Times count from the
 * round's start, so that a sleep or a jump of the clock does not pass for contact.
 */
export class FullNodeContact {
  readonly #dependencies: Dependencies;
  #startedMs = 0;
  #startedWallMs = 0;

  constructor(dependencies: Dependencies) {
    this.#dependencies = dependencies;
    this.startRound();
  }

  /** Disregards all contact up to now. */
  startRound(): void {
    const { host } = this.#dependencies;
    this.#startedMs = host.now();
    this.#startedWallMs = host.wallTime();
  }

  /** Ends the round if it can. @returns the wall-clock time since which all were heard from. */
  completeRound(): number | undefined {
    const { host, spores } = this.#dependencies;
    let silenceMs = 0;
    for (const { spore, value } of spores.table.tier("latent").values()) {
      if (spore.kind !== "node" || spore.type !== "sclerotia") continue;
      if ((value as NodeEntry).hasLeft) continue;
      silenceMs = Math.max(silenceMs, this.#silenceMs(spore.origin));
    }
    const afterStartMs = host.now() - silenceMs - this.#startedMs;
    if (afterStartMs < 0) return undefined;
    const reachedAllAt = Math.min(this.#startedWallMs + afterStartMs, host.wallTime() - silenceMs);
    this.startRound();
    return reachedAllAt;
  }

  /** Returns how long a node may have been out of reach. */
  #silenceMs(node: string): number {
    const { host, self, peers, spores } = this.#dependencies;
    if (node === self) return 0;
    const link: PingedLink | undefined = peers.link(node);
    if (link?.heardAtMs !== undefined) return host.now() - link.heardAtMs;
    return spores.table.ageMs(node, spores.now) + detectionMs;
  }
}
