/**
 * The state machine of one queue. It has no clock, timer or network, and only running jobs and the
 * heads of its indexes are in memory. jobs.ts describes its rows. adding.ts, starting.ts and
 * ending.ts build on it, and ../host/hosted_queue.ts drives it.
 *
 * Each method leaves the rows consistent, so the rows may be flushed between any two calls.
 *
 * A job is `delayed` or `waiting`, then `running`, and ends as `completed`, `failed` or
 * `cancelled`. `schedule` and `putBack` make it wait, `finish` ends it, and `retry` revives it.
 * `delete` is a user's deletion, and `remove` is the part of that which only drops the job's rows.
 * Every `time` is the wall-clock time of the present step.
 */
import { type QueueSettings, settingsOf } from "../../shared/jobs.ts";
import type { CallResult } from "../../shards/engines/engine.ts";
import { ordered, type Table } from "../../shards/engines/table.ts";
import {
  type Attempt,
  type FinishedState,
  finishedStates,
  isFinished,
  isSuspect,
  type Job,
  Jobs,
  latestMs,
  type Meta,
  newMeta,
  readMeta,
  unreadPrefix,
} from "./jobs.ts";
import { JobIds } from "./job_ids.ts";
import { Keys, readyIndexes } from "./keys.ts";
import { isUncertain } from "./outcome.ts";
import { stateOf } from "./place.ts";
import { afterRefund, limitedUntil } from "./rate.ts";
import { RunningJobs } from "./running_jobs.ts";
import { deleteOldestJob, expireNextRow, promoteDelayedJob } from "./timed_work.ts";
import { Outcomes } from "./watchers.ts";

/** The settings of a queue that nobody has used. */
export const noSettings: QueueSettings = settingsOf({ queue: { version: 0 } });

/** One queue, on its shard's primary. */
export class Queue {
  readonly jobs: Jobs;
  readonly meta: Meta;
  readonly ids: JobIds;
  readonly keys: Keys;
  readonly running: RunningJobs;
  readonly outcomes: Outcomes;
  /** An id of the shard that changes when it is restored or loses data. */
  readonly history: string;
  /** The ids of the jobs that have finished or were deleted. The caller empties it. */
  readonly finished: string[] = [];
  /** The jobs that have failed for good. The caller empties it. */
  readonly failed: Job[] = [];
  /** The ids of the failed jobs that the retention has deleted. The caller empties it. */
  readonly expired: string[] = [];
  /**
   * Counts the failed attempts since this object was created, without those that lost their worker.
   */
  failedAttempts = 0;

  /** @param settings those of a new queue. */
  constructor(table: Table, settings: QueueSettings, history = "", name = "") {
    this.meta = readMeta(table) ?? newMeta(settings);
    this.jobs = new Jobs(table, this.meta);
    this.ids = new JobIds(this.meta, `${name} ${history}`);
    this.running = new RunningJobs(this.jobs);
    this.outcomes = new Outcomes(this.jobs);
    this.history = history;
    this.keys = new Keys(this.jobs);
  }

  /** Appends the changes so far, if there are any. */
  flush(call?: CallResult): void {
    const { table } = this.jobs;
    if (table.bufferedBytes === 0 && call === undefined) return;
    const { settings, paused, sequence } = this.meta;
    // A queue that is as good as new keeps no row `meta`, so a destroyed one leaves nothing behind.
    const isUnused = settings.version === 0 && !paused && sequence === 0;
    if (table.bufferedBytes > 0) {
      if (isUnused) table.set("meta", undefined);
      else this.jobs.saveMeta();
    }
    table.flush(call);
  }

  /** Changes fields of the row `meta`. */
  configure(change: Partial<Meta>): void {
    Object.assign(this.meta, change);
    this.jobs.saveMeta();
  }

  /** Makes a queue without jobs like one that nobody has used. */
  reset(): void {
    for (const field of Object.keys(this.meta)) delete this.meta[field as keyof Meta];
    this.configure(newMeta(noSettings));
  }

  /** How many more jobs fit before the queue is full. */
  get room(): number {
    const { settings, counts } = this.meta;
    return settings.maxWaiting - counts.waiting - counts.delayed;
  }

  /** Returns a job. For a running job, that is the copy in memory, to which changes must go. */
  get(id: string): Job | undefined {
    const job = this.jobs.get(id);
    return job?.attempt === undefined ? job : this.running.get(job.attempt);
  }

  /** True if a job has failed because it kills its worker. */
  isSetAside(id: string): boolean {
    if (!this.meta.setAside?.includes(id)) return false;
    // The list in an older row may be out of date.
    const job = this.jobs.get(id);
    return job !== undefined && stateOf(job) === "failed" && isSuspect(job);
  }

  /** Ends a job that is not running. */
  finish(job: Job, state: FinishedState, time: number): void {
    job.unreadable = undefined;
    // A failed job keeps its lost attempts, since a late success may still complete it.
    if (state === "failed") this.failed.push(job);
    else job.lostAttempts = undefined;
    job.stop = undefined;
    this.outcomes.report(job, state, time, time);
    this.jobs.move(job, `${state}/${this.jobs.next()}`, time);
    this.keys.release(job, time);
    if (state !== "cancelled") this.meta.totals[state]++;
    this.finished.push(job.id);
  }

