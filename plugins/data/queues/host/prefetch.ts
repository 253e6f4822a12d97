/**
 * Reads the rows that a request will need from disk in the background, before the request runs.
 *
 * A step is synchronous, so a row that is not in memory would block the event loop while it is
 * read. See `ShardEngine.prefetch`.
 */
import { allPrefetched } from "../../shards/engines/engine.ts";
import type { TableRow } from "../../shards/engines/table.ts";
import { entryOfRow, type IndexTuple } from "../state/jobs.ts";
import { readyIndexes } from "../state/keys.ts";
import type { Queue } from "../state/queue.ts";
import { messageBytes, type Requests, type SyncRequest } from "../requests/wire.ts";
import type { HostedQueue } from "./hosted_queue.ts";

/** The most jobs that are read for one request. */
const maxJobs = 512;

/**
 * Returns a promise that resolves when the rows are in memory, or undefined if they already are.
 */
export function prefetchFor(
  hosted: HostedQueue,
  method: string,
  input: unknown,
): Promise<unknown> | undefined {
  switch (method as keyof Requests) {
    case "sync":
      return prefetchNextJobs(hosted.queue, input as SyncRequest);
    case "get":
      return prefetchJob(hosted.queue, input as string, true);
    case "retry":
    case "cancel":
    case "withdraw":
    case "delete":
      return prefetchJob(hosted.queue, input as string, false);
    case "wait": {
      const { ids } = input as Parameters<Requests["wait"]>[0];
      const unread = hosted.waiters.idsToRead(ids).slice(0, maxJobs);
      return allPrefetched(unread.map((id) => prefetchJob(hosted.queue, id, false)));
    }
    default:
      return undefined;
  }
}

/** Reads as many jobs from the head of the backlog as a worker and one answer have room for. */
function prefetchNextJobs(queue: Queue, request: SyncRequest): Promise<unknown> | undefined {
  const { counts } = queue.meta;
  let room = Math.min(request.concurrency - request.holding.length, counts.waiting, maxJobs);
  if (room <= 0) return undefined;
  const prefetchJobs = (rows: TableRow<IndexTuple>[]) => {
    room -= rows.length;
    const entries = rows.map(entryOfRow);
    const inputRows: string[] = [];
    for (const { id, hasInputRow } of entries) {
      if (hasInputRow) inputRows.push(`input/${id}`);
    }
    return allPrefetched([
      ...entries.map((it) => prefetchJob(queue, it.id, false)),
      queue.jobs.table.prefetchSeries(inputRows.length, (at) => inputRows[at], messageBytes),
    ]);
  };
  const prefetches: (Promise<unknown> | undefined)[] = [];
  for (const index of readyIndexes) {
    if (room > 0) prefetches.push(queue.jobs.table.prefetchFirst(index, room, prefetchJobs));
  }
  return allPrefetched(prefetches);
}

function prefetchJob(
  { jobs: { table } }: Queue,
  id: string,
  withInputRow: boolean,
): Promise<unknown> | undefined {
  const job = table.prefetch(`job/${id}`);
  return withInputRow ? allPrefetched([job, table.prefetch(`input/${id}`)]) : job;
}
