/**
 * Tracks a peer's health from its last 100 checks, such as pings.
 *
 * Consecutive failures make a peer `unhealthy` until a check passes. Otherwise it is `degraded`
 * while its latency, smoothed as in RFC 6298, or its failure rate is too high. Both have hysteresis
 * to prevent flapping.
 *
 * The design avoids four known problems:
 *
 * - Stale scores keep idle peers idle (Cassandra's dynamic snitch, CASSANDRA-14459). Here, checks
 * run regardless of traffic.
 * - A recovered peer gets its full load and fails again (Envoy's outlier detection). Here, it stays
 * degraded until its failures leave the window.
 * - A pause in the checks counts as recovery (envoyproxy/envoy#21142). Here, only passed checks do.
 * - A new peer is judged by its first response, which JIT compilation slows. Here, checks not yet
 * made count as passed, and latency counts only from the eighth check.
 * @module
 */

/** A health status. `degraded` works but is slow or lossy; `unhealthy` does not work. */
export type HealthStatus = "healthy" | "degraded" | "unhealthy";

/**
 * Returns the traffic weight of a status. Degraded peers get half; unhealthy ones are used only if
 * all are unhealthy.
 */
export function shareOf(health: HealthStatus): number {
  return health === "degraded" ? 0.5 : 1;
}

/** Health thresholds. */
export interface HealthLimits {
  /** The latency above which a peer is degraded, in ms. Default 100. */
  readonly maxLatencyMs: number;
  /** The fraction of the last 100 checks that may fail, 0 to 1. Default 0.01. */
  readonly maxLoss: number;
  /** Consecutive failures that make a peer unhealthy. Default 3. */
  readonly failureThreshold: number;
}

/** The default health thresholds. */
export const defaultHealthLimits: HealthLimits = Object.freeze({
  maxLatencyMs: 100,
  maxLoss: 0.01,
  failureThreshold: 3,
});

/** The number of checks in the window. */
const windowChecks = 100;
/** A latency sample has a weight of one over this number. */
const smoothingDivisor = 8;
/** Marks a failed check in the window. */
const failedCheck = -1;
/** A slow peer recovers at this fraction of the latency limit. */
const latencyRecovery = 0.75;
/** A lossy peer recovers at this fraction of the loss limit. */
const lossRecovery = 0.5;

/** Derives one peer's health status, latency and loss from its last 100 checks. */
export class HealthTracker {
  readonly #limits: () => HealthLimits;
  /** A ring buffer of the latest check durations. */
  readonly #tookMs = new Float32Array(windowChecks);
  #next = 0;
  #count = 0;
  #failures = 0;
  #consecutiveFailures = 0;
  /** The number of passed checks, capped at the smoothing divisor. */
  #passes = 0;
  #latencyMs: number | undefined;
  #slow = false;
  #lossy = false;

  /**
   * Creates a tracker that starts healthy.
   * @param limits read on each check, so they can change.
   */
  constructor(limits: () => HealthLimits = () => defaultHealthLimits) {
    this.#limits = limits;
  }

  /** Records a passed check and its duration. */
  passed(tookMs: number): void {
    this.#consecutiveFailures = 0;
    this.#passes = Math.min(this.#passes + 1, smoothingDivisor);
    const before = this.#latencyMs ?? 0;
    this.#latencyMs = before + (tookMs - before) / this.#passes;
    this.#note(tookMs);
  }

  /** Records a failed check. */
  failed(): void {
    this.#consecutiveFailures++;
    this.#note(failedCheck);
  }

