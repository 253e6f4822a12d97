/**
 * The rules for a _lost_ attempt whose worker turns out to have been only blocked or cut off.
 *
 * The queue has counted the attempt as failed, and may have started the job again. To avoid
 * repeating work, the job remembers such attempts until it is cancelled, replaced or reported as
 * failed:
 *
 * - If a lost attempt succeeds, it still completes the job.
 * - If the latest one is still running, it gets the job back, unless another attempt has started.
 * - If its handler was never called, the attempt is refunded.
 */
import { encode } from "@mycnet/protocols/codec";
import {
  type Attempt,
  isFinished,
  type Job,
  type LostAttempt,
  placeholderPrefix,
  positionOf,
} from "./jobs.ts";
import { stateOf } from "./place.ts";
import type { Queue } from "./queue.ts";

/**
 * Completes a job with the result of a lost attempt, if that still counts.
 *
 * A newer attempt may be running. It must be aborted, but counts against the limits until it ends.
 * So it is moved to a placeholder job, which this function returns.
 */
export function completeLate(
  queue: Queue,
  job: Job,
  late: { readonly token: string; readonly result: Uint8Array | undefined },
  time: number,
): Job | undefined {
  if (lostAttemptOf(queue, job, late.token) === undefined) return undefined;
  job.result = late.result;
  if (job.attempt === undefined) {
    queue.finish(job, "completed", time);
    return undefined;
  }
  const newer = queue.running.remove(job);
  const placeholder = placeholderFor(job, newer);
  job.holdsKey = undefined; // The placeholder holds the key now, so the key's next job must wait.
  queue.finish(job, "completed", time);
  queue.running.add(placeholder, { ...newer, isCancelled: true, isOvertaken: true }, time);
  return placeholder;
}

/**
 * Makes a job's latest lost attempt its running one again. Returns false if the limits forbid that.
 */
export function resumeAttempt(queue: Queue, job: Job, attempt: Attempt, time: number): boolean {
  const lost = lostAttemptOf(queue, job, attempt.token);
  const { counts, settings } = queue.meta;
  if (lost === undefined || job.latestLost !== lost.token) return false;
  if (counts.running >= settings.concurrency || !queue.keys.tryHold(job)) return false;
  removeLostAttempt(job, lost);
  job.losses = lost.earlierLosses;
  const { isolation, turn, since, history } = lost;
  queue.running.add(job, { ...attempt, isolation, turn, since, history }, time);
  return true;
}

/**
 * Refunds a lost attempt whose handler was never called, even if the job has failed because of it.
 */
export function refundAttempt(queue: Queue, job: Job, token: string, time: number): void {
  const lost = lostAttemptOf(queue, job, token);
  if (lost === undefined) return;
  const isLatest = job.latestLost === token;
  removeLostAttempt(job, lost);
  queue.refundRates(job, lost.startedAt);
  // An operator's retry has reset the count, which then no longer includes this attempt.
  if (!lost.isBeforeRetry) job.attempts--;
  if (isLatest) job.losses = lost.earlierLosses;
  // If no attempt has started since, the job returns to where it waited before this one.
  if (isLatest || hasFailedTooEarly(queue, job)) queue.putBack(job, lost, time);
  else queue.jobs.save(job);
  queue.finishIfStopped(job, time);
}

/** True if a job has failed only for lack of attempts, and has one again after a refund. */
function hasFailedTooEarly(queue: Queue, job: Job): boolean {
  if (stateOf(job) !== "failed" || job.failures!.at(-1)?.kind === "fatal") return false;
  return job.attempts < queue.meta.settings.attempts && !queue.isSetAside(job.id);
}

/**
 * Lowers a job's `losses`, the count by which it is suspected of crashing workers, because its
 * worker was only cut off.
 */
export function refuteLoss({ jobs, keys }: Queue, job: Job): void {
  if (job.losses === undefined || isFinished(job)) return;
  job.losses = job.losses === 1 ? undefined : job.losses - 1;
  // Suspects wait for a worker in an index of their own, so the job may have to change indexes.
  const isReady = stateOf(job) === "waiting" && (job.key === undefined || job.holdsKey);
  if (isReady) keys.putBack(job, positionOf(job.place), job.at);
  else jobs.save(job);
}

/** Removes a lost attempt, and its failure. */
function removeLostAttempt(job: Job, lost: LostAttempt): void {
  const failure = job.failures!.findLast((it) => it.kind === "lost" && it.at === lost.lostAt);
  job.failures = job.failures!.filter((it) => it !== failure);
  job.lostAttempts = job.lostAttempts!.filter((it) => it !== lost);
  if (job.latestLost === lost.token) job.latestLost = undefined;
}

/**
 * Finds a lost attempt. One from before a restore does not count: the restore has undone its
 * effects.
 */
function lostAttemptOf(queue: Queue, job: Job, token: string): LostAttempt | undefined {
  return job.lostAttempts?.find((it) => it.token === token && it.history === queue.history);
}

/** Returns a job that holds the key and the concurrency for an overtaken attempt, until it ends. */
function placeholderFor(job: Job, { token }: Attempt): Job {
  const { key, priority, version, addedAt, attempts, holdsKey } = job;
  return {
    id: placeholderPrefix + token,
    key,
    priority,
    version,
    trace: undefined,
    addedAt,
    input: encode(null),
    isInputLost: true,
    place: "",
    at: 0,
    attempts,
    holdsKey,
  };
}
