/** Tells a stop whether jobs still need the shards that this node leads. */
import type { Host } from "../../../../core/mod.ts";
import type { EngineShard } from "../../shards/engines/engine.ts";

/** How long the jobs of a shard that has moved away still count, in ms. It outlasts a handover. */
const handoverMs = 1000;

/** The running jobs of all shards, as of each call of `hasAny`. */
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
      if (this.#seenMs.delete(shard)) this.#movedUntilMs = this.#host.now() + handoverMs;
    });
  }

  /** True while a job runs, or its outcome is not committed. */
  hasAny(): boolean {
    const nowMs = this.#host.now();
    for (const [shard, hasRunningJobs] of this.#shards) {
      if (isTrue(hasRunningJobs)) this.#seenMs.set(shard, nowMs);
      else this.#forgetWhenCommitted(shard);
    }
    return this.#seenMs.size > 0 || nowMs < this.#movedUntilMs;
  }

  #forgetWhenCommitted(shard: EngineShard): void {
    const seenMs = this.#seenMs.get(shard);
    if (seenMs === undefined) return;
    const forget = (): void => {
      if (this.#seenMs.get(shard) === seenMs) this.#seenMs.delete(shard);
    };
    shard.committed().then(forget, () => {});
  }
}

/** A damaged shard cannot be read. It reports that itself, and could store no outcome. */
function isTrue(read: () => boolean): boolean {
  try {
    return read();
  } catch {
    return false;
  }
}
