/**
 * Per-caller rate limits, using the generic cell rate algorithm (ITU-T I.371, 1993).
 *
 * The only state per caller is its theoretical arrival time: when its requests so far would end if
 * they were evenly spaced. A caller that is more than a burst ahead is told how long to wait.
 * Callers whose time has passed are forgotten.
 */

/** A per-caller rate limit. */
export interface Rate {
  /** Sustained requests per second, above 0. */
  readonly perSecond: number;
  /** Burst size, at least 1. Default: one second's worth. */
  readonly burst?: number | undefined;
}

/** The minimum number of tracked callers that triggers a sweep of idle ones. */
const minSweepSize = 1000;

/** A per-caller rate limiter that uses the generic cell rate algorithm (GCRA). */
export class RateLimiter {
  /** The enforced rate. */
  readonly rate: Rate;
  readonly #everyMs: number;
  readonly #aheadMs: number;
  /** The theoretical arrival time of each caller. */
  readonly #spread = new Map<string, number>();
  #sweepAt = minSweepSize;

  /** Creates a limiter. */
  constructor(rate: Rate) {
    this.rate = rate;
    const { perSecond, burst = Math.max(1, perSecond) } = rate;
    this.#everyMs = 1000 / perSecond;
    this.#aheadMs = (burst - 1) * this.#everyMs;
  }

  /** Admits one request and returns 0, or returns how long the caller must wait, in ms. */
  take(caller: string, nowMs: number): number {
    const waitMs = this.waitMs(caller, nowMs);
    if (waitMs === 0) this.charge(caller, nowMs);
    return waitMs;
  }

  /** Returns how long the caller must wait before its next request, in ms. It counts nothing. */
  waitMs(caller: string, nowMs: number): number {
    const waitMs = (this.#spread.get(caller) ?? nowMs) - nowMs - this.#aheadMs;
    // Less than a microsecond is a rounding error.
    return waitMs > 0.001 ? waitMs : 0;
  }

  /** Counts a request that has been served, even if it exceeds the rate. */
  charge(caller: string, nowMs: number): void {
    const fromMs = Math.max(nowMs, this.#spread.get(caller) ?? nowMs);
    this.#spread.set(caller, fromMs + this.#everyMs);
    if (this.#spread.size >= this.#sweepAt) this.#forget(nowMs);
  }

  #forget(nowMs: number): void {
    for (const [caller, untilMs] of this.#spread) {
      if (untilMs <= nowMs) this.#spread.delete(caller);
    }
    this.#sweepAt = Math.max(minSweepSize, 2 * this.#spread.size);
  }
}
