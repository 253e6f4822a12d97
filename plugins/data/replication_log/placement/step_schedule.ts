/**
 * Tells whether a shard needs a placement step (placer.ts) at a tick. A host may have thousands of
 * shards, so a step is skipped if it would find nothing new.
 */
import type { ShardLeader } from "@mycnet/protocols/replication";
import type { Shard } from "../shard/shard.ts";

/** A shard that waits for an event still gets a step at this interval, for its health, in ticks. */
const slowTicks = 4;

/**
 * What a step has left to do.
 * - `complete`: nothing. The shard answers from the hosts that should have it.
 * - `waiting`: to wait for an event, which schedules the next step itself.
 * - `polling`: to look again at each tick.
 */
export type StepOutcome = "complete" | "waiting" | "polling";

/** The schedule of one shard. */
export class StepSchedule {
  readonly #shard: Shard;
  #outcome: StepOutcome = "polling";
  /** The copy and the term at the last step. */
  #steppedCopy: number | undefined;
  #steppedLeader: ShardLeader | undefined;
  /** The ticks in a row, since the last step, at which the shard waited or its commits stalled. */
  #stalledTicks = 0;
  /** The commit position at the last tick. */
  #tickCommit = 0;

  constructor(shard: Shard) {
    this.#shard = shard;
  }

  /** True if another step would do nothing, provided that the record and the view are the same. */
  get isAtRest(): boolean {
    const { copy, leader } = this.#shard;
    // Only the primary watches for commits that stall.
    const isCommitted = leader === undefined || copy.commit === copy.log.last;
    return this.#outcome === "complete" && isCommitted && !this.#hasChanged;
  }

  /** Call this at the end of each step. */
  noteStep(outcome: StepOutcome): void {
    this.#outcome = outcome;
    this.#steppedCopy = this.#shard.copy.id;
    this.#steppedLeader = this.#shard.leader;
    this.#stalledTicks = 0;
  }

  /** Returns true if a step is due at this tick. A busy shard needs one only if its commits stall. */
  handleTick(): boolean {
    const { commit } = this.#shard.copy;
    const hasCommitted = commit !== this.#tickCommit;
    this.#tickCommit = commit;
    if (this.#outcome === "polling" || this.#hasChanged) return true;
    const isHealthy = this.#outcome === "complete" && (hasCommitted || this.isAtRest);
    this.#stalledTicks = isHealthy ? 0 : this.#stalledTicks + 1;
    return this.#stalledTicks >= slowTicks;
  }

  get #hasChanged(): boolean {
    return this.#steppedCopy !== this.#shard.copy.id || this.#steppedLeader !== this.#shard.leader;
  }
}
