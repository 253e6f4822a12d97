/**
 * Detects a poison change, whose handler crashes the process (shared/calls/suspects.ts).
 *
 * Each node that takes the consumer over would get that change first, and crash too. So a shard
 * stores a count of losses, which are processes that died at its next changes. The count is raised
 * before the handler runs, and lowered if the process survives.
 *
 * That costs a commit, so a consumer does it only after a takeover, until it has caught up. After a
 * second loss, it delivers the page's changes one at a time. After the fourth, the shard is parked:
 * it delivers nothing until an operator retries it.
 *
 * The call of `onListed` or `onResumed` has a count of its own, which follows the same rule.
 */
import {
  type Isolation,
  isolationOf,
  lossesIfLost,
  lossLimits,
} from "../../../shared/calls/suspects.ts";

/** The counts of a feed, by shard and for its announcement. */
export type LossCounts = ReadonlyMap<number | "announcement", number>;

/** The losses of one shard of a feed, or of its announcement. */
export class FeedLosses {
  /** Undefined once no earlier process can have seen the next changes. */
  #count: number | undefined;
  #isRunning = false;

  /**
   * Takes over the stored count.
   * @param known the `count` with which this process has ended its previous listing. The stored one
   * is higher if the handler was running then, although no process was lost.
   */
  resume(stored: number | undefined, known = Infinity): void {
    this.#count = known === 0 ? undefined : stored;
    this.#lowerTo(known);
  }

  get count(): number {
    return this.#count ?? 0;
  }

  /** What the shard stores: the count that holds if this process ends now. */
  get stored(): number | undefined {
    if (this.#isRunning) return lossesIfLost(this.#count);
    return this.isolation === undefined ? undefined : this.#count;
  }

  /** True if the raised count must be stored before the handler runs. */
  get isWatched(): boolean {
    return this.#count !== undefined;
  }

  get isolation(): Isolation | undefined {
    return isolationOf(this.#count);
  }

  get isParked(): boolean {
    return this.count >= lossLimits.setAside;
  }

  /** Notes that the handler is about to run. */
  start(): void {
    this.#isRunning = true;
  }

  /** Notes that the handler has ended, or will not start after all. */
  stop(): void {
    this.#isRunning = false;
  }

  /** Notes that the handler has ended in this process. The page's other changes stay suspects. */
  survived(): void {
    this.#lowerTo(lossLimits.suspect);
  }

  /** Gives a parked shard one more attempt. */
  unpark(): void {
    this.#lowerTo(lossLimits.alone);
  }

  /**
   * Notes that a page is handled.
   * @param hasCaughtUp true if it held the shard's last change.
   */
  endPage(hasCaughtUp: boolean): void {
    if (hasCaughtUp) this.unwatch();
    else this.#lowerTo(1);
  }

  /** Stops counting, because nothing is left that can have killed a process. */
  unwatch(): void {
    this.#count = undefined;
  }

  #lowerTo(limit: number): void {
    if (this.#count !== undefined) this.#count = Math.min(this.#count, limit);
  }
}
