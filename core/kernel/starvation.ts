/**
 * Tells from late timers that a process is starved of CPU, for `Host.slowdown`.
 *
 * Such a process sees its peers as slow, and they often share its machine. If it then closed links,
 * dialled again and spread suspicions, it would add the work that keeps the machine overloaded. So
 * it stretches its timeouts and retries, as with Lifeguard's local health multiplier (section 4.1).
 *
 * Lateness that the process's CPU time explains does not count, and neither do a few stalls, such
 * as one long pause. A busy but healthy node therefore notices failures as fast as an idle one.
 * A synchronous wait for the disk uses no CPU time, and so counts.
 */

/** The highest value of `Host.slowdown`. */
export const maxSlowdown = 8;

/** A timer that waited this long for the CPU is a stall, in ms. */
const minStallMs = 50;
/** Stalls within this time count as one, because several timers report the same, in ms. */
const stallGapMs = 1000;
/** How long a stall counts, in ms. */
const windowMs = 30_000;
/** This many stalls have no effect. */
const toleratedStalls = 3;
/** The shortest time between two readings of the CPU time for punctual timers, in ms. */
const sampleGapMs = 100;

/** Counts the recent stalls of a process. */
export class StarvationMeter {
  readonly #processorTime: () => number;
  /** When the latest stalls ended, the oldest first. */
  readonly #stalls: number[] = [];
  #sampledAtMs = -Infinity;
  #processorMs = 0;

  /** @param processorTime returns the CPU time that the process has used, in ms. */
  constructor(processorTime: () => number) {
    this.#processorTime = processorTime;
  }

  /** Records that a timer has fired `lateMs` after it was due. */
  timerFired(lateMs: number, nowMs: number): void {
    if (lateMs < minStallMs && nowMs - this.#sampledAtMs < sampleGapMs) return;
    // The delay before the last reading has been judged, against the CPU time of that period.
    const newlyLateMs = Math.min(lateMs, nowMs - this.#sampledAtMs);
    const processorMs = this.#processorTime();
    const waitedMs = newlyLateMs - (processorMs - this.#processorMs);
    this.#processorMs = processorMs;
    this.#sampledAtMs = nowMs;
    const lastStallMs = this.#stalls.at(-1) ?? -Infinity;
    if (waitedMs < minStallMs || nowMs - lastStallMs < stallGapMs) return;
    // A long wait counts for each of its seconds, but never has an effect by itself.
    const count = Math.min(toleratedStalls, Math.ceil(waitedMs / stallGapMs));
    for (let at = 0; at < count; at++) this.#stalls.push(nowMs);
    while (this.#stalls.length >= toleratedStalls + maxSlowdown) this.#stalls.shift();
  }

  /** See `Host.slowdown`. Each further stall raises it by one. */
  slowdown(nowMs: number): number {
    while (this.#stalls.length > 0 && nowMs - this.#stalls[0] >= windowMs) this.#stalls.shift();
    return 1 + Math.max(0, this.#stalls.length - toleratedStalls);
  }
}

/** Returns `Host.slowdown`, which is 1 on a host that does not measure it. */
export function slowdownOf(host: { slowdown?(): number }): number {
  return host.slowdown?.() ?? 1;
}
