/**
 * Counts what has happened to jobs on this node.
 *
 * A queue's stored totals move with its shard. Prometheus would take them for new events on each
 * node that becomes the primary, so the counters have only what was added to them here.
 */
import type { Queue } from "../state/queue.ts";

/** Above this, the oldest queue is forgotten: destroyed and moved queues leave their counts. */
const maxQueues = 10_000;

const totalNames = [
  "added",
  "completed",
  "failed",
  "failedDeleted",
  "failedAttempts",
] as const;

/** Counts of one queue's events. */
export type JobTotals = Record<typeof totalNames[number], number>;

/** Returns a queue's totals so far. */
export function totalsOf({ meta, failedAttempts }: Queue): JobTotals {
  const { added, completed, failed } = meta.totals;
  return { added, completed, failed, failedDeleted: meta.failedDeleted ?? 0, failedAttempts };
}

/** The counts of the queues of which this node is or was the primary. */
export class JobCounts {
  readonly byQueue: Map<string, JobTotals> = new Map();

  /** Adds the growth of a queue's totals. A fall, as when the queue is destroyed, is ignored. */
  add(queue: string, before: JobTotals, after: JobTotals): void {
    for (const name of totalNames) {
      if (after[name] > before[name]) this.#countsOf(queue)[name] += after[name] - before[name];
    }
  }

  /** Returns a queue's counts, which start at zero. */
  #countsOf(queue: string): JobTotals {
    const known = this.byQueue.get(queue);
    if (known !== undefined) return known;
    if (this.byQueue.size >= maxQueues) this.byQueue.delete(this.byQueue.keys().next().value!);
    const counts = { added: 0, completed: 0, failed: 0, failedDeleted: 0, failedAttempts: 0 };
    this.byQueue.set(queue, counts);
    return counts;
  }
}
