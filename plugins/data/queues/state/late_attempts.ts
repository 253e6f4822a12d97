/**
 * Attempts whose worker was given up as lost, but was only blocked or cut off.
 *
 * A job remembers such attempts until it is cancelled, replaced or reported as failed. Their
 * success still completes it, and the latest gets the job back if nobody has had it since. One that
 * never started is refunded.
 */
import { encode } from "@mycnet/protocols/codec";
import {
  type Attempt,
  isFinished,
  type Job,
  type LostAttempt,
  positionOf,
  standInPrefix,
} from "./jobs.ts";
import { stateOf } from "./place.ts";
import type { Queue } from "./queue.ts";

/**
 * Completes a job with the result of a lost attempt, if that still counts.
 * @returns the stand-in of a newer attempt, which must be aborted.
 */
export function completeLate(
  queue: Queue,
  job: Job,
  late: { readonly token: string; readonly result: Uint8Array | undefined },
  time: number,
): Job | undefined {
  if (lostAttemptOf(queue, job, late.token) === undefined) return undefined;
  const newer = job.attempt && queue.running.remove(job);
  const standIn = newer && standInFor(job, newer);
  if (standIn !== undefined) job.holdsKey = undefined;
  job.result = late.result;
  queue.finish(job, "completed", time);
  if (standIn === undefined) return undefined;
  queue.running.add(standIn, { ...newer!, isCancelled: true, isOvertaken: true }, time);
  return standIn;
}

/** Gives a job back to its latest attempt, which was lost, if the limits still allow that. */
export function resumeAttempt(queue: Queue, job: Job, attempt: Attempt, time: number): boolean {
  const lost = lostAttemptOf(queue, job, attempt.token);
  const { counts, settings } = queue.meta;
  if (lost === undefined || job.latestLost !== lost.token) return false;
  if (counts.running >= settings.concurrency || !queue.keys.tryHold(job)) return false;
  forget(job, lost);
  job.losses = lost.earlierLosses;
  const { isolation, turn, since, history } = lost;
  queue.running.add(job, { ...attempt, isolation, turn, since, history }, time);
  return true;
}

/** Gives a job back a lost attempt whose handler was never called, even if that was its last. */
export function refundAttempt(queue: Queue, job: Job, token: string, time: number): void {
  const lost = lostAttemptOf(queue, job, token);
  if (lost === undefined) return;
  const isLatest = job.latestLost === token;
  forget(job, lost);
  queue.refundRates(job, lost.startedAt);
  if (!lost.isBeforeRetry) job.attempts--;
  if (isLatest) job.losses = lost.earlierLosses;
  const hasAttemptLeft = stateOf(job) === "failed" && job.failures!.at(-1)?.kind !== "fatal" &&
    job.attempts < queue.meta.settings.attempts && !queue.isSetAside(job.id);
  if (isLatest || hasAttemptLeft) queue.putBack(job, lost, time);
  else queue.jobs.save(job);
  queue.finishIfStopped(job, time);
}

/** Takes back a job's latest loss, because its worker was only cut off. */
export function refuteLoss({ jobs, keys }: Queue, job: Job): void {
  if (job.losses === undefined || isFinished(job)) return;
  job.losses = job.losses === 1 ? undefined : job.losses - 1;
  const isReady = stateOf(job) === "waiting" && (job.key === undefined || job.holdsKey);
  if (isReady) keys.putBack(job, positionOf(job.place), job.at);
  else jobs.save(job);
}

/** Removes a lost attempt, and its failure. */
function forget(job: Job, lost: LostAttempt): void {
  const failure = job.failures!.findLast((it) => it.kind === "lost" && it.at === lost.lostAt);
  job.failures = job.failures!.filter((it) => it !== failure);
  job.lostAttempts = job.lostAttempts!.filter((it) => it !== lost);
  if (job.latestLost === lost.token) job.latestLost = undefined;
}

/** A restore has taken back what the attempts before it have changed in the cluster. */
function lostAttemptOf(queue: Queue, job: Job, token: string): LostAttempt | undefined {
  return job.lostAttempts?.find((it) => it.token === token && it.history === queue.history);
}

/** Returns a job that holds the key and the concurrency for an overtaken attempt, until it ends. */
function standInFor(job: Job, { token }: Attempt): Job {
  const { key, priority, version, addedAt, attempts, holdsKey } = job;
  return {
    id: standInPrefix + token,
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
