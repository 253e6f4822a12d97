/**
 * An adaptive concurrency limit, in the manner of TCP Vegas (Brakmo and Peterson, 1995).
 *
 * Work that takes much longer than it does alone has been queued somewhere. By Little's law, its
 * duration then falls in proportion to the concurrency, at the same throughput. Work that is slow
 * in any case, as between datacenters, keeps the full limit. Durations are averaged, because one
 * kind may ask both near and distant shards.
 */

/** With two, one long piece of work does not hold up all others. */
const minLimit = 2;
const maxLimit = 1024;
/**
 * Work may be delayed by its longest usual duration, up to a quarter of its timeout, within these
 * bounds, in ms. Longer queues cost throughput: the garbage collector copies their partial results.
 */
const minDelayMs = 25;
const maxDelayMs = 200;
/** About so many durations make up the average. */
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
    const longestMs = this.#baseMs + 4 * this.#baseDeviationMs;
    const delayMs = Math.max(minDelayMs, Math.min(longestMs, timeoutMs / 4, maxDelayMs));
    const allowedMs = this.#baseMs + delayMs;
    const fitting = concurrency * allowedMs / tookMs;
    // One outlier must not leave the hosts idle. If all work is slow, each round halves the limit.
    const lowest = Math.min(this.#limit, concurrency) - 0.5;
    if (Math.min(tookMs, this.#meanMs) > allowedMs) this.#lowerTo(Math.max(fitting, lowest));
    else if (fitting >= this.#limit + 1) this.#limit = Math.min(maxLimit, this.#limit + 1);
  }

  /** Records work that has started, and then failed because of overload. */
  recordOverload(concurrency: number): void {
    this.#lowerTo(concurrency / 2);
    // A kind that was busy from its start has queueing in its base, so the limit would rise again.
    // A base that is too low is corrected at the lowest limit.
    this.#baseMs /= 2;
  }

  #lowerTo(limit: number): void {
    this.#limit = Math.max(minLimit, Math.min(this.#limit, limit));
  }
}
