/**
 * Decides what follows an attempt of a job: completion, a retry after a backoff, a return to the
 * queue, or failure for good.
 *
 * A job that keeps losing workers is a suspect, and is run apart from others. If it then loses a
 * worker while it runs alone, it is _set aside_: it fails, whatever attempts it has left
 * (plugins/shared/calls/suspects.ts).
 *
 * A job's `attempts` was raised when the attempt started. So the outcomes that use up no attempt
 * lower it again: `released`, `unreadable`, and a handler's request for a later run.
 */
import type { RetryLater } from "../../../../core/mod.ts";
import { isCulprit, setAsideReason } from "../../../shared/calls/suspects.ts";
import { retryDelayMs } from "../../shards/engines/retry_delay.ts";
import { startReplacement } from "./adding.ts";
import { type Attempt, isSuspect, type Job, latestMs, placeholderPrefix } from "./jobs.ts";
import {
  type Failure,
  isUnstarted,
  type Outcome,
  recordFailure,
  recordRefusal,
  type Refusal,
} from "./outcome.ts";
import type { Queue } from "./queue.ts";

/** The number of jobs that health remembers as set aside. */
const maxSetAside = 100;
/** The number of lost attempts that a job remembers. */
const maxLostAttempts = 10;

/** An attempt that has just ended. */
interface Ended {
  readonly queue: Queue;
  readonly job: Job;
  readonly attempt: Attempt;
  readonly time: number;
}

/** Ends a running job's attempt. @param random in [0, 1), for the jitter. */
export function endAttempt(
  queue: Queue,
  job: Job,
  outcome: Outcome,
  time: number,
  random: number,
): void {
  const attempt = queue.running.remove(job);
  const ended = { queue, job, attempt, time };
  const hasRun = !isUnstarted(outcome);
  if (hasRun) job.unreadable = undefined;
  else queue.refundRates(job, job.at);
  if ("later" in outcome && outcome.later) holdKeyOrQueue(ended, outcome.later);
  // An earlier attempt has completed the real job. This placeholder only counted against the
  // limits.
  if (job.id.startsWith(placeholderPrefix)) return queue.remove(job, time);
  if (hasRun && (attempt.isCancelled || attempt.isReplaced)) job.wasInterrupted = true;
  // A job with the same id was added with `replace` during the attempt, and now takes its place.
  const wasReplaced = attempt.isReplaced && startReplacement(queue, job, time);
  if (wasReplaced) {
    if (outcome.kind === "completed") queue.meta.totals.completed++;
    return;
  }
  if (attempt.isCancelled) return queue.finish(job, "cancelled", time);
  applyOutcome(ended, outcome, random);
  queue.finishIfStopped(job, time);
}

/** Makes a job wait for another version of the worker. */
export function refuseJob({ queue, job, attempt, time }: Ended, refusal: Refusal): void {
  const delayMs = recordRefusal(job, attempt.worker.node, refusal);
  if (delayMs === 0) queue.putBack(job, attempt, time);
  else queue.schedule(job, time + delayMs, time);
}

function applyOutcome(ended: Ended, outcome: Outcome, random: number): void {
  const { queue, job, attempt, time } = ended;
  switch (outcome.kind) {
    case "completed":
      job.result = outcome.result;
      return queue.finish(job, "completed", time);
    case "released":
      job.attempts--;
      if (outcome.isUncertain) job.wasInterrupted = true;
      return queue.putBack(job, attempt, time);
    case "unreadable":
      job.attempts--;
      return refuseJob(ended, outcome);
    default:
      // A job that its workflow has stopped must run out of attempts, or the workflow could wait
      // for ever.
      if (outcome.later && !job.stop) return postpone(ended, outcome.later);
      return fail(ended, outcome, random);
  }
}

/** Applies the `hold` of a handler's request for a later run, which also delays other jobs. */
function holdKeyOrQueue({ queue, job, time }: Ended, { hold, delayMs }: RetryLater): void {
  const until = Math.min(time + delayMs, latestMs);
  if (hold === "key") queue.keys.pause(job, until);
  if (hold === "queue") queue.meta.heldUntil = Math.max(until, queue.meta.heldUntil ?? 0);
}

/** Schedules the later run that a handler has asked for. That uses up no attempt. */
function postpone({ queue, job, attempt, time }: Ended, { hold, delayMs }: RetryLater): void {
  job.attempts--;
  job.losses = undefined;
  job.wasPostponed = true;
  if (hold === "queue") queue.putBack(job, attempt, time);
  else queue.schedule(job, time + delayMs, time);
}

/** Records a failure, and then retries the job, fails it or sets it aside. */
function fail(ended: Ended, outcome: Failure, random: number): void {
  const { queue, job, attempt, time } = ended;
  const { meta } = queue;
  const { worker } = attempt;
  const { attempts, backoffMs } = meta.settings;
  const { kind, reason, causes, stack, isUncertain } = outcome;
  const failure = { node: worker.node, kind, reason, causes, stack, isUncertain, at: time };
  recordFailure(job, failure);
  if (kind === "lost") {
    rememberLoss(ended);
    // A worker that was stopping has not been crashed by its job.
    if (!attempt.isDraining) job.losses = (job.losses ?? 0) + 1;
  } else {
    queue.failedAttempts++;
    job.losses = undefined; // Only losses in a row count.
  }
  if (kind === "lost" && hasKilledWorker(ended)) {
    failure.reason += `; ${setAsideReason(job.losses!)}`;
    queue.finish(job, "failed", time);
    meta.setAside = [...meta.setAside ?? [], job.id].slice(-maxSetAside);
    return;
  }
  if (kind === "fatal" || job.attempts >= attempts) return queue.finish(job, "failed", time);
  // The loss is probably no fault of the job, so it keeps its position and gets no backoff.
  if (kind === "lost" && !isSuspect(job)) return queue.putBack(job, attempt, time);
  const delayMs = outcome.later?.delayMs ?? retryDelayMs(backoffMs, job.attempts, random);
  queue.schedule(job, time + delayMs, time);
}

/**
 * True if a lost attempt is to blame: it ran apart from all other suspects, after enough losses.
 */
function hasKilledWorker({ job, attempt: { isolation, isWaiting, isDraining } }: Ended): boolean {
  return !isDraining && isolation === "alone" && isCulprit(job.losses!, isWaiting);
}

/** Records a lost attempt, whose worker may only be cut off, and may still report a success. */
function rememberLoss({ queue, job, attempt, time }: Ended): void {
  const { token, isolation, turn, since, history = queue.history } = attempt;
  const times = { startedAt: job.at, lostAt: time };
  const lost = { token, isolation, turn, since, history, ...times, earlierLosses: job.losses };
  job.lostAttempts = [...job.lostAttempts ?? [], lost].slice(-maxLostAttempts);
  job.latestLost = token;
}
