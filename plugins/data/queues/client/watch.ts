/** Streams the changes of one job: it reads the job again after each notice from the primary. */
import { type JobInfo, latestValues, type QueueClient } from "../../../../core/mod.ts";
import type { Connection } from "../requests/connection.ts";
import { arrivalMs, noSuchJob } from "../requests/wire.ts";

/**
 * Returns a job. If it is unknown, waits in case it is still on its way from a session's outbox.
 */
export async function findJob(
  client: Pick<QueueClient, "get" | "result">,
  id: string,
): Promise<JobInfo | undefined> {
  const job = await client.get(id);
  if (job !== undefined) return job;
  // Only a wait for the result knows whether a job may still arrive.
  await client.result(id, { timeout: arrivalMs }).catch(() => {});
  return await client.get(id);
}

/** Implements `QueueClient.watch`. */
export function watchJob(
  { connection, client, queue }: { connection: Connection; client: QueueClient; queue: string },
  id: string,
  signal: AbortSignal | undefined,
): AsyncIterableIterator<JobInfo> {
  let hasSeenJob = false;
  return latestValues({
    host: connection.host,
    async read() {
      const job = hasSeenJob ? await client.get(id) : await findJob(client, id);
      if (job === undefined) throw noSuchJob(queue, id);
      hasSeenJob = true;
      return job;
    },
    notices: (signal) => connection.changes(queue, id, signal),
    isLast: ({ state }) => state === "completed" || state === "failed" || state === "cancelled",
  }, signal);
}
