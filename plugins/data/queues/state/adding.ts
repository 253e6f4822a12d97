/**
 * Adds a job to a queue. If the job has an id, the queue may know it already:
 *
 * - A _duplicate_ adds nothing. An id is taken while its job is unfinished, and for the queue's
 *   deduplication window.
 * - With `replace`, the new job takes the place of the old one. If the old one is running, the new
 *   one is stored under `next/` until that attempt ends.
 * - With `watch`, a workflow asks for the job's outcome (watchers.ts). It watches a known job
 *   instead of adding another.
 *
 * A job's id is `id` if its adder has chosen one, `randomId` if it comes from a handler or a
 * transaction without one, and otherwise generated here. Only a chosen id is remembered for the
 * deduplication window.
 */
import { type AddedJob, shortLived } from "../../../../core/mod.ts";
import type { NewJob } from "../../shared/jobs.ts";
import type { JobStop, Watch } from "../../shared/watched_jobs.ts";
import { type FinishedState, isFinished, type Job, positionOf } from "./jobs.ts";
import { isConflict, isRetry, rememberOrigin } from "./origins.ts";
import { stateOf } from "./place.ts";
import type { Queue } from "./queue.ts";

type Identity = Pick<NewJob, "id" | "replace" | "watch" | "origin">;

/** The answer to an add. It is a conflict if a gateway's client has used another client's id. */
export type AddAnswer = AddedJob & { readonly isConflict?: true };

/** True if adding a job would make one more wait. */
export function needsRoom(queue: Queue, added: Identity, time: number): boolean {
  if (added.id === undefined) return true;
  if (isRetry(queue.jobs, added)) return false;
  const earlier = queue.jobs.get(added.id);
  if (added.replace) return earlier === undefined || isFinished(earlier);
  return !isDuplicate(queue, added, earlier, time);
}

/** Adds a job, unless its id is known. It replaces a finished job with that id. */
export function addJob(queue: Queue, added: NewJob, time: number): AddAnswer {
  const { watch, replace } = added;
  const id = added.id ?? added.randomId;
  // A gateway's client has repeated the very call that added the job.
  if (isRetry(queue.jobs, added)) return { id: id!, duplicate: false };
  const earlier = id === undefined ? undefined : queue.get(id);
  if (id !== undefined && isDuplicate(queue, { id, watch, replace }, earlier, time)) {
    if (watch !== undefined) watchKnownJob(queue, id, earlier, watch, time);
    if (isConflict(queue.jobs, added, earlier)) return { id, duplicate: true, isConflict: true };
    return { id, duplicate: true };
  }
  const job = storeJob(queue, added, earlier, time);
  if (watch?.stop !== undefined) stopJob(queue, job, watch.stop, time);
  return { id: job.id, duplicate: false };
}

/** Stores a job that is no duplicate. @param earlier the stored job that it replaces. */
function storeJob(queue: Queue, added: NewJob, earlier: Job | undefined, time: number): Job {
  if (added.id !== undefined) rememberId(queue, added, time);
  rememberOrigin(queue.jobs, added, time);
  queue.meta.totals.added++;
  const dueAt = added.dueAt ?? time + (added.delayMs ?? 0);
  const id = added.id ?? added.randomId ?? generateId(queue, added, dueAt, time);
  const job = newRow(id, added, time);
  if (earlier === undefined) {
    queue.jobs.create(job);
    queue.schedule(job, dueAt, time);
  } else if (earlier.attempt === undefined) {
    replaceIdleJob(queue, earlier, job, dueAt, time);
  } else {
    replaceRunningJob(queue, earlier, job, dueAt, time);
  }
  return job;
}

/** Jobs that start in order change together, so they get ids whose rows are stored together. */
function generateId({ ids }: Queue, { key }: NewJob, dueAt: number, time: number): string {
  const startsInOrder = key === undefined && dueAt <= time;
  return startsInOrder ? ids.grouped(time) : ids.single(time);
}

/**
 * Lets the stored replacement follow a job whose attempt has ended. Returns false if its row was
 * lost with a damaged disk.
 */
export function startReplacement(queue: Queue, ended: Job, time: number): boolean {
  const { jobs } = queue;
  const job = jobs.table.get<Job>(`next/${ended.id}`);
  if (job === undefined) return false;
  const { place: reservedPlace, at: dueAt } = job;
  const hasReservedPlace = reservedPlace !== "";
  job.place = "";
  jobs.table.set(`next/${ended.id}`, undefined);
  queue.outcomes.report(ended, "cancelled", time, time);
  jobs.remove(ended);
  // The release admits the first job in the key's line, so a reserved place is filled before it.
  if (hasReservedPlace) queue.keys.takeReserved(job, reservedPlace);
  queue.keys.release(ended, time);
  if (!hasReservedPlace) queue.schedule(job, dueAt, time);
  return true;
}

