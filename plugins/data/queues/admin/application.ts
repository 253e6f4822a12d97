/** The queues' part of the application's status. */
import type { QueueStatus } from "../../../../core/mod.ts";
import type {
  ApplicationSource,
  ApplicationStatus,
} from "../../../shared/views/application_status.ts";
import type { Connection } from "../requests/connection.ts";

/** Reports the failed jobs and the oldest waiting one. */
export function queuesSource(connection: Connection): ApplicationSource {
  return {
    part: "queues",
    async read(options) {
      const queues = await connection.queues(options);
      if (queues.length === 0) return {};
      const failing = queues.filter((it) => it.counts.failed > 0);
      const [oldest] = queues.filter((it) => it.counts.waiting > 0)
        .sort((a, b) => b.oldestWaitingMs - a.oldestWaitingMs);
      return {
        failedJobs: failing.map((it) => ({ queue: it.name, count: it.counts.failed })),
        oldestWaitingJob: oldest ? oldestJobOf(oldest) : null,
      };
    },
  };
}

function oldestJobOf(status: QueueStatus): NonNullable<ApplicationStatus["oldestWaitingJob"]> {
  const job = { queue: status.name, waitingMs: status.oldestWaitingMs };
  if (status.paused) return { ...job, cause: "paused" };
  return status.workers.length === 0 ? { ...job, cause: "no_worker" } : job;
}
