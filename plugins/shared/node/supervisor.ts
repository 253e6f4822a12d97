/**
 * Supervises the work that the node asks of a plugin, built-in or not.
 *
 * A failure is logged, degrades the plugin's health until the work succeeds, and is retried. The
 * backoff is jittered, so that a recovering server is not hit by all nodes at once. Work that
 * ignores its signal is named in the log, and delays a stop only for a bounded time.
 */
import {
  anySignal,
  backOff,
  codeOf,
  type HealthReport,
  healthSources,
  type Host,
  type Needs,
  orAborted,
  raceTimeout,
  RateLimitedLogger,
  reasonOf,
  type Scope,
  withTimeout,
} from "../../../core/mod.ts";

/** The bounds of the wait before a retry, in ms. */
const backoff = { initial: 1000, cap: 30_000 } as const;
/** How long a plugin may take to answer before that counts as a failure, in ms. */
export const answerMs = 30_000;
/** How long a stop waits for one piece of work, in ms. The kernel would blame its consumer at 5 s. */
const stopMs = 4000;

/** The part of the supervised plugin's scope that a supervisor uses. */
export type SupervisedScope = Pick<
  Scope<unknown, Needs>,
  "id" | "host" | "signal" | "own" | "contribute"
>;

/** One kind of work, as health and the log describe it. */
export interface Activity {
  /** The method of the contract that does the work, such as `watch`. */
  readonly method: string;
  /** The log message of a failure. */
  readonly warning: string;
  /** Words a failure for health. @param since the time of the first failure in a row. */
  describe(since: string): string;
}

/** How running work reports its state. */
export interface Progress {
  succeeded(): void;
  /** For work that goes on. Work that ends throws instead. */
  failed(error: unknown): void;
}

/** Supervises one plugin, and contributes to its health. */
export class Supervisor {
  readonly #scope: SupervisedScope;
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  readonly #failures = new Map<Activity, { readonly since: string; readonly reason: string }>();
  /** The work that the plugin's stop waits for. */
  readonly #running = new Set<AsyncDisposable>();

  /** Create it after the plugin's resources, so that its work ends before they are disposed of. */
  constructor(scope: SupervisedScope) {
    this.#scope = scope;
    this.#host = scope.host;
    this.#log = new RateLimitedLogger(scope.host);
    scope.contribute(healthSources, () => this.#health());
    scope.own({
      [Symbol.asyncDispose]: async () => {
        await Promise.all(Array.from(this.#running, (it) => it[Symbol.asyncDispose]()));
      },
    });
  }

  /**
   * Runs work in the background, and again after each throw. It ends when `run` returns, the result
   * is disposed of, or the plugin stops.
   */
  start(
    activity: Activity,
    run: (progress: Progress, signal: AbortSignal) => Promise<void>,
  ): AsyncDisposable {
    const stop = new AbortController();
    const signal = anySignal(stop.signal, this.#scope.signal);
    let disposal: Promise<void> | undefined;
    const forget = (): void => {
      this.#running.delete(task);
      this.#failures.delete(activity);
    };
    const task: AsyncDisposable = {
      [Symbol.asyncDispose]: () => {
        stop.abort();
        disposal ??= this.waitForEnd(activity, done).then(forget);
        return disposal;
      },
    };
    this.#running.add(task);
    const done = this.#runWithRetries(activity, run, signal).then(() => {
      stop.abort(); // A combined signal is retained until one of its sources aborts.
      forget();
    });
    return task;
  }

  /**
   * Wraps a method that others call. Its caller still gets each error. After one, the method is
   * called again in the background until it succeeds, so that health recovers without a caller.
   */
  wrap<T>(
    activity: Activity,
    call: (signal: AbortSignal) => Promise<T>,
  ): (signal: AbortSignal) => Promise<T> {
    let isRetrying = false;
    const retry = async (_: Progress, signal: AbortSignal): Promise<void> => {
      for (let failures = 0; this.#failures.has(activity); failures++) {
        await backOff(this.#host, backoff, failures, signal);
        if (signal.aborted || !this.#failures.has(activity)) break;
        const limit = { host: this.#host, ms: answerMs, what: activity.method, signal };
        await withTimeout(limit, wrapped).catch(() => {}); // `wrapped` has reported it.
      }
      isRetrying = false;
    };
    const wrapped = async (signal: AbortSignal): Promise<T> => {
      try {
        const result = await orAborted(Promise.resolve(call(signal)), signal);
        this.#noteSuccess(activity);
        return result;
      } catch (error) {
        const isCancelled = signal.aborted && codeOf(signal.reason) !== "timeout";
        if (isCancelled || this.#scope.signal.aborted) throw error;
        this.#noteFailure(activity, error);
        if (!isRetrying) {
          isRetrying = true;
          // A copy: the end of the retries must not clear a failure that came just after them.
          this.start({ ...activity }, retry);
        }
        throw error;
      }
    };
    return wrapped;
  }

  /** Waits for work that was told to end, and names it in the log if it does not. */
  async waitForEnd({ method }: Activity, work: Promise<void>): Promise<void> {
    await raceTimeout(this.#host, stopMs, work, () => {
      this.#host.log.warn("A plugin has not ended its work; going on without it.", {
        plugin: this.#scope.id,
        method,
        waitedMs: stopMs,
        remedy: "Make the method end when its signal aborts, and give its cleanup a timeout.",
      });
    });
  }

  async #runWithRetries(
    activity: Activity,
    run: (progress: Progress, signal: AbortSignal) => Promise<void>,
    signal: AbortSignal,
  ): Promise<void> {
    const host = this.#host;
    for (let failures = 0; !signal.aborted; failures++) {
      let firstSuccessMs: number | undefined;
      const progress: Progress = {
        succeeded: () => {
          firstSuccessMs ??= host.now();
          this.#noteSuccess(activity);
        },
        failed: (error) => {
          if (!signal.aborted) this.#noteFailure(activity, error);
        },
      };
      try {
        return await run(progress, signal);
      } catch (error) {
        progress.failed(error);
      }
      // A server that responds and then disconnects must not reset the backoff.
      if (firstSuccessMs !== undefined && host.now() - firstSuccessMs >= backoff.cap) failures = 0;
      await backOff(host, backoff, failures, signal);
    }
  }

  #noteFailure(activity: Activity, error: unknown): void {
    const reason = reasonOf(error);
    const now = new Date(this.#host.wallTime()).toISOString().replace(/\.\d+/, "");
    this.#failures.set(activity, { since: this.#failures.get(activity)?.since ?? now, reason });
    this.#log.say("warn", activity.warning, { plugin: this.#scope.id, reason });
  }

  #noteSuccess(activity: Activity): void {
    if (!this.#failures.delete(activity)) return;
    const fields = { plugin: this.#scope.id, method: activity.method };
    this.#log.say("info", "A plugin works again.", fields, activity.method);
  }

  #health(): HealthReport {
    if (this.#failures.size === 0) return { status: "healthy" };
    const reasons = Array.from(
      this.#failures,
      ([activity, { since, reason }]) => `${activity.describe(since)}: ${reason}`,
    );
    return { status: "degraded", reason: reasons.join("; ") };
  }
}
