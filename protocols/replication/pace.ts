/**
 * Slows a shard's commits to half the rate at which a learner, a new copy that is catching up,
 * acknowledges entries. Otherwise one that is slower than the shard's writers would never catch up.
 *
 * The shard's callers come first. No entry waits for more than three ticks of the primary's timer,
 * which is well within what a handover or a backup allows. If the learner's lag does not shrink with
 * that delay, or if the learner stalls, the shard runs at full speed.
 */
import type { EntryLog } from "./entries.ts";

/** The bytes by which commits may run ahead of the pace. */
const burstBytes = 4 * 1024 * 1024;
/** The ticks after which an entry is committed whatever the pace. */
const maxDelayTicks = 3;
/** Ticks without an acknowledged entry after which a learner has stalled. */
const stalledTicks = 16;
/** The ticks within which a learner's lag must shrink. */
const trialTicks = 100;
/** The ticks for which the shard runs at full speed after a failed trial. */
const restTicks = 1000;

/** While commits are held back to the learner's pace. */
interface Pacing {
  readonly name: "pacing";
  /** The committed bytes that the learner may lack. It shrinks as the learner gains. */
  maxLagBytes: number;
  /** The last entry of the log at each of the latest ticks, the oldest first. */
  readonly tickEnds: number[];
  ticksSinceProgress: number;
  /** The current period in which the learner must gain. */
  trial: { ticks: number; readonly startMaxLagBytes: number };
}

/** The shard runs at full speed in every phase but `pacing`. */
type Phase =
  | Pacing
  /** The learner's next progress starts the pacing. */
  | { readonly name: "idle" }
  /** Like `idle`, but the learner has stopped acknowledging, and so gets no new burst. */
  | { readonly name: "stalled" }
  /** Pacing has not helped, so the learner's progress is ignored for a while. */
  | { readonly name: "resting"; ticksLeft: number };

/** The pace that one learner sets. */
export class CatchUpPace {
  /** True if the last call of `limit` held entries back. */
  isHolding = false;
  #phase: Phase = { name: "idle" };

  /** True while commits may be held back. */
  get isActive(): boolean {
    return this.#phase.name === "pacing";
  }

  /** Lowers the allowed lag by half of `ackedBytes`. The other half is left for new commits. */
  handleProgress(ackedBytes: number, lagBytes: number): void {
    const phase = this.#phase;
    switch (phase.name) {
      case "idle":
        return this.#startPacing(lagBytes + burstBytes);
      case "stalled":
        return this.#startPacing(lagBytes);
      case "pacing": {
        // Keep the limit between the present lag and one burst above it.
        const roomBytes = phase.maxLagBytes - ackedBytes / 2 - lagBytes;
        phase.maxLagBytes = lagBytes + Math.max(0, Math.min(roomBytes, burstBytes));
        phase.ticksSinceProgress = 0;
        return;
      }
      case "resting":
        return;
    }
  }

  /** @param last the last entry of the log. */
  handleTick(last: number): void {
    const phase = this.#phase;
    if (phase.name === "pacing") this.#tickPacing(phase, last);
    if (phase.name !== "resting") return;
    phase.ticksLeft--;
    if (phase.ticksLeft === 0) this.#phase = { name: "idle" };
  }

  /**
   * Returns the last entry from `commit` to `wanted` that may be committed.
   * @param matched the last entry that the learner has.
   */
  limit(log: EntryLog, matched: number, commit: number, wanted: number): number {
    if (this.#phase.name !== "pacing") return Math.max(commit, wanted);
    const { tickEnds, maxLagBytes } = this.#phase;
    // Entries that have waited for `maxDelayTicks` pass whatever the lag. Later ones must fit it.
    const lastOverdue = tickEnds.length === maxDelayTicks ? tickEnds[0] : commit;
    let last = Math.max(commit, Math.min(lastOverdue, wanted));
    while (last < wanted && log.bytesBetween(matched, last + 1) <= maxLagBytes) last++;
    this.isHolding = last < wanted;
    return last;
  }

  /** Holds nothing back until the learner's next progress. */
  stop(): void {
    if (this.#phase.name === "pacing") this.#endPacing({ name: "idle" });
  }

  #startPacing(maxLagBytes: number): void {
    const trial = { ticks: 0, startMaxLagBytes: maxLagBytes };
    this.#phase = { name: "pacing", maxLagBytes, tickEnds: [], ticksSinceProgress: 0, trial };
  }

  #tickPacing(pacing: Pacing, last: number): void {
    pacing.tickEnds.push(last);
    if (pacing.tickEnds.length > maxDelayTicks) pacing.tickEnds.shift();

    pacing.ticksSinceProgress++;
    if (pacing.ticksSinceProgress >= stalledTicks) return this.#endPacing({ name: "stalled" });

    pacing.trial.ticks++;
    if (pacing.trial.ticks < trialTicks) return;
    const hasGained = pacing.maxLagBytes < pacing.trial.startMaxLagBytes;
    if (hasGained) pacing.trial = { ticks: 0, startMaxLagBytes: pacing.maxLagBytes };
    else this.#endPacing({ name: "resting", ticksLeft: restTicks });
  }

  #endPacing(next: Phase): void {
    this.#phase = next;
    this.isHolding = false;
  }
}
