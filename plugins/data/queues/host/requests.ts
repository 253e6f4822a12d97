/**
 * The handler of each request to a queue. ../requests/wire.ts describes the requests.
 *
 * A handler makes its change in `hosted.step`, which appends it to the shard's log. If it passes
 * the call's context, the result is stored too, and a retry of the call does not run again. A read
 * starts with `hosted.catchUp`, so that it sees the jobs of committed transactions.
 */
import { type AddedJob, CallError, type SessionCallContext } from "../../../../core/mod.ts";
import type { NewJob } from "../../shared/jobs.ts";
import { addJob, needsRoom } from "../state/adding.ts";
import { changePage, destroyPage, formatCursor, parseCursor } from "../state/bulk.ts";
import { bytesOf, type Job, positionOf } from "../state/jobs.ts";
import { jobLabel } from "../state/place.ts";
import { outboxOf } from "../state/watchers.ts";
import type { Queue } from "../state/queue.ts";
import { messageBytes, noSuchJob, queueFull, type Requests } from "../requests/wire.ts";
import { type HostedQueue, offerSettings } from "./hosted_queue.ts";

type Handlers = {
  readonly [K in Exclude<keyof Requests, "queues">]: (
    hosted: HostedQueue,
    input: Parameters<Requests[K]>[0],
    context: SessionCallContext,
  ) => ReturnType<Requests[K]> | Promise<ReturnType<Requests[K]>>;
};

/** The handlers, by the request's name. */
export const requests: Handlers = {
  add: (hosted, { settings, groups }, context) =>
    hosted.step(({ queue, time }) => {
      offerSettings(queue, settings);
      return groups.map((jobs) => {
        return hasRoomFor(queue, jobs, time) ? jobs.map((it) => addJob(queue, it, time)) : null;
      });
    }, context),

  submit: submitJob,

  // A session's outbox numbers its batches, and repeats each until it is acknowledged.
  deliver(hosted, { settings, jobs, from }) {
    const [sender, sequence] = from!;
    const row = `from/${sender}`;
    const lastDelivered = hosted.queue.jobs.table.get<number>(row) ?? 0;
    if (sequence <= lastDelivered) return null;
    if (hosted.queue.room <= 0) {
      hosted.refusedSenders.recordRefusal(row);
      throw queueFull(hosted.name);
    }
    hosted.refusedSenders.recordDelivery(row);
    return hosted.step(({ queue, time }) => {
      offerSettings(queue, settings);
      for (const job of jobs) addJob(queue, job, time);
      queue.jobs.table.set(row, sequence);
      return null;
    });
  },

  sync: (hosted, request, context) =>
    hosted.step((step) => hosted.workers.sync(step, request, context)),

  wait: (hosted, { ids, fresh }, context) =>
    hosted.waiters.wait(
      hosted.catchUp(),
      ids,
      new Set(fresh),
      context,
      () => hosted.step(() => {}),
    ),

  get: (hosted, id) => snapshotOf(hosted.catchUp(), id) ?? null,

  list(hosted, { state, after: cursor, limit }) {
    const queue = hosted.catchUp();
    const index = `${state}/`;
    const { after, bound } = parseCursor(cursor, queue);
    // Each index row ends with a rising position, and `bound` is the latest one when the listing
    // began. Later jobs are skipped, except in the states whose positions do not stay the same.
    const isBounded = state !== "waiting" && state !== "running";
    // The extra entry shows whether there is a next page.
    const entries = queue.jobs.entries(index, index + after, limit + 1);
    const jobs: Job[] = [];
    let bytes = 0;
    for (const [at, { place, id }] of entries.entries()) {
      const isLater = isBounded && positionOf(place) > bound;
      // Only the delayed jobs are not in the order of their positions.
      if (isLater && state !== "delayed") break;
      if (at === limit || bytes >= messageBytes) {
        const previous = entries[at - 1].place;
        return { jobs, next: formatCursor({ after: previous.slice(index.length), bound }) };
      }
      if (isLater) continue;
      jobs.push(snapshotOf(queue, id)!);
      bytes += bytesOf(jobs.at(-1)!);
    }
    return { jobs };
  },

  retry(hosted, id, context) {
    const job = requireJob(hosted, id);
    if (job.reportedTo !== undefined) {
      const message = `${jobLabel(hosted.name, id)} belongs to a run of "${job.reportedTo}", ` +
        "which may have undone its other steps";
      throw new CallError("conflict", message, { remedy: "Retry that run instead." });
    }
    return hosted.step(({ queue, time }) => queue.retry(job, time), context);
  },

  cancel(hosted, id, context) {
    const job = requireJob(hosted, id);
    const isCancelled = hosted.step(({ queue, time }) => queue.cancel(job, time), context);
    hosted.workers.cancel(job);
    return isCancelled;
  },

  withdraw(hosted, id, context) {
    const { attempts, wasPostponed } = requireJob(hosted, id);
    // A handler that asks for a later run uses up no attempt, but it has run.
    const hasStarted = attempts !== 0 || wasPostponed;
    if (hasStarted) return false;
    return requests.cancel(hosted, id, context);
  },

  delete(hosted, id, context) {
    const job = requireJob(hosted, id);
    return hosted.step(({ queue, time }) => queue.delete(job, time), context);
  },

  // A workflow's shard polls for the outcomes of the jobs that its runs wait for.
  async outcomes(hosted, request, context) {
    const { acknowledged, waitsIn } = request;
    if (acknowledged.length > 0) {
      hosted.step(({ queue }) => queue.outcomes.acknowledge(request, acknowledged));
    }
    const read = () => ({ ...hosted.queue.outcomes.read(request), history: hosted.queue.history });
    const page = read();
    // `history` is an id that a restore changes. A caller that wants to wait names the one it knows
    // in `waitsIn`. If that is outdated, it is answered at once and so learns of the restore.
    const mayWait = waitsIn === page.history;
    if (!mayWait || page.outcomes.length > 0) return page;
    await hosted.outcomePolls.wait(outboxOf(request), context);
    return read();
  },

  bulk: (hosted, request, context) =>
    hosted.step(({ queue, time }) => changePage(queue, request, time), context),

  destroy: (hosted, _, context) =>
    hosted.step(({ queue, time }) => destroyPage(queue, time), context),

  pause: (hosted, paused, context) =>
    hosted.step(({ queue }) => {
      // Resuming also ends a hold that a handler has asked for.
      queue.configure(paused ? { paused } : { paused, heldUntil: undefined });
      return null;
    }, context),

  status(hosted) {
    hosted.catchUp();
    return hosted.status();
  },
};

