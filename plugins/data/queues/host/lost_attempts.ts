/**
 * Handles the reports of a worker that was declared lost, but was only blocked or cut off.
 *
 * The primary has ended that worker's attempts, and may have given their jobs to others. The
 * worker's next request still lists those attempts, each by its token. A new primary has no record
 * of what it has taken, so the worker also names the attempts that may have been given up, as
 * _overdue_. For each attempt from either source:
 *
 * - One that has succeeded completes its job. If a newer attempt is running, that is moved to a
 *   placeholder job, which counts against the limits until the attempt is aborted.
 * - One that is still running gets its job back, if no other attempt has started.
 * - One that has failed gets its job back in the same way, so that its error is recorded.
 * - One whose handler was never called is refunded: it does not count among the job's attempts.
 */
import { LruCache } from "../../../shared/collections/lru_cache.ts";
import type { Attempt, Job, WorkerRef } from "../state/jobs.ts";
import { completeLate, refundAttempt, refuteLoss, resumeAttempt } from "../state/late_attempts.ts";
import { endAttempt } from "../state/ending.ts";
import { isUnstarted, type Outcome, unstarted } from "../state/outcome.ts";
import type { SyncRequest } from "../requests/wire.ts";
import type { Step } from "./step.ts";

/** How many lost workers are remembered. */
const maxLostWorkers = 64;

/** An attempt that was taken from a worker. */
interface TakenAttempt {
  readonly id: string;
  /** The number of the worker's request whose answer had the job. */
  readonly request: number;
}

/** What a worker's request says about one lost attempt. */
interface Report {
  readonly token: string;
  readonly id: string;
  /** Its outcome if it has ended. `unlisted` if the request says nothing about it. */
  readonly state: Outcome | "running" | "unlisted";
  /** False if only the worker knows of the loss, as after a failover. */
  readonly wasTaken: boolean;
}

/** The attempts that were taken from the workers of one queue. */
export class LostAttempts {
  /** By worker and then by token. */
  readonly #taken = new LruCache<Map<string, TakenAttempt>>(maxLostWorkers);
  readonly #random: () => number;

  constructor(random: () => number) {
    this.#random = random;
  }

  /** Notes the jobs that are taken from a worker, by token. */
  add(worker: string, jobs: ReadonlyMap<string, Job>): void {
    const taken = new Map<string, TakenAttempt>();
    for (const [token, { id, attempt }] of jobs) {
      taken.set(token, { id, request: attempt!.request });
    }
    this.#taken.set(worker, taken);
  }

  /**
   * Applies what a worker's request says about the attempts that were taken from it.
   * @returns the placeholders of the newer attempts that must be aborted.
   */
  settle(step: Step, worker: WorkerRef, request: SyncRequest): Job[] {
    const { queue, time } = step;
    const taken = this.#taken.get(worker.id);
    if (!taken?.size && request.overdue === undefined) return [];
    const placeholders: Job[] = [];
    for (const { token, id, state, wasTaken } of reportsOf(request, taken)) {
      const hasEnded = state !== "running" && state !== "unlisted";
      if (hasEnded) taken?.delete(token);
      const job = queue.get(id);
      if (job === undefined) continue;
      const attempt = { token, worker, request: request.number };
      if (hasEnded) {
        // The worker is alive, so the job has not crashed it. A blocked event loop still counts.
        if (wasTaken && state.kind !== "lost") refuteLoss(queue, job);
        const placeholder = this.#applyOutcome(step, job, attempt, state);
        if (placeholder !== undefined) placeholders.push(placeholder);
      } else if (state === "running") {
        const isResumed = resumeAttempt(queue, job, attempt, time);
        if (isResumed) taken?.delete(token);
      }
      step.checkpoint();
    }
    return placeholders;
  }

  /** Returns the placeholder of the attempt that the outcome has overtaken, if any. */
  #applyOutcome(
    { queue, time }: Step,
    job: Job,
    attempt: Attempt,
    outcome: Outcome,
  ): Job | undefined {
    const { token } = attempt;
    if (outcome.kind === "completed") {
      return completeLate(queue, job, { token, result: outcome.result }, time);
    }
    if (isUnstarted(outcome)) {
      refundAttempt(queue, job, token, time);
    } else if (outcome.kind === "failed" || outcome.kind === "fatal") {
      // The handler's error replaces the loss: it says more, and may ask for no or a later retry.
      const isResumed = resumeAttempt(queue, job, attempt, time);
      if (isResumed) endAttempt(queue, job, outcome, time, this.#random());
    }
    return undefined;
  }
}

/** Lists the attempts that the worker calls overdue, and those that were taken from it. */
function reportsOf(
  request: SyncRequest,
  taken: ReadonlyMap<string, TakenAttempt> = new Map(),
): Report[] {
  const outcomes = new Map(request.outcomes);
  const holding = new Set(request.holding);
  const stateOf = (token: string): Report["state"] => {
    const outcome = outcomes.get(token);
    if (outcome !== undefined) return outcome;
    if (holding.has(token)) return "running";
    // The worker is done with the request whose answer had this job, yet does not list the job.
    const neverArrived = taken.has(token) && taken.get(token)!.request <= request.settled;
    return neverArrived ? unstarted : "unlisted";
  };
  const jobIds = new Map(request.overdue);
  for (const [token, { id }] of taken) jobIds.set(token, id);
  return Array.from(
    jobIds,
    ([token, id]) => ({ token, id, state: stateOf(token), wasTaken: taken.has(token) }),
  );
}