  /** Returns a job to the position at which it waited before an attempt, if that is known. */
  putBack(job: Job, { turn, since = job.at }: Pick<Attempt, "turn" | "since">, time: number): void {
    const needsKey = job.key !== undefined && !job.holdsKey;
    if (turn === undefined || needsKey) this.keys.enqueue(job, time);
    else this.keys.putBack(job, turn, since);
  }

  /**
   * Cancels a job, or marks its running attempt as cancelled. Returns false if it has finished,
   * unless it is set aside.
   */
  cancel(job: Job, time: number): boolean {
    if (isFinished(job) && !this.isSetAside(job.id)) return false;
    const { attempt } = job;
    if (attempt === undefined) {
      this.finish(job, "cancelled", time);
      return true;
    }
    if (attempt.isReplaced) this.jobs.table.set(`next/${job.id}`, undefined);
    // The cancellation also covers a replacement, and any late success of a lost attempt.
    attempt.isReplaced = undefined;
    attempt.isOvertaken = undefined;
    attempt.isCancelled = true;
    job.lostAttempts = undefined;
    this.jobs.save(job);
    return true;
  }

  /** Deletes a job and frees its id. Returns false if it is running. */
  delete(job: Job, time: number): boolean {
    if (job.attempt !== undefined) return false;
    this.remove(job, time);
    // The ids that a host generates have no such row.
    if (!job.id.startsWith("@")) this.jobs.table.set(`id/${job.id}`, undefined);
    this.finished.push(job.id);
    return true;
  }

  /** Makes a failed, cancelled or delayed job wait for a worker now. Returns false if it cannot. */
  retry(job: Job, time: number): boolean {
    // A workflow that has acted on the failure must be retried itself.
    if (job.isInputLost || job.reportedTo !== undefined) return false;
    const state = stateOf(job);
    if (state === "failed" || state === "cancelled") {
      job.attempts = 0;
      job.latestLost = undefined;
      job.lostAttempts = job.lostAttempts?.map((it) => ({ ...it, isBeforeRetry: true }));
    } else {
      // A job that waits for its delay, or for a worker that can read it, gets its turn now.
      const isHeldBack = state === "delayed" || job.place.startsWith(unreadPrefix);
      if (!isHeldBack) return false;
    }
    this.keys.resume(job);
    job.unreadable = undefined;
    job.wasInterrupted = undefined;
    this.schedule(job, time, time);
    return true;
  }

  /** Does one step of each kind of timed work. Returns when more is due, which may be now. */
  tick(time: number): number {
    const { jobs } = this;
    // Waiting jobs need a step when the rate limit or a hold ends. 0 means that none applies.
    const limitEnd = this.meta.counts.waiting > 0 ? this.limitedUntil(time) : 0;
    let next = limitEnd === 0 ? Infinity : limitEnd;
    next = Math.min(next, promoteDelayedJob(jobs, this.keys, time));
    for (const state of finishedStates) {
      next = Math.min(next, deleteOldestJob(jobs, state, time, this.#noteDeletion));
    }
    return Math.min(next, expireNextRow(jobs, this.keys, time));
  }

  /** Counts the failed jobs that the retention deletes. */
  readonly #noteDeletion = (id: string, state: FinishedState): void => {
    if (state !== "failed") return;
    this.meta.failedDeleted = (this.meta.failedDeleted ?? 0) + 1;
    this.expired.push(id);
  };

  /** Returns how long the oldest waiting job has waited. */
  oldestWaitingMs(time: number): number {
    const indexes = [...readyIndexes, ...Object.keys(this.meta.unread), "keyed/"];
    let oldest = time;
    for (const index of indexes) {
      const first = this.jobs.firstEntry(index);
      if (first !== undefined) oldest = Math.min(oldest, first.at);
    }
    return time - oldest;
  }

  /** Returns when the rate and a handler's hold let the next job start, or 0 for now. */
  limitedUntil(time: number): number {
    const { window, settings, heldUntil = 0 } = this.meta;
    return Math.max(limitedUntil(window, settings, time), heldUntil > time ? heldUntil : 0);
  }

  /** Makes a job wait, at once or from a time on. */
  schedule(job: Job, dueAt: number, time: number): void {
    if (dueAt <= time) return this.keys.enqueue(job, time);
    const at = Math.ceil(Math.min(dueAt, latestMs));
    this.jobs.move(job, `delayed/${ordered(at)}${this.jobs.next()}`, at);
  }

  /** Deletes a job that has no attempt, and passes its key on. */
  remove(job: Job, time: number): void {
    this.outcomes.report(job, "cancelled", time, time);
    this.jobs.remove(job);
    this.keys.release(job, time);
  }

  /**
   * Cancels a job that its workflow has stopped, unless an attempt is running. If the workflow
   * needs certainty and an earlier attempt's effect is unknown, the job runs again instead.
   */
  finishIfStopped(job: Job, time: number): void {
    if (job.stop === undefined || job.attempt !== undefined) return;
    const mustRunAgain = job.stop.needsCertainty && isUncertain(job);
    if (!mustRunAgain) return this.finish(job, "cancelled", time);
    job.stop = { ...job.stop, aborts: false };
    this.jobs.save(job);
  }

  /** Takes back the start of a job whose handler has not run, so that it counts against no rate. */
  refundRates(job: Job, startedAt: number): void {
    this.meta.window = afterRefund(this.meta.window, startedAt);
    this.keys.refund(job, startedAt);
  }
}
