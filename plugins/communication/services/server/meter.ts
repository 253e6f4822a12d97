/**
 * The per-method statistics of a server.
 *
 * Calls and errors are counted exactly, and durations are sampled. Timing a call takes two clock
 * readings, a fifth of the cost of the fastest calls. So only the first few calls of each
 * millisecond are all timed. Of the rest, one in `stride` is timed and weighted accordingly. A
 * duration runs from a call's admission to the end of its handler.
 *
 * Labels come only from definitions and the table of error codes, so no caller can add a series.
 */
import type { MethodStatistics, MetricFamily, MetricSample } from "../../../../core/mod.ts";
import { failureCodes } from "../../../shared/calls/failed_calls.ts";
import { Histogram, histogramValue, RecentDurations } from "../../../shared/network/latency.ts";

/** The number of calls per millisecond that are always timed. */
const timedEachMs = 8;
/** A prime, so that sampling does not align with any batch size. */
const stride = 31;
/** A method keeps failing after as many failures in a row as open a caller's circuit breaker. */
const lastingFailures = 5;
/** Health forgets the failures of a method that has had no call for this long, in ms. */
const forgetMs = 5 * 60_000;
const noDurations = histogramValue(new Histogram());

/** The counts of one method. */
export class MethodMeter {
  readonly #errors: Record<string, number> = {};
  #durations: { readonly all: Histogram; readonly recent: RecentDurations } | undefined;
  #calls = 0;
  #active = 0;
  #failuresInARow = 0;
  #latestFailure: string | undefined;
  #sinceMs = -Infinity;
  #timed = 0;
  #skipped = 0;
  #longestMs: number | undefined;
  readonly #isLongPoll: boolean;

  /** @param isLongPoll true if the method waits on purpose, so that its duration is no latency. */
  constructor(isLongPoll = false) {
    this.#isLongPoll = isLongPoll;
  }

  /**
   * Counts an admitted call. @returns The weight of its duration sample; 0 if it is not to be
   * timed.
   */
  enter(nowMs: number): number {
    this.#active++;
    if (nowMs - this.#sinceMs >= 1) {
      this.#sinceMs = nowMs;
      this.#timed = 0;
    }
    if (this.#timed++ < timedEachMs) return 1;
    if (++this.#skipped < stride) return 0;
    this.#skipped = 0;
    return stride;
  }

  /** Counts the end of an admitted call. `code` is set if it failed. */
  leave(code: string | undefined): void {
    this.#active--;
    if (code === undefined) this.#calls++;
    else this.fail(code);
    if (code === undefined || code === "application") this.#failuresInARow = 0;
    else if (failureCodes.includes(code) && !this.#isLongPoll) {
      this.#failuresInARow++;
      this.#latestFailure = code;
    }
  }

  /** True if the latest calls have all failed, and the last one with `internal`. */
  keepsFailing(nowMs: number): boolean {
    return this.#failuresInARow >= lastingFailures && this.#latestFailure === "internal" &&
      nowMs - this.#sinceMs < forgetMs;
  }

  /** True if a call is running, unless the method is known to take at most `limitMs`. */
  mayRunLongerThan(limitMs: number): boolean {
    return this.#active > 0 && (this.#longestMs ?? Infinity) > limitMs;
  }

  /** Ends a call without counting it. */
  forget(): void {
    this.#active--;
  }

  /** Counts a call that failed. */
  fail(code: string): void {
    this.#calls++;
    if (this.#isLongPoll && code === "deadline_exceeded") return;
    this.#errors[code] = (this.#errors[code] ?? 0) + 1;
  }

  /** Records a duration sample with the weight `times`. */
  time(sinceMs: number, nowMs: number, times: number): void {
    this.#longestMs = Math.max(this.#longestMs ?? 0, nowMs - sinceMs);
    if (this.#isLongPoll) return;
    this.#durations ??= { all: new Histogram(), recent: new RecentDurations() };
    this.#durations.all.record(nowMs - sinceMs, times);
    this.#durations.recent.record(nowMs - sinceMs, nowMs, times);
  }

  /** Returns the current statistics. */
  read(nowMs: number): Omit<MethodStatistics, "service" | "method"> {
    const [p50Ms, p99Ms] = this.#durations?.recent.percentilesMs([0.5, 0.99], nowMs) ?? [];
    return {
      calls: this.#calls,
      errors: { ...this.#errors },
      ...this.#failuresInARow > 0 && { failuresInARow: this.#failuresInARow },
      active: this.#active,
      seconds: this.#durations === undefined ? noDurations : histogramValue(this.#durations.all),
      p50Ms,
      p99Ms,
    };
  }
}

/** Returns the metrics for the statistics of a node's methods. */
export function methodFamilies(
  node_id: string,
  figures: () => readonly MethodStatistics[],
): MetricFamily[] {
  const sample = (it: MethodStatistics, value: MetricSample["value"]): MetricSample => ({
    labels: { node_id, service: it.service, method: it.method },
    value,
  });
  // A method that was never called has only its count of 0, from which the rate of its first calls is
  // computed. Its empty histogram would be twenty times as long.
  const called = () => figures().filter((it) => it.calls + it.active > 0);
  return [{
    name: "mycnet_service_calls_total",
    help: "Calls answered, failed or rejected by this node, by method.",
    type: "counter",
    read: () => figures().map((it) => sample(it, it.calls)),
  }, {
    name: "mycnet_service_errors_total",
    help: "Calls failed or rejected by this node, by method and error code.",
    type: "counter",
    read: () =>
      figures().flatMap(({ service, method, errors }) =>
        Object.entries(errors).map(([code, value]) => ({
          labels: { node_id, service, method, code },
          value,
        }))
      ),
  }, {
    name: "mycnet_service_calls_active",
    help: "Calls queued or running on this node, by method.",
    type: "gauge",
    read: () => called().map((it) => sample(it, it.active)),
  }, {
    name: "mycnet_service_call_duration_seconds",
    help: "Duration of unary calls on this node, including queueing time.",
    type: "histogram",
    read: () => called().map((it) => sample(it, it.seconds)),
  }];
}
