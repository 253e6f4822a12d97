/** Changes or deletes many jobs, with one request for each page. A failover repeats no change. */
import {
  abortedError,
  type BulkJobOptions,
  type JobState,
  option,
  validateStrictly,
} from "../../../../core/mod.ts";
import { jobName } from "../../shared/jobs.ts";
import { checkBulkOptions, countChanges, eachPage } from "../../../shared/shards/paging.ts";
import type { Connection } from "../requests/connection.ts";
import type { BulkAction } from "../state/bulk.ts";
import { bulkStates } from "../requests/wire.ts";

/** The wait for the running jobs of a queue that is being deleted, in ms. */
const runningJobsWaitMs = 50;

/** Applies an action to the selected jobs, and returns how many it has changed. */
export async function changeJobs(
  connection: Connection,
  queue: string,
  action: BulkAction,
  options: BulkJobOptions<JobState>,
): Promise<number> {
  checkBulkOptions(`${action}Many`, options, bulkStates[action], { key: jobName });
  const { state, key, since, until, signal, onProgress } = options;
  const selection = { action, state, key, since: since?.getTime(), until: until?.getTime() };
  const changePage = (after: string) =>
    connection.request(queue, "bulk", { ...selection, after }, { signal });
  return await countChanges(eachPage(changePage), onProgress, (skipped) => {
    if (action !== "retry") return;
    const remedy = "A job that belongs to a run is retried through that run.";
    connection.host.log.warn("A bulk retry has left jobs alone", { queue, skipped, remedy });
  });
}

/** Deletes a queue with all its jobs, and returns their number. */
export async function destroyQueue(
  connection: Connection,
  queue: string,
  options: { readonly signal?: AbortSignal },
): Promise<number> {
  validateStrictly("destroy", options, { signal: option.signal });
  const { signal } = options;
  let deleted = 0;
  while (true) {
    if (signal?.aborted) throw abortedError(signal);
    const page = await connection.request(queue, "destroy", null, { signal });
    deleted += page.deleted;
    if (page.isDone) return deleted;
    if (page.isWaiting) await connection.host.sleep(runningJobsWaitMs, connection.signal);
  }
}
