/**
 * The phi accrual failure detector (Hayashibara, Defago, Yared, Katayama 2004).
 *
 * A detector watches the heartbeats of one peer. It models the recent inter-arrival times as a
 * normal distribution and outputs a suspicion level (section 4 of the paper): phi = -log10(P),
 * where P is the probability that the next heartbeat arrives later than now. Suspecting at phi 1 is
 * wrong once in ten times, at phi 8 once in 10^8. The caller chooses the threshold.
 *
 * The standard deviation has a floor, so that a very regular peer is not suspected for a
 * millisecond's delay. `acceptablePauseMs` shifts the curve to allow for pauses such as garbage
 * collection. The caller supplies all times.
 * @module
 */

/** Options of a phi accrual detector. */
export interface PhiOptions {
  /** The expected heartbeat interval until there are samples, in ms. Default 1000. */
  readonly firstIntervalMs?: number;
  /**
   * The number of intervals in the sampling window, 2 to 10,000. Larger is steadier but adapts more
   * slowly. Default 200 (the paper uses 1000).
   */
  readonly window?: number;
  /**
   * The minimum standard deviation, in ms. Larger tolerates more jitter but detects later. Default
   * 100.
   */
  readonly minDeviationMs?: number;
  /** The tolerated pause on top of the usual interval, in ms. Default 0. */
  readonly acceptablePauseMs?: number;
}

/** The suspicion level of one peer. */
export class PhiAccrualDetector {
  readonly #intervals: Float64Array;
  readonly #minDeviationMs: number;
  readonly #acceptablePauseMs: number;
  #count = 0;
  #next = 0;
  #sum = 0;
  #squares = 0;
  #lastMs: number | undefined;

  /**
   * Creates a detector without samples.
   * @throws {RangeError} naming the option that is out of range.
   */
  constructor(options: PhiOptions = {}) {
    const {
      firstIntervalMs = 1000,
      window = 200,
      minDeviationMs = 100,
      acceptablePauseMs = 0,
    } = options;
    if (!Number.isInteger(window) || window < 2 || window > 10_000) {
      throw new RangeError(`window must be a whole number from 2 to 10000, not ${window}`);
    }
    for (const [name, value] of Object.entries({ firstIntervalMs, minDeviationMs })) {
      if (!(value > 0 && Number.isFinite(value))) {
        throw new RangeError(`${name} must be more than 0, not ${value}`);
      }
    }
    if (!(acceptablePauseMs >= 0 && Number.isFinite(acceptablePauseMs))) {
      throw new RangeError(`acceptablePauseMs must be 0 or more, not ${acceptablePauseMs}`);
    }
    this.#intervals = new Float64Array(window);
    this.#minDeviationMs = minDeviationMs;
    this.#acceptablePauseMs = acceptablePauseMs;
    // Two initial samples, 25 % either side of the expected interval, give a mean and a deviation.
    this.#add(firstIntervalMs * 0.75);
    this.#add(firstIntervalMs * 1.25);
  }

  /** The mean of the remembered intervals, ms. */
  get meanMs(): number {
    return this.#sum / this.#count;
  }

  /** The standard deviation of the intervals, in ms, at least the configured minimum. */
  get deviationMs(): number {
    const mean = this.meanMs;
    // Rounding can make the variance slightly negative.
    const variance = Math.max(0, this.#squares / this.#count - mean * mean);
    return Math.max(this.#minDeviationMs, Math.sqrt(variance));
  }

  /** The time of the last heartbeat, on the clock of `nowMs`. */
  get lastHeardMs(): number | undefined {
    return this.#lastMs;
  }

  /** Records a heartbeat. A time earlier than the last one adds no sample. */
  heard(nowMs: number): void {
    if (this.#lastMs !== undefined && nowMs > this.#lastMs) this.#add(nowMs - this.#lastMs);
    this.#lastMs = Math.max(nowMs, this.#lastMs ?? -Infinity);
  }

  /** Discounts a local pause of `ms`, so that it does not count against the peer. */
  excuse(ms: number): void {
    if (this.#lastMs !== undefined) this.#lastMs += Math.max(0, ms);
  }

  /** Returns the suspicion level: finite, at least 0, and 0 before the first heartbeat. */
  phi(nowMs: number): number {
    if (this.#lastMs === undefined) return 0;
    const silentMs = nowMs - this.#lastMs - this.#acceptablePauseMs;
    return minusLog10Tail((silentMs - this.meanMs) / this.deviationMs);
  }

  #add(intervalMs: number): void {
    const { length } = this.#intervals;
    if (this.#count === length) {
      const old = this.#intervals[this.#next]!;
      this.#sum -= old;
      this.#squares -= old * old;
    } else this.#count++;
    this.#intervals[this.#next] = intervalMs;
    this.#next = (this.#next + 1) % length;
    this.#sum += intervalMs;
    this.#squares += intervalMs * intervalMs;
    if (this.#next === 0) this.#recount();
  }

  /** Recomputes the sums once per window, so that rounding errors do not accumulate. */
  #recount(): void {
    this.#sum = 0;
    this.#squares = 0;
    for (let i = 0; i < this.#count; i++) {
      const interval = this.#intervals[i]!;
      this.#sum += interval;
      this.#squares += interval * interval;
    }
  }
}

/** Returns -log10 of the standard normal upper tail at `z`, without underflow for large `z`. */
function minusLog10Tail(z: number): number {
  if (z < 0) return -Math.log1p(-Math.exp(lnTail(-z))) / Math.LN10;
  return -lnTail(z) / Math.LN10;
}

/**
 * Returns the natural logarithm of the tail at z >= 0. Uses the power series for small z
 * (Abramowitz and Stegun 26.2.11), and otherwise Laplace's continued fraction (26.2.14), which
 * converges faster as z grows.
 */
function lnTail(z: number): number {
  const lnDensity = -z * z / 2 - Math.log(2 * Math.PI) / 2;
  if (z < seriesBelow) {
    let term = z;
    let sum = z;
    for (let odd = 3; term > sum * Number.EPSILON; odd += 2) {
      term *= z * z / odd;
      sum += term;
    }
    return Math.log(0.5 - Math.exp(lnDensity) * sum);
  }
  let fraction = z;
  for (let k = fractionTerms; k >= 1; k--) fraction = z + k / fraction;
  return lnDensity - Math.log(fraction);
}

const seriesBelow = 2;
const fractionTerms = 80;
