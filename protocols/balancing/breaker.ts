/**
 * Circuit breakers, which stop calls to a failing server for a while (Nygard, "Release it!", 2007).
 *
 * Each server of a service has one breaker. It starts `closed` and admits calls. After
 * `failureThreshold` consecutive failures it is `open` and rejects them. After `timeoutMs` it is
 * `half_open` and admits one trial call at a time: `successThreshold` consecutive successes close
 * it, and a failure opens it again. While it is open, responses to earlier calls are ignored.
 *
 * Ten failing servers often mean one broken network, or a request that no server can handle.
 * Opening every breaker would turn that into an outage. So at most `maxOpenShare` of a service's
 * servers are ejected at once, as with Envoy's `max_ejection_percent`, and the last server never
 * is.
 *
 * An overloaded server fails for all clients at once, and would fail again if they all returned at
 * once. So each client adds up to 50 % of jitter to `timeoutMs`.
 */

/** Circuit breaker thresholds. */
export interface BreakerConfig {
  /**
   * Consecutive failures that open a breaker. Lower values protect callers sooner but cause more
   * false trips. Default 5, as in Envoy.
   */
  readonly failureThreshold: number;
  /** Consecutive successes that close a breaker. Default 2. */
  readonly successThreshold: number;
  /** Minimum time a breaker stays open, in ms. Default 5000. */
  readonly timeoutMs: number;
  /** Maximum fraction of a service's servers ejected at once, 0 (none) to 1. Default 0.5. */
  readonly maxOpenShare: number;
}

/** The default circuit breaker thresholds. */
export const defaultBreakerConfig: BreakerConfig = {
  failureThreshold: 5,
  successThreshold: 2,
  timeoutMs: 5000,
  maxOpenShare: 0.5,
};

/** State shared by the circuit breakers of one service. */
export class BreakerGroup {
  /** How many servers the service has now. */
  servers = 0;
  /** How many of its breakers are not closed. */
  open = 0;
  readonly #config: () => BreakerConfig;

  /**
   * Creates an empty group.
   * @param config read on each use, so it can change.
   */
  constructor(config: () => BreakerConfig = () => defaultBreakerConfig) {
    this.#config = config;
  }

  /** See {@linkcode BreakerConfig}. */
  get config(): BreakerConfig {
    return this.#config();
  }

  /** How many breakers may be open at once. */
  get mostOpen(): number {
    return Math.min(Math.floor(this.servers * this.config.maxOpenShare), this.servers - 1);
  }
}

/** The circuit breaker of one server. */
export class Breaker {
  readonly #group: BreakerGroup;
  readonly #spread: number;
  #state: "closed" | "open" | "half_open" = "closed";
  /** Consecutive failures while closed; consecutive successes while half-open. */
  #consecutive = 0;
  #untilMs = 0;
  #trialInFlight = false;

  /**
   * Creates a closed breaker.
   * @param spread jitter, 0 to 1, different for each client. Default 0.
   */
  constructor(group: BreakerGroup, spread = 0) {
    this.#group = group;
    this.#spread = spread;
  }

  /** `closed` admits calls, `open` rejects them, `half_open` admits one trial call at a time. */
  get state(): "closed" | "open" | "half_open" {
    return this.#state;
  }

  /** True if it has had enough failures to open, but too many others are open already. */
  get isOverLimit(): boolean {
    const { failureThreshold, maxOpenShare } = this.#group.config;
    return this.#state === "closed" && this.#consecutive >= failureThreshold && maxOpenShare > 0;
  }

  /** Whether the breaker admits a call now. */
  admits(nowMs: number): boolean {
    if (this.#state === "closed") return true;
    if (this.#state === "open" && nowMs >= this.#untilMs) {
      this.#state = "half_open";
      this.#consecutive = 0;
      this.#trialInFlight = false;
    }
    // If servers have left, more breakers may be open than the limit allows.
    if (this.#group.open > this.#group.mostOpen) return true;
    return this.#state === "half_open" && !this.#trialInFlight;
  }

  /** Records a call. Returns true if no other call is admitted until this one completes. */
  asked(): boolean {
    this.#trialInFlight = this.#state === "half_open";
    return this.#trialInFlight;
  }

  /** Records a success. Returns true if other calls may be admitted now. */
  answered(): boolean {
    if (this.#state === "closed") this.#consecutive = 0;
    if (this.#state !== "half_open") return false;
    this.#trialInFlight = false;
    if (++this.#consecutive >= this.#group.config.successThreshold) this.close();
    return true;
  }

  /** Records a failure. Returns true if the breaker opened. */
  failed(nowMs: number): boolean {
    if (this.#state === "open") return false;
    const { failureThreshold, timeoutMs } = this.#group.config;
    if (this.#state === "closed") {
      if (++this.#consecutive < failureThreshold || this.#group.open >= this.#group.mostOpen) {
        return false;
      }
      this.#group.open++;
    }
    this.#state = "open";
    this.#untilMs = nowMs + timeoutMs * (1 + this.#spread / 2);
    return true;
  }

  /**
   * Records a call that was neither a success nor a failure. Returns true if other calls may be
   * admitted now.
   */
  unanswered(): boolean {
    const tried = this.#trialInFlight;
    this.#trialInFlight = false;
    return tried;
  }

  /** Forces the breaker closed, because the server restarted or stopped serving. */
  close(): void {
    if (this.#state !== "closed") this.#group.open--;
    this.#state = "closed";
    this.#consecutive = 0;
    this.#trialInFlight = false;
  }
}
