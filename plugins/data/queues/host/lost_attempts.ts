/** Handles the reports of workers that were given up as lost, and are heard again. */
import { LruCache } from "../../../shared/collections/lru_cache.ts";
import type { Attempt, Job, WorkerRef } from "../state/jobs.ts";
import { completeLate, refundAttempt, refuteLoss, resumeAttempt } from "../state/late_attempts.ts";
import { endAttempt } from "../state/ending.ts";
import { isUnstarted, type Outcome, unstarted } from "../state/outcome.ts";
import type { SyncRequest } from "../requests/wire.ts";
import type { Step } from "./step.ts";

/** The number of lost workers that may still show that they were only cut off. */
const maxLostWorkers = 64;

/** An attempt that was taken from a worker. */
interface Taken {
  readonly id: string;
  /** See `Attempt.request`. */
  readonly request: number;
}

/** The attempts that were taken from the workers of one queue. */
export class LostAttempts {
  /** By worker and then by token. */
  readonly #taken = new LruCache<Map<string, Taken>>(maxLostWorkers);
  readonly #random: () => number;

  constructor(random: () => number) {
    this.#random = random;
  }

  /** Notes the jobs that are taken from a worker, by token. */
  add(worker: string, jobs: ReadonlyMap<string, Job>): void {
    const taken = new Map<string, Taken>();
    for (const [token, { id, attempt }] of jobs) {
      taken.set(token, { id, request: attempt!.request });
    }
    this.#taken.set(worker, taken);
  }

  /**
   * Applies what a worker's latest request says of such attempts.
   * @returns the stand-ins of the newer attempts that a late success has overtaken.
   */
  settle(step: Step, worker: WorkerRef, request: SyncRequest): Job[] {
    const { queue, time } = step;
    const taken = this.#taken.get(worker.id);
    if (!taken?.size && request.overdue === undefined) return [];
    const outcomes = new Map(request.outcomes);
    const holding = new Set(request.holding);
    // After a failover, only the worker knows the ids.
    const ids = new Map(request.overdue);
    for (const [token, { id, request: number }] of taken ?? []) {
      ids.set(token, id);
      const isMissing = number <= request.settled && !holding.has(token) && !outcomes.has(token);
      if (isMissing) outcomes.set(token, unstarted);
    }
    const standIns: Job[] = [];
    for (const [token, id] of ids) {
      const outcome = outcomes.get(token);
      const wasTaken = outcome !== undefined && (taken?.delete(token) ?? false);
      const job = queue.get(id);
      if (job === undefined) continue;
      const attempt = { token, worker, request: request.number };
      if (outcome !== undefined) {
        // The job has not killed this worker, unless it has blocked the event loop.
        if (wasTaken && outcome.kind !== "lost") refuteLoss(queue, job);
        const standIn = this.#applyOutcome(step, job, attempt, outcome);
        if (standIn !== undefined) standIns.push(standIn);
      } else if (holding.has(token) && resumeAttempt(queue, job, attempt, time)) {
        taken?.delete(token);
      }
      step.checkpoint();
    }
    return standIns;
  }

  /** Returns the stand-in of the attempt that the outcome has overtaken, if any. */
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
    // The handler's own error says more than the loss, and may ask for no or a later retry.
    const isThrown = outcome.kind === "failed" || outcome.kind === "fatal";
    if (isUnstarted(outcome)) refundAttempt(queue, job, token, time);
    else if (isThrown && resumeAttempt(queue, job, attempt, time)) {
      endAttempt(queue, job, outcome, time, this.#random());
    }
    return undefined;
  }
}
