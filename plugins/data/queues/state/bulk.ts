/**
 * Counts, retries, cancels or deletes many jobs, one bounded page for each request.
 *
 * A walk follows the index of a state. A retried job may fail again and re-enter that index, so a
 * walk could go on for ever. Therefore its cursor has a _bound_, the latest position at its start,
 * and later jobs are skipped.
 */
import type { JobState } from "../../../../core/mod.ts";
import { bytesOf, finishedStates, type IndexEntry, type Job, positionOf } from "./jobs.ts";
import type { Queue } from "./queue.ts";

/** The most index entries of a page. Other queues of the shard wait while it is handled. */
const pageEntries = 500;
/** A page ends early once it has read or changed this many bytes of rows. */
const pageBytes = 512 * 1024;
/** Sorts after the rest of any row's key. */
const endOfPrefix = "\u{10ffff}";

/** What a bulk request does to each job that it selects. */
export type BulkAction = "count" | "retry" | "cancel" | "delete";

/** One page of a bulk operation. See `BulkJobOptions`. Times are in ms since 1970. */
export interface BulkRequest {
  readonly action: BulkAction;
  readonly state: JobState;
  readonly key?: string | undefined;
  readonly since?: number | undefined;
  readonly until?: number | undefined;
  /** The `next` of the previous page, or the empty string. */
  readonly after: string;
}

/** The numbers of jobs that a page has selected and changed. */
export interface BulkPage {
  readonly matched: number;
  readonly changed: number;
  readonly next?: string | undefined;
  /** See `BulkCounts.start`. */
  readonly start?: string | undefined;
}

/** One page of the deletion of a queue. */
export interface DestroyPage {
  /** The number of jobs that it has deleted. */
  readonly deleted: number;
  readonly isDone: boolean;
  /** True if only running jobs are left, which end soon. */
  readonly isWaiting?: boolean;
}

const actions: Record<BulkAction, (queue: Queue, job: Job, time: number) => boolean> = {
  count: () => false,
  retry: (queue, job, time) => queue.retry(job, time),
  cancel: (queue, job, time) => queue.cancel(job, time),
  delete: (queue, job, time) => queue.delete(job, time),
};

/** A place in a walk through an index. */
export interface Cursor {
  /** The key of the last index row that was visited. */
  readonly after: string;
  /** The latest position when the walk began. */
  readonly bound: number;
}

/** A listing's cursor: the end of an index row, which ends with a position, and the bound. */
export const listCursorPattern: RegExp = /^.*[0-9a-z]{11}~\d+$/s;
/** A bulk operation's cursor: a place in an index, and the bound. */
export const bulkCursorPattern: RegExp = /^[a-z]+\/.*~\d+$/s;
const cursorParts = /^(?<after>.*)~(?<bound>\d+)$/s;

/** Reads a cursor. One without a bound starts a walk. */
export function parseCursor(text: string, { meta }: Queue): Cursor {
  const cursor = cursorParts.exec(text)?.groups;
  if (cursor === undefined) return { after: text, bound: meta.sequence };
  return { after: cursor.after, bound: Number(cursor.bound) };
}

/** Reverses {@linkcode parseCursor}. */
export function formatCursor({ after, bound }: Cursor): string {
  return `${after}~${bound}`;
}

/** Applies an action to the selected jobs of the next page. */
export function changePage(queue: Queue, request: BulkRequest, time: number): BulkPage {
  const { after, bound } = parseCursor(request.after, queue);
  const indexes = indexesOf(request.state);
  // The first index that the cursor has not passed.
  const index = indexes.find((it) => after < it + endOfPrefix) ?? indexes.at(-1)!;
  const page: Page = { request, index, bound, matched: 0, changed: 0, readBytes: 0 };
  const stoppedAt = walkPage(queue, page, after > index ? after : index, time);
  const isDone = stoppedAt === undefined && index === indexes.at(-1);
  const isFirstPage = request.after === "";
  return {
    matched: page.matched,
    changed: page.changed,
    next: isDone ? undefined : formatCursor({ after: stoppedAt ?? index + endOfPrefix, bound }),
    ...isFirstPage && { start: formatCursor({ after: indexes[0], bound }) },
  };
}

/** A page of one index that is being walked, with its counts so far. */
interface Page {
  readonly request: BulkRequest;
  readonly index: string;
  readonly bound: number;
  matched: number;
  changed: number;
  readBytes: number;
}