/** True if a group of jobs fits. Duplicates and replacements need no room. */
function hasRoomFor(queue: Queue, jobs: readonly NewJob[], time: number): boolean {
  if (jobs.length <= queue.room) return true;
  return jobs.filter((it) => needsRoom(queue, it, time)).length <= Math.max(0, queue.room);
}

/** Returns a copy of a job, which later steps do not change. */
function snapshotOf({ jobs }: Queue, id: string): Job | undefined {
  const job = jobs.get(id);
  return job && { ...job, input: jobs.inputOf(job) };
}

/** Returns a job. @throws `not_found`, which says how long the job may still take to arrive. */
function requireJob(hosted: HostedQueue, id: string): Job {
  const job = hosted.catchUp().get(id);
  if (job === undefined) throw noSuchJob(hosted.name, id, { arrivalMs: hosted.arrivalMsOf(id) });
  return job;
}

/** Adds an operator's job with the version of the queue's workers, and changes no settings. */
function submitJob(
  hosted: HostedQueue,
  job: Omit<NewJob, "version">,
  context: SessionCallContext,
): AddedJob {
  const stored = hosted.catchUp().meta.settings.version;
  // Just after a rollback, no worker could read a job of the stored version.
  const version = Math.min(stored, hosted.workers.highestVersion ?? stored);
  if (version === 0) {
    throw new CallError("not_found", `the queue "${hosted.name}" has no stored settings`, {
      remedy: "Start one of its workers first.",
    });
  }
  const added = hosted.step(({ queue, time }) => {
    const fits = queue.room > 0 || !needsRoom(queue, job, time);
    return fits ? addJob(queue, { ...job, version }, time) : null;
  }, context);
  if (added === null) throw queueFull(hosted.name);
  return added;
}
