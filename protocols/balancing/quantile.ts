/**
 * Estimates a high latency quantile without storing samples.
 *
 * The method is frugal streaming (Ma, Muthukrishnan and Sandler, "Frugal streaming for estimating
 * quantiles", 2013). A sample above the estimate raises it by a large step, and any other lowers it
 * by a small one, so the estimate settles at the quantile.
 */

/** The estimated quantile. */
const quantile = 0.95;
/** The maximum relative change per sample. */
const step = 0.1;
/** The number of samples before there is an estimate. */
const minSamples = 20;

/** A streaming estimate of a high latency quantile, in constant memory. */
export class LatencyQuantile {
  #ms = 0;
  #samples = 0;

  /** The estimate in ms; undefined until there are enough samples. */
  get ms(): number | undefined {
    return this.#samples < minSamples ? undefined : this.#ms;
  }

  /** Records a response that took at least `ms`. */
  record(ms: number): void {
    if (this.#samples < minSamples) {
      this.#samples++;
      this.#ms = Math.max(this.#ms, ms);
    } else this.#ms *= ms > this.#ms ? 1 + step * quantile : 1 - step * (1 - quantile);
  }
}
