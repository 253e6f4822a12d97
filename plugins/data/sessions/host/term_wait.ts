/**
 * Holds the calls that reach a shard's new primary before its term has started.
 *
 * Callers learn of a placement as soon as the primary does, which then needs a commit to start. If
 * refused, they would retry until then, and the last pause would add to the failover.
 */
import type { Deadlines } from "../../../../core/kit/time.ts";

/** After this long a call is refused all the same, in ms. */
const maxWaitMs = 1000;
/** The part of its time that a call may wait, so that a shard which never starts is not called slow. */
const deadlineShare = 1 / 4;

/** The calls that wait for one shard. The server's limit on calls bounds their number. */
export class TermWait {
  readonly #deadlines: Deadlines;
  #waiting: Set<() => void> | undefined;
  #startedEpoch = 0;

  constructor(deadlines: Deadlines) {
    this.#deadlines = deadlines;
  }

  /** Returns a promise unless the term has started already. It resolves at that start, or too late. */
  until(epoch: number, deadlineMs: number): Promise<void> | undefined {
    if (epoch <= this.#startedEpoch) return undefined;
    const waiting = this.#waiting ??= new Set();
    return new Promise((resolve) => {
      const end = (): void => {
        deadline.cancel();
        waiting.delete(end);
        resolve();
      };
      const deadline = this.#deadlines.add(Math.min(maxWaitMs, deadlineMs * deadlineShare), end);
      waiting.add(end);
    });
  }

  /** Lets the calls go on, in their order. */
  handleStart(epoch: number): void {
    this.#startedEpoch = epoch;
    this.#waiting?.forEach((end) => end());
    this.#waiting = undefined;
  }
}