/** True if an add with an id must add nothing. @param earlier the stored job with that id. */
function isDuplicate(
  queue: Queue,
  added: Identity,
  earlier: Job | undefined,
  time: number,
): boolean {
  const { id, replace, watch } = added;
  if (replace) return false;
  if (earlier !== undefined && (watch !== undefined || !isFinished(earlier))) return true;
  // The workflow has added this job before, and it was deleted since. It must not run again.
  if (watch?.wasAdded) return true;
  // An operator has retried the workflow's step, which keeps its job's id.
  if (watch?.retries) return false;
  const knownUntil = queue.jobs.table.get<number>(`id/${id}`) ?? 0;
  return knownUntil > time;
}

function rememberId({ jobs, meta }: Queue, { id, replace }: Identity, time: number): void {
  const { deduplicateMs } = meta.settings;
  if (deduplicateMs === 0) return;
  const row = `id/${id}`;
  // A job that is replaced often needs only one row under `expiry/`, which is renewed.
  const hasExpiry = replace && jobs.table.get(row) !== undefined;
  jobs.table.set(row, time + deduplicateMs);
  if (!hasExpiry) jobs.expireAt(row, time + deduplicateMs);
}

/** Replaces a job that is waiting, delayed or finished. */
function replaceIdleJob(queue: Queue, earlier: Job, job: Job, dueAt: number, time: number): void {
  const { jobs } = queue;
  const keepsTurn = stateOf(earlier) === "waiting" && dueAt <= time &&
    earlier.key === job.key && earlier.priority === job.priority;
  if (!keepsTurn) {
    queue.remove(earlier, time);
    return queue.schedule(job, dueAt, time);
  }
  // The new job keeps the old one's position. Otherwise a job that is replaced often would never
  // start.
  queue.outcomes.report(earlier, "cancelled", time, time);
  jobs.remove(earlier);
  job.holdsKey = earlier.holdsKey;
  const isBehindKey = job.key !== undefined && !job.holdsKey;
  if (isBehindKey) jobs.move(job, earlier.place, earlier.at);
  else queue.keys.putBack(job, positionOf(earlier.place), earlier.at);
}

/**
 * Stores a replacement under `next/`. Its `at` is its due time. If it is due now and has the same
 * key, its `place` reserves a position behind the key's waiting jobs.
 */
function replaceRunningJob(
  queue: Queue,
  running: Job,
  job: Job,
  dueAt: number,
  time: number,
): void {
  const { jobs, keys } = queue;
  const row = `next/${job.id}`;
  job.at = dueAt;
  if (job.key !== undefined && job.key === running.key && dueAt <= time) {
    // A second replacement takes over the place that the first has reserved.
    job.place = jobs.table.get<Job>(row)?.place || keys.reserve(job.key);
  }
  jobs.table.set(row, job, job.input!.length);
  running.attempt!.isReplaced = true;
  running.lostAttempts = undefined;
  jobs.save(running);
}

/** Makes a watcher get the outcome of a known job: at once, if the job has ended or is gone. */
function watchKnownJob(
  queue: Queue,
  id: string,
  job: Job | undefined,
  watch: Watch,
  time: number,
): void {
  const { watcher, retries, stop } = watch;
  if (job === undefined) return queue.outcomes.add(watcher, { id, at: time }, time);
  job.reportedTo = undefined;
  if (retries && isFinished(job)) queue.retry(job, time);
  job.watcher = watcher;
  job.stop = undefined;
  if (isFinished(job)) queue.outcomes.report(job, stateOf(job) as FinishedState, job.at, time);
  else if (stop !== undefined) stopJob(queue, job, stop, time);
  queue.jobs.save(job);
}

/** Applies a workflow's wish that a job gets no further attempt. */
function stopJob(queue: Queue, job: Job, { aborts, needsCertainty }: JobStop, time: number): void {
  job.stop = { aborts: aborts && job.attempt !== undefined, needsCertainty };
  queue.finishIfStopped(job, time);
}

/** Returns a job that is in no index yet. */
function newRow(id: string, added: NewJob, time: number): Job {
  const { key, priority, version, trace, input, watch } = added;
  const watcher = watch?.watcher;
  const job = shortLived<Job>({
    id,
    key,
    priority,
    version,
    trace,
    addedAt: time,
    input,
    place: "",
    at: 0,
    attempts: 0,
    watcher,
  });
  if (added.fields !== undefined) job.fields = added.fields;
  if (added.requestId !== undefined) job.requestId = added.requestId;
  if (added.origin !== undefined) job.addedBy = added.origin.client;
  return job;
}