/** Visits a page's entries. Returns the key to continue after, or undefined at the index's end. */
function walkPage(queue: Queue, page: Page, after: string, time: number): string | undefined {
  const { request: { state }, index, bound } = page;
  const entries = queue.jobs.entries(index, after, pageEntries);
  for (const entry of entries) {
    const { place } = entry;
    // The rows of running jobs are reused slots, and have no position.
    const isAfterBound = state !== "running" && positionOf(place) > bound;
    if (!isAfterBound) {
      changeJob(queue, page, entry, time);
    } else if (state !== "delayed") {
      // Except for delayed jobs, entries are in the order of their positions, so the rest are later
      // too. `waiting/` has such an order for each priority, and only this one's rest is skipped.
      return place.slice(0, place.lastIndexOf("/") + 1) + endOfPrefix;
    }
    if (Math.max(page.readBytes, queue.jobs.table.bufferedBytes) >= pageBytes) return place;
  }
  return entries.length === pageEntries ? entries.at(-1)!.place : undefined;
}

/** Applies an action to the job of an entry, if that is selected. */
function changeJob(queue: Queue, page: Page, { id, at }: IndexEntry, time: number): void {
  const { index, request: { action, key, since = -Infinity, until = Infinity } } = page;
  if (at < since || at >= until) return;
  // Without a filter by key, and outside `waiting/` (see below), a count need not read the job.
  if (action === "count" && key === undefined && index !== "waiting/") {
    page.matched++;
    return;
  }
  const job = queue.get(id)!;
  page.readBytes += bytesOf(job);
  // The walk through `keyed/` has visited the waiting jobs that have a key.
  const wasVisited = index === "waiting/" && job.key !== undefined;
  if (wasVisited || (key !== undefined && job.key !== key)) return;
  page.matched++;
  const isChanged = actions[action](queue, job, time);
  if (isChanged) page.changed++;
}

/**
 * Returns the indexes to walk. A waiting job with a key moves between the indexes under `waiting/`,
 * and could be missed there, so it is found by its fixed row under `keyed/`.
 */
function indexesOf(state: JobState): string[] {
  return state === "waiting" ? ["keyed/", "waiting/"] : [`${state}/`];
}

/** Deletes a page of a queue's rows. The queue is paused until the last one is gone. */
export function destroyPage(queue: Queue, time: number): DestroyPage {
  const { counts } = queue.meta;
  queue.configure({ paused: true });
  cancelRunningJobs(queue, time); // A later page deletes them, once they have ended.
  const deleted = deleteIdleJobs(queue, time);
  const hasJobs = Object.values(counts).some((it) => it > 0);
  if (hasJobs) return { deleted, isDone: false, isWaiting: deleted === 0 };
  if (deleteOtherRows(queue) === "unfinished") return { deleted, isDone: false };
  queue.reset();
  return { deleted, isDone: true };
}

function isPageFull({ jobs }: Queue): boolean {
  return jobs.table.bufferedBytes >= pageBytes;
}

function cancelRunningJobs(queue: Queue, time: number): void {
  for (const job of queue.running.byWorker.values().flatMap((it) => it.values())) {
    if (isPageFull(queue)) break;
    const { isCancelled, isReplaced, isOvertaken } = job.attempt!;
    // A cancelled attempt may have got a replacement since, or only been overtaken by a late
    // success.
    const isFullyCancelled = isCancelled && !isReplaced && !isOvertaken;
    if (!isFullyCancelled) queue.cancel(job, time);
  }
}

/** Deletes a page of the jobs that are not running. Returns their number. */
function deleteIdleJobs(queue: Queue, time: number): number {
  let deleted = 0;
  for (const state of ["delayed", "waiting", ...finishedStates] as const) {
    if (queue.meta.counts[state] === 0 || isPageFull(queue)) continue;
    for (const { id } of queue.jobs.entries(`${state}/`, `${state}/`, pageEntries)) {
      if (isPageFull(queue)) break;
      queue.delete(queue.get(id)!, time);
      deleted++;
    }
  }
  return deleted;
}

/**
 * Deletes a page of the rows that outlive jobs. Those under `from/` stay, or an outbox could
 * deliver its last jobs again. So do the outcomes that watchers have not fetched.
 */
function deleteOtherRows({ jobs: { table } }: Queue): "done" | "unfinished" {
  for (const prefix of ["id/", "key/", "expiry/"]) {
    const rows = table.scan(prefix, prefix, pageEntries);
    for (const [key] of rows) table.remove(key);
    if (rows.length === pageEntries) return "unfinished";
  }
  return "done";
}
