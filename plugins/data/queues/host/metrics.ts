/** The metrics of queues. Each job is reported by one node, so sum over all nodes. */
import type { MetricFamily, QueueStatus } from "../../../../core/mod.ts";
import type { JobCounts, JobTotals } from "./job_counts.ts";

/** Returns the gauges of the queues whose primary this node is. */
export function queueGauges(statuses: () => readonly QueueStatus[]): MetricFamily[] {
  const gauge = (name: string, help: string, of: (it: QueueStatus) => number): MetricFamily => ({
    name: `mycnet_queue_${name}`,
    help,
    type: "gauge",
    read: () => statuses().map((it) => ({ labels: { queue: it.name }, value: of(it) })),
  });
  const jobs: MetricFamily = {
    name: "mycnet_queue_jobs",
    help: "Stored jobs by state.",
    type: "gauge",
    read: () =>
      statuses().flatMap(({ name: queue, counts }) =>
        Object.entries(counts).map(([state, value]) => ({ labels: { queue, state }, value }))
      ),
  };
  return [
    jobs,
    gauge(
      "oldest_waiting_seconds",
      "The wait of the oldest waiting job.",
      (it) => it.oldestWaitingMs / 1000,
    ),
    gauge("workers", "Nodes that work on the queue.", (it) => it.workers.length),
    gauge("paused", "1 while the queue is paused.", (it) => Number(it.paused)),
  ];
}

/**
 * Returns the counters. Each hosted queue has all of them from zero, so that its first failure
 * shows as an increase.
 */
export function queueCounters(
  counts: JobCounts,
  hostedQueues: () => readonly string[],
): MetricFamily[] {
  const counter = (name: string, help: string, field: keyof JobTotals): MetricFamily => ({
    name: `mycnet_queue_${name}_total`,
    help,
    type: "counter",
    read: () =>
      Array.from(new Set([...counts.byQueue.keys(), ...hostedQueues()]), (queue) => ({
        labels: { queue },
        value: counts.byQueue.get(queue)?.[field] ?? 0,
      })),
  });
  return [
    counter("added", "Jobs that were added.", "added"),
    counter("completed", "Jobs that were completed.", "completed"),
    counter("failed", "Jobs that failed for good.", "failed"),
    counter("failed_deleted", "Failed jobs that the retention has deleted.", "failedDeleted"),
    counter("failed_attempts", "Attempts that threw or timed out.", "failedAttempts"),
  ];
}
