/**
 * Slows a shard's commits to half the rate at which a learner acknowledges entries. Otherwise a
 * learner that is slower than the shard's writers would never catch up.
 *
 * The shard's callers come first. No entry waits for more than three ticks, which is well within
 * what a handover or a backup allows. If that is not enough for the learner to gain, or if it
 * stalls, the shard runs at full speed.
 */
import type { EntryLog } from "./entries.ts";

/** The bytes by which commits may run ahead of the pace. */
const burstBytes = 4 * 1024 * 1024;
/** The ticks after which an entry is committed whatever the pace. */
const maxDelayTicks = 3;
/** Ticks without an acknowledged entry after which a learner has stalled. */
const stalledTicks = 16;
/** A learner must gain within so many ticks, or it is left to itself for `restTicks`. */
const trialTicks = 100;
const restTicks = 1000;

/** The pace that one learner sets. */
export class CatchUpPace {
  /** True if the pace held entries back when it was last asked. */
  isHolding = false;
  /** The committed bytes that the learner may lack. */
  #maxLagBytes = Infinity;
  /** The last entry of the log at each of the latest ticks, the oldest first. */
  #tickEnds: number[] = [];
  #ticksSinceEntry = 0;
  #trial = { ticks: 0, maxLagBytes: Infinity };
  #restTicksLeft = 0;
  /** A learner that resumes after a stall gets no new burst. */
  #hasStalled = false;

  /** True while commits may be held back. */
  get isActive(): boolean {
    return this.#maxLagBytes < Infinity;
  }

  /** The learner has acknowledged `ackedBytes`, so its lag must shrink by half of that. */
  handleProgress(ackedBytes: number, lagBytes: number): void {
    if (this.#restTicksLeft > 0) return;
    const wasActive = this.isActive;
    const creditBytes = this.#hasStalled ? 0 : this.#maxLagBytes - ackedBytes / 2 - lagBytes;
    this.#hasStalled = false;
    this.#maxLagBytes = lagBytes + Math.max(0, Math.min(creditBytes, burstBytes));
    this.#ticksSinceEntry = 0;
    if (!wasActive) this.#startTrial();
  }

  /** @param last the last entry of the log. */
  handleTick(last: number): void {
    if (this.#restTicksLeft > 0) this.#restTicksLeft--;
    if (!this.isActive) return;
    this.#tickEnds.push(last);
    if (this.#tickEnds.length > maxDelayTicks) this.#tickEnds.shift();
    this.#ticksSinceEntry++;
    this.#hasStalled = this.#ticksSinceEntry >= stalledTicks;
    if (this.#hasStalled) return this.stop();
    this.#trial.ticks++;
    if (this.#trial.ticks < trialTicks) return;
    if (this.#maxLagBytes < this.#trial.maxLagBytes) return this.#startTrial();
    this.#restTicksLeft = restTicks;
    this.stop();
  }

  /**
   * Returns the last entry from `commit` to `wanted` that may be committed.
   * @param matched the last entry that the learner has.
   */
  limit(log: EntryLog, matched: number, commit: number, wanted: number): number {
    const overdue = this.#tickEnds.length === maxDelayTicks ? this.#tickEnds[0] : 0;
    let last = Math.max(commit, Math.min(overdue, wanted));
    while (last < wanted && log.bytesBetween(matched, last + 1) <= this.#maxLagBytes) last++;
    this.isHolding = last < wanted;
    return last;
  }

  /** Holds nothing back until the learner's next progress. */
  stop(): void {
    this.#maxLagBytes = Infinity;
    this.#tickEnds = [];
    this.isHolding = false;
  }

  #startTrial(): void {
    this.#trial = { ticks: 0, maxLagBytes: this.#maxLagBytes };
  }
}
