/**
 * Tells a stopping node whether running jobs still need the shards whose primary it is.
 *
 * A worker has to store its job's outcome in the queue's shard. If the shard's hosts stopped first,
 * the job would run again. So a node is busy while a job runs, until the outcome is committed, and
 * for a moment after a shard with running jobs has moved away.
 */
import type { Host } from "../../../../core/mod.ts";
import type { EngineShard } from "../../shards/engines/engine.ts";

/** How long the jobs of a shard that has moved away still count, in ms. It outlasts a handover. */
const handoverMs = 1000;

/** Polls the shards for running jobs, at each call of `hasAny`. */
export class UnfinishedAttempts {
  readonly #host: Host;
  readonly #shards = new Map<EngineShard, () => boolean>();
  /** When each shard last had running jobs, until their outcomes are committed. */
  readonly #seenMs = new Map<EngineShard, number>();
  /** Until when the jobs of shards that have moved away count. */
  #movedUntilMs = -Infinity;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Follows a shard until its engine stops. */
  follow(shard: EngineShard, hasRunningJobs: () => boolean): void {
    this.#shards.set(shard, hasRunningJobs);
    shard.signal.addEventListener("abort", () => {
      this.#shards.delete(shard);
      // During a handover, neither primary knows the jobs.
      const hadRunningJobs = this.#seenMs.delete(shard);
      if (hadRunningJobs) this.#movedUntilMs = this.#host.now() + handoverMs;
    });
  }

  /** True while a job runs, or its outcome is not committed. */
  hasAny(): boolean {
    const nowMs = this.#host.now();
    for (const [shard, hasRunningJobs] of this.#shards) {
      if (falseIfThrown(hasRunningJobs)) this.#seenMs.set(shard, nowMs);
      else this.#forgetWhenCommitted(shard);
    }
    return this.#seenMs.size > 0 || nowMs < this.#movedUntilMs;
  }

  #forgetWhenCommitted(shard: EngineShard): void {
    const seenMs = this.#seenMs.get(shard);
    if (seenMs === undefined) return;
    const forget = (): void => {
      const hasRunJobsSince = this.#seenMs.get(shard) !== seenMs;
      if (!hasRunJobsSince) this.#seenMs.delete(shard);
    };
    shard.committed().then(forget, () => {});
  }
}

/**
 * Returns false if the check throws. A damaged shard reports itself, and could store no outcome.
 */
function falseIfThrown(read: () => boolean): boolean {
  try {
    return read();
  } catch {
    return false;
  }
}
