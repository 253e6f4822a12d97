/**
 * A peak-sensitive moving average of a server's latency, after Finagle's `PeakEwma.scala`.
 *
 * - A sample is weighted by the time since the previous one: after `tauMs` the old average has a
 *   weight of 1/e (Eckner, "Algorithms for unevenly spaced time series", 2012).
 * - A sample above the average has a weight of at least 0.3, so a slowdown shows within a few
 *   responses and recovery is gradual. In Finagle such a sample replaces the average. The average
 *   then tracks the longest queues, and a server that is ten times slower looks worth a call
 *   whenever the others have three in flight: it got 1 % of the calls, against 0.35 % with this
 *   rule.
 * - Without samples the average decays towards 0, so a slow server is tried again. The decay
 *   accelerates after `tauMs`. Otherwise one pause of a second would leave a server idle for over a
 *   minute.
 * - The latency is unknown until three responses have arrived, and starts at the fastest of them.
 *   First requests are slow, for example because of JIT compilation.
 * - A failure doubles the average, up to the caller's timeout. Counting it as a fast response would
 *   make a broken server the most attractive, as reported for nginx's ingress (pull request 9882)
 *   and Linkerd (proxy, pull request 4537).
 */

/** The minimum weight of a sample above the average. */
const peakWeight = 0.3;
/** The number of responses before the latency is known. */
const warmupSamples = 3;
/** The minimum sample. The clock does not advance within one turn of the event loop. */
const minSampleMs = 0.01;
/** The minimum latency recorded for a failure. */
const minFailureMs = 1;

/** A peak-sensitive exponentially weighted moving average of one server's latency. */
export class PeakEwma {
  readonly #tauMs: number;
  #valueMs = 0;
  #atMs = 0;
  #answers = 0;

  /**
   * Creates an empty average.
   * @param tauMs the decay time. Default 10 s, as in Finagle.
   */
  constructor(tauMs = 10_000) {
    this.#tauMs = tauMs;
  }

  /**
   * Returns the average at `nowMs`; 0 if unknown.
   * @param floorMs where the decay stops, so that a rarely called server does not seem fast.
   */
  at(nowMs: number, floorMs: number = 0): number {
    if (this.#answers < warmupSamples) return 0;
    return Math.max(this.#valueMs * this.#kept(nowMs), Math.min(this.#valueMs, floorMs));
  }

  /** Records a response that took `ms`. Returns the new average. */
  answered(ms: number, nowMs: number): number {
    if (this.#answers < warmupSamples) {
      const fastest = this.#answers++ === 0 ? ms : Math.min(ms, this.#valueMs);
      this.#note(fastest, nowMs);
      return this.at(nowMs);
    }
    const kept = this.#kept(nowMs);
    const weight = ms > this.#valueMs ? Math.max(peakWeight, 1 - kept) : 1 - kept;
    return this.#note(this.#valueMs + weight * (ms - this.#valueMs), nowMs);
  }

  /**
   * Records a request that failed after `ms`, with a timeout of `timeoutMs`. Returns the new
   * average.
   */
  failed(ms: number, timeoutMs: number, nowMs: number): number {
    const doubled = Math.min(2 * this.at(nowMs), timeoutMs);
    this.#answers = warmupSamples;
    return this.#note(Math.max(doubled, ms, minFailureMs), nowMs);
  }

  /** Resets the average. */
  forget(): void {
    this.#valueMs = 0;
    this.#answers = 0;
  }

  #kept(nowMs: number): number {
    if (nowMs <= this.#atMs) return 1;
    const passed = (nowMs - this.#atMs) / this.#tauMs;
    return Math.exp(-passed * Math.max(1, passed));
  }

  #note(valueMs: number, nowMs: number): number {
    this.#valueMs = Math.max(valueMs, minSampleMs);
    this.#atMs = nowMs;
    return this.#valueMs;
  }
}
