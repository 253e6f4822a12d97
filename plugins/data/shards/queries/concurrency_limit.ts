/**
 * An adaptive concurrency limit, in the manner of TCP Vegas (Brakmo and Peterson, 1995).
 *
 * It learns the _base_ duration of work when little else runs. Work that takes much longer has been
 * queued somewhere. By Little's law, less concurrency then shortens it at the same throughput, so
 * the limit falls. Work that is slow in any case, as between datacenters, has a high base and keeps
 * the full limit. Durations are averaged, because one kind of work may ask both near and distant
 * shards.
 */

/** With two, one long piece of work does not hold up all others. */
const minLimit = 2;
const maxLimit = 1024;
/**
 * The bounds of the tolerated queueing delay, in ms. Within them, it is the longest usual duration,
 * or a quarter of the timeout if that is less. Longer queues cost throughput, because the garbage
 * collector copies their partial results.
 */
const minDelayMs = 25;
const maxDelayMs = 200;
/** The moving averages cover about this many durations. */
const maxSamples = 16;

/** The limit for one kind of work. It starts at its maximum. */
export class ConcurrencyLimit {
  #limit = maxLimit;
  #samples = 0;
  #meanMs = 0;
  #deviationMs = 0;
  /** The mean duration without queueing. */
  #baseMs = Infinity;
  /** How much those durations vary. */
  #baseDeviationMs = 0;

  get value(): number {
    return Math.floor(this.#limit);
  }

  /** Records work that has succeeded. @param concurrency how many ran, including this one. */
  recordSuccess(concurrency: number, tookMs: number, timeoutMs: number): void {
    this.#samples = Math.min(maxSamples, this.#samples + 1);
    this.#meanMs += (tookMs - this.#meanMs) / this.#samples;
    this.#deviationMs += (Math.abs(tookMs - this.#meanMs) - this.#deviationMs) / this.#samples;
    if (concurrency <= minLimit || this.#meanMs < this.#baseMs) {
      this.#baseMs = this.#meanMs;
      this.#baseDeviationMs = this.#deviationMs;
    }
    const allowedMs = this.#baseMs + this.#toleratedDelayMs(timeoutMs);
    // Duration is proportional to concurrency once work queues. If 40 ran and took 200 ms each,
    // and 50 ms are allowed, 10 would fit.
    const fitting = concurrency * allowedMs / tookMs;
    const isQueueing = tookMs > allowedMs && this.#meanMs > allowedMs;
    if (isQueueing) {
      // One sample goes at most 0.5 below the present concurrency, so an outlier does little, and a
      // slow round halves it.
      const lowest = Math.min(this.#limit, concurrency) - 0.5;
      this.#lowerTo(Math.max(fitting, lowest));
    } else if (fitting >= this.#limit + 1) {
      this.#limit = Math.min(maxLimit, this.#limit + 1);
    }
  }

  #toleratedDelayMs(timeoutMs: number): number {
    const longestUsualMs = this.#baseMs + 4 * this.#baseDeviationMs;
    return Math.max(minDelayMs, Math.min(longestUsualMs, timeoutMs / 4, maxDelayMs));
  }

  /** Records work that has started, and then failed because of overload. */
  recordOverload(concurrency: number): void {
    this.#lowerTo(concurrency / 2);
    // If the work was overloaded from the start, its base includes queueing, and the limit would
    // rise again. So the base is halved. If that is too low, it is measured again at `minLimit`.
    this.#baseMs /= 2;
  }

  #lowerTo(limit: number): void {
    this.#limit = Math.max(minLimit, Math.min(this.#limit, limit));
  }
}
