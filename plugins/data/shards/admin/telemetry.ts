/** The metrics and the admin route of hosted sessions. */
import type { MetricFamily } from "../../../../core/mod.ts";
import { typedGroup, typedRoute } from "../../../shared/http/router.ts";
import type { TypeStatistics } from "../hosting/hosted_type.ts";

type Field = Exclude<keyof TypeStatistics, "type" | "durability" | "hotKeys">;

const metrics: readonly (readonly [Field, name: string, help: string])[] = [
  ["changes", "changes_total", "Calls and timers that changed a session."],
  ["duplicates", "duplicate_calls_total", "Retries that were answered with a stored result."],
  ["timersFired", "timers_fired_total", "Timers whose handler succeeded."],
  ["timersFailed", "timers_failed_total", "Timer runs that failed."],
  ["timersStopped", "timers_stopped_total", "Timers that have used up their attempts."],
  ["expired", "expired_total", "Sessions that were deleted because they were idle."],
  ["sessionsInMemory", "in_memory", "Sessions in the write buffer or the read cache."],
  ["unwrittenBytes", "unwritten_bytes", "Committed changes that are not in the database yet."],
  ["subscribers", "subscribers", "Open subscriptions."],
];

/** Returns the Prometheus metrics, labelled by session type. */
export function sessionMetrics(read: () => readonly TypeStatistics[]): MetricFamily[] {
  return metrics.map(([field, name, help]) => ({
    name: `mycnet_sessions_${name}`,
    help,
    type: name.endsWith("_total") ? "counter" : "gauge",
    read: () => read().map((it) => ({ labels: { type: it.type }, value: it[field] })),
  }));
}

/** Returns the gauge of timers that wait beyond their time. */
export function timerLagMetric(
  read: () => readonly { readonly type: string; readonly lagMs: number }[],
): MetricFamily {
  return {
    name: "mycnet_sessions_timer_lag_seconds",
    help:
      "For how long the oldest timer or expiry has been due, in the shards that this node leads.",
    type: "gauge",
    read: () => read().map(({ type, lagMs }) => ({ labels: { type }, value: lagMs / 1000 })),
  };
}

/** Returns the gauge of the database's size, which all types share. */
export function diskMetric(diskBytes: () => number): MetricFamily {
  return {
    name: "mycnet_sessions_disk_bytes",
    help: "The size of sessions.db and its write-ahead log.",
    type: "gauge",
    read: () => [{ labels: {}, value: diskBytes() }],
  };
}

/** Returns the gauge that shows the progress of the database's conversion. */
export function conversionMetric(shardsLeft: () => number): MetricFamily {
  return {
    name: "mycnet_sessions_shards_to_convert",
    help: "The shards that the running conversion of sessions.db has not finished.",
    type: "gauge",
    read: () => [{ labels: {}, value: shardsLeft() }],
  };
}

/** Returns the route `GET /api/v1/sessions`. */
export function sessionRoutes(
  read: () => readonly TypeStatistics[],
  diskBytes: () => number,
) {
  const path = "/api/v1/sessions";
  const summary = "Lists the session types that this node hosts, with their hot keys.";
  const handler = () => ({ types: read(), diskBytes: diskBytes() });
  return typedGroup(path, [typedRoute("GET", path, { summary, view: "sessions", handler })]);
}
