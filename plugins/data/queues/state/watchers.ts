/**
 * Keeps the outcomes of the jobs that workflows wait for, until they are acknowledged.
 *
 * A job may be deleted before its workflow has seen the outcome. So the outcome is copied to an
 * outbox in the same change that ends the job. Each _owner_, a shard of a workflow, has one outbox,
 * which it reads and acknowledges. See plugins/data/shared/watched_jobs.ts.
 */
import { ordered } from "../../shards/engines/table.ts";
import type { JobOutcome, OutcomeOwner, OutcomePage, Watcher } from "../../shared/watched_jobs.ts";
import type { Job, Jobs } from "./jobs.ts";
import { failureReasonOf, isUncertain } from "./outcome.ts";

/** The most outcomes in one answer, and the size at which it takes no more. */
export const outcomePage = { count: 500, bytes: 256 * 1024 } as const;

/** Returns the index that holds an owner's outcomes. */
export function outboxOf({ type, shard }: OutcomeOwner): string {
  return `outcome/${type}/${shard}/`;
}

/** The outcomes that their owners have not acknowledged. */
export class Outcomes {
  /** The outboxes that have got an outcome. The caller empties it. */
  readonly changed = new Set<string>();
  readonly #jobs: Jobs;

  constructor(jobs: Jobs) {
    this.#jobs = jobs;
  }

  /** Reports a job's end, if it is watched. The caller must save or delete the job next. */
  report(job: Job, state: JobOutcome["state"], at: number, time: number): void {
    const { id, watcher, result } = job;
    if (watcher === undefined) return;
    job.watcher = undefined;
    if (state !== "completed") job.reportedTo = watcher.type;
    // The watcher acts on a failure, so no late success may change it.
    job.lostAttempts = undefined;
    if (state === "completed") return this.add(watcher, { id, state, result, at }, time);
    const isExhausted = state === "failed" && job.failures?.at(-1)?.kind !== "fatal";
    const reason = failureReasonOf(job);
    this.add(watcher, { id, state, reason, isUncertain: isUncertain(job), isExhausted, at }, time);
  }

  add(watcher: Watcher, outcome: Omit<JobOutcome, "tag">, time: number): void {
    const jobs = this.#jobs;
    const outbox = outboxOf(watcher);
    // The key includes the time, because a restore or the queue's deletion resets the sequence.
    const row = outbox + ordered(time) + jobs.next();
    jobs.table.insert(row, { ...outcome, tag: watcher.tag }, outcome.result?.length);
    this.changed.add(outbox);
  }

  acknowledge(owner: OutcomeOwner, positions: readonly string[]): void {
    for (const position of positions) this.#jobs.table.remove(outboxOf(owner) + position);
  }

  /** Returns an owner's oldest outcomes. Call it after a flush. */
  read(owner: OutcomeOwner): Omit<OutcomePage, "history"> {
    const outbox = outboxOf(owner);
    const outcomes: [string, JobOutcome][] = [];
    let bytes = 0;
    for (const [key, outcome] of this.#jobs.table.stored<JobOutcome>(outbox)) {
      if (outcomes.length === outcomePage.count || bytes >= outcomePage.bytes) {
        return { outcomes, hasMore: true };
      }
      outcomes.push([key.slice(outbox.length), outcome]);
      bytes += outcome.tag.length + (outcome.result?.length ?? 0) + (outcome.reason?.length ?? 0);
    }
    return { outcomes, hasMore: false };
  }
}