  /**
   * `unhealthy` after consecutive failures, `degraded` while latency or loss is too high, otherwise
   * `healthy`.
   */
  get status(): HealthStatus {
    if (this.#consecutiveFailures >= this.#limits().failureThreshold) return "unhealthy";
    return this.#slow || this.#lossy ? "degraded" : "healthy";
  }

  /** The reason why the peer is not healthy, if any. */
  get reason(): string | undefined {
    if (this.status === "unhealthy") {
      return `${this.#consecutiveFailures} consecutive health checks failed`;
    }
    const slow = this.#slow ? `the latency is ${Math.round(this.#latencyMs!)} ms` : undefined;
    const lossy = this.#lossy
      ? `${this.#failures} of ${windowChecks} health checks failed`
      : undefined;
    return slow === undefined || lossy === undefined ? slow ?? lossy : `${slow}, ${lossy}`;
  }

  /** The smoothed latency in ms; undefined before the first response. */
  get latencyMs(): number | undefined {
    return this.#latencyMs;
  }

  /** The fraction of the last 100 checks that failed, 0 to 1. */
  get loss(): number {
    return this.#failures / windowChecks;
  }

  /**
   * Returns the mean and 99th percentile latency of the passed checks among the last 100, in ms;
   * undefined if none passed.
   */
  latencies(): { readonly averageMs: number; readonly p99Ms: number } | undefined {
    let sum = 0;
    let longest = 0;
    let second = 0;
    for (let at = 0; at < this.#count; at++) {
      const ms = this.#tookMs[at];
      if (ms === failedCheck) continue;
      sum += ms;
      if (ms > longest) {
        second = longest;
        longest = ms;
      } else if (ms > second) second = ms;
    }
    const passed = this.#count - this.#failures;
    if (passed === 0) return undefined;
    return { averageMs: sum / passed, p99Ms: passed === windowChecks ? second : longest };
  }

  /**
   * Returns a score from 1 (no latency or loss) to 0 (unhealthy):
   *
   *     quality = (1 - loss) x maxLatency / (maxLatency + latency) / max(1, phi)
   *
   * A latency at the limit halves the score.
   * @param phi the suspicion level from a phi accrual detector; up to 1 is normal. Default 0.
   */
  quality(phi = 0): number {
    if (this.status === "unhealthy") return 0;
    const { maxLatencyMs } = this.#limits();
    const speed = maxLatencyMs / (maxLatencyMs + (this.#latencyMs ?? 0));
    return (1 - this.loss) * speed / Math.max(1, phi);
  }

  #note(tookMs: number): void {
    if (this.#count < windowChecks) this.#count++;
    else if (this.#tookMs[this.#next] === failedCheck) this.#failures--;
    if (tookMs === failedCheck) this.#failures++;
    this.#tookMs[this.#next] = tookMs;
    this.#next = (this.#next + 1) % windowChecks;
    const { maxLatencyMs, maxLoss } = this.#limits();
    const latency = this.#passes < smoothingDivisor ? 0 : this.#latencyMs!;
    this.#slow = latency > (this.#slow ? latencyRecovery : 1) * maxLatencyMs;
    this.#lossy = this.loss > (this.#lossy ? lossRecovery : 1) * maxLoss;
  }
}

/** The time in which the peak bandwidth decays to 1/e, in ms. */
const bandwidthDecayMs = 300_000;
/** The minimum duration of a bandwidth sample, in ms. */
const minBandwidthSampleMs = 1000;

/**
 * Measures the observed throughput of the links to a node. It reflects demand, not capacity or
 * health.
 */
export class BandwidthMeter {
  #highest = 0;
  #bytes = 0;
  #atMs = -Infinity;

  /** The peak of the last few minutes, in bytes per second; 0 if unknown. */
  get bytesPerSecond(): number {
    return this.#highest;
  }

  /** Records the cumulative number of bytes carried. */
  carried(bytes: number, nowMs: number): void {
    const passedMs = nowMs - this.#atMs;
    if (passedMs < minBandwidthSampleMs) return;
    const faded = this.#highest * Math.exp(-passedMs / bandwidthDecayMs);
    if (passedMs < Infinity) {
      this.#highest = Math.max(faded, (bytes - this.#bytes) * 1000 / passedMs);
    }
    this.#bytes = bytes;
    this.#atMs = nowMs;
  }
}
