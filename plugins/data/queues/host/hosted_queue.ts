/**
 * Drives one queue's state machine (../state/queue.ts) on its primary.
 *
 * Every change is a step, for a request or a timer. A step adds the jobs of committed transactions,
 * applies its own change, does the timed work that is due, and assigns jobs to workers. It appends
 * all that to the shard's log as one entry, unless that would be large, and only then answers the
 * long polls. A `checkpoint` is a point in a step at which the changes so far are consistent, and
 * so may be appended early.
 */
import {
  type Host,
  LazyTimer,
  type QueueStatus,
  type SessionCallContext,
  textOf,
} from "../../../../core/mod.ts";
import type { JobBatch, QueueSettings } from "../../shared/jobs.ts";
import type { CallResult, EngineShard } from "../../shards/engines/engine.ts";
import { addJob } from "../state/adding.ts";
import { endAttempt } from "../state/ending.ts";
import { jobLayout } from "../state/jobs.ts";
import type { Outcome } from "../state/outcome.ts";
import { noSettings, Queue } from "../state/queue.ts";
import { Table } from "../../shards/engines/table.ts";
import type { LongPolls } from "../../shards/engines/long_polls.ts";
import { ChangeNotices } from "../../shards/term/change_notices.ts";
import { arrivalMs } from "../requests/wire.ts";
import { FailureLog } from "./failure_log.ts";
import { type JobCounts, totalsOf } from "./job_counts.ts";
import { OutcomePolls } from "./outcome_polls.ts";
import { RefusedSenders } from "./refused_senders.ts";
import { Waiters } from "./waiters.ts";
import type { Step } from "./step.ts";
import { Workers } from "./workers.ts";

/** A step appends its changes early when they reach this size. */
const checkpointBytes = 1024 * 1024;
/** The most rounds of timed work in one step. */
const maxTimedRounds = 1000;
/**
 * The shortest time between two timed steps, so that work that is due close together shares one.
 */
const minSleepMs = 5;
/** The longest time between two timed steps, because the wall clock may jump. */
const maxSleepMs = 60_000;
/** The pause after a failed step, in ms. */
const retryMs = 250;
/** The time for an outbox's first delivery to a queue that is up, in ms. */
const firstDeliveryMs = 250;
/** The form of the id that a session's handler or a transaction gives a job that has none. */
const randomIdPattern = /^[0-9a-f]{32}$/;

/** One queue on its primary. */
export class HostedQueue {
  readonly name: string;
  readonly workers: Workers;
  readonly waiters: Waiters;
  readonly outcomePolls: OutcomePolls;
  /**
   * Notices of changes, by job id. A read that follows one is answered once the change is
   * committed.
   */
  readonly notices: ChangeNotices;
  readonly refusedSenders: RefusedSenders;
  /** Why the last step failed, if it did. */
  problem: string | undefined;
  readonly #host: Host;
  readonly #shard: EngineShard;
  readonly #timer: LazyTimer;
  readonly #failures: FailureLog;
  readonly #counts: JobCounts;
  readonly #openedMs: number;
  /** The keys of the rows in which committed transactions have staged jobs, in commit order. */
  readonly #staged = new Set<string>();
  /**
   * Undefined after a failed step, which may have changed it without storing that. It is then
   * reloaded.
   */
  #queue: Queue | undefined;
  /** True from each load of the queue until `#endRestoredAttempts` has checked its attempts. */
  #mayHaveRestoredAttempts = false;

  constructor(
    { host, longPolls, counts }: { host: Host; longPolls: LongPolls; counts: JobCounts },
    shard: EngineShard,
    name: string,
  ) {
    this.name = name;
    this.#host = host;
    this.#shard = shard;
    this.#timer = new LazyTimer(host, () => this.#stepOnTimer());
    this.#failures = new FailureLog(host, name);
    this.#counts = counts;
    this.#openedMs = host.now();
    this.workers = new Workers(host, longPolls, name, () => this.stepIn(0));
    this.waiters = new Waiters(longPolls);
    this.outcomePolls = new OutcomePolls(longPolls);
    this.notices = new ChangeNotices(host);
    this.refusedSenders = new RefusedSenders(host);
  }

  /** The queue, loaded on first use. Change it only in a step. */
  get queue(): Queue {
    this.#shard.signal.throwIfAborted();
    if (this.#queue !== undefined) return this.#queue;
    const table = new Table(this.#shard, this.name, [jobLayout]);
    const queue = new Queue(table, noSettings, this.#shard.history, this.name);
    const prefix = `${this.name}/staged/`;
    for (const [key] of this.#shard.scan(prefix, prefix)) this.stage(key);
    queue.jobs.onChange = (id) => this.notices.notify(id);
    this.workers.adopt(queue);
    this.#mayHaveRestoredAttempts = true;
    this.#queue = queue;
    return queue;
  }

  /** True if it has rows. Any name can be opened, so an unused queue may be in memory. */
  get exists(): boolean {
    const { settings, paused, sequence } = this.queue.meta;
    return settings.version > 0 || paused || sequence > 0 || this.#staged.size > 0;
  }

  /** True once a session's outbox has delivered jobs. */
  get hasSenders(): boolean {
    return this.queue.jobs.table.scan("from/", "from/", 1).length > 0;
  }

  /** Schedules a step, unless an earlier one is scheduled. */
  stepIn(delayMs: number): void {
    if (!this.#shard.signal.aborted) this.#timer.by(this.#host.now() + delayMs);
  }

  /** Adds the jobs of a transaction's row soon, and before any later job. */
  stage(key: string): void {
    this.#staged.add(key.slice(this.name.length + 1));
    this.stepIn(0);
  }

  /** Adds the jobs of committed transactions now, so that a read sees them. */
  catchUp(): Queue {
    const { queue } = this;
    if (this.#staged.size > 0) this.step(() => {});
    return queue;
  }

  /**
   * Runs `change`, and starts the jobs that may start then. A _flush_ appends the changes so far:
   * at the end, and at any `checkpoint` at which they have become large.
   * @param context a call that must not run twice. Its change is atomic.
   */
  step<T>(change: (step: Step) => T, context?: SessionCallContext): T {
    /** The call's result, until a flush has appended it. */
    let pendingResult: (CallResult & { readonly result: T }) | undefined;
    /** Once it is appended, the call has succeeded even if the rest of the step fails. */
    let storedResult: { readonly result: T } | undefined;
    try {
      const { queue } = this;
      let countedTotals = totalsOf(queue);
      /** Appends the changes so far, and then tells metrics, long polls and the log about them. */
      const flush = (): void => {
        const answerWaiters = this.waiters.prepareAnswers(queue, queue.finished.splice(0));
        queue.flush(pendingResult);
        storedResult ??= pendingResult;
        pendingResult = undefined;
        const totals = totalsOf(queue);
        this.#counts.add(this.name, countedTotals, totals);
        countedTotals = totals;
        answerWaiters();
        this.outcomePolls.wake(queue.outcomes.changed);
        queue.outcomes.changed.clear();
        this.#failures.report(queue);
      };
      const checkpoint = (): void => {
        if (queue.jobs.table.bufferedBytes >= checkpointBytes) flush();
      };
      const step = { queue, time: Math.floor(this.#host.wallTime()), checkpoint };
      this.#addStaged(step);
      if (this.#mayHaveRestoredAttempts) this.#endRestoredAttempts(step);
      const result = change(step);
      if (context !== undefined) pendingResult = { context, result };
      checkpoint();
      this.workers.recover(step);
      if (!this.#shard.isPaused) this.#advance(step);
      flush();
      this.workers.respond(step, this.#shard.isPaused);
      this.problem = undefined;
      return result;
    } catch (error) {
      this.#queue = undefined;
      this.problem = `the queue "${this.name}" cannot store changes: ${textOf(error)}`;
      if (!this.#shard.signal.aborted) this.workers.fail(error);
      this.stepIn(retryMs);
      if (storedResult !== undefined) return storedResult.result;
      throw error;
    }
  }

  status(): QueueStatus {
    const { queue, name } = this;
    const { paused, counts, totals, unread, failedDeleted, heldUntil = 0 } = queue.meta;
    const time = Math.floor(this.#host.wallTime());
    return {
      name,
      paused: paused || this.#shard.isPaused,
      counts: { ...counts },
      totals: { ...totals },
      oldestWaitingMs: queue.oldestWaitingMs(time),
      unreadable: Object.values(unread).reduce((sum, it) => sum + it, 0),
      workers: this.workers.nodes,
      failedDeleted,
      heldUntil: heldUntil > time ? heldUntil : undefined,
    };
  }

  /**
   * Returns how long a job that is unknown now may take to arrive from a session's outbox, in ms.
   */
  arrivalMsOf(id: string): number {
    // The primary generates the ids with `@`, so such a job has arrived already.
    if (id.startsWith("@")) return 0;
    if (randomIdPattern.test(id) || this.hasSenders) return arrivalMs;
    // No outbox has ever delivered. One may still be backing off if the queue was down until now.
    const hasJustOpened = this.#host.now() - this.#openedMs < arrivalMs;
    return hasJustOpened ? arrivalMs : firstDeliveryMs;
  }

  /** Ends the long polls and all timers. */
  close(reason: unknown): void {
    this.#timer[Symbol.dispose]();
    this.workers.close(reason);
    this.waiters.close(reason);
    this.notices.close(reason);
    this.outcomePolls.wake();
  }

  #stepOnTimer(): void {
    try {
      this.step(() => {});
    } catch {
      // A step that fails has set `problem` and the timer.
    }
  }

  #addStaged({ queue, time }: Step): void {
    for (const key of this.#staged) {
      const batch = queue.jobs.table.get<JobBatch>(key);
      if (batch !== undefined) {
        offerSettings(queue, batch.settings);
        for (const job of batch.jobs) addJob(queue, job, time);
        queue.jobs.table.set(key, undefined);
        queue.flush();
      }
      this.#staged.delete(key);
    }
  }

  /**
   * Ends the attempts that started before a restore. The restore has undone their effects in the
   * cluster, so they must not complete their jobs. Their workers abort them after the next answer.
   */
  #endRestoredAttempts({ queue, time, checkpoint }: Step): void {
    const running = [...queue.running.byWorker.values().flatMap((it) => it.values())];
    const outcome: Outcome = queue.meta.settings.attempts === 1
      ? { kind: "lost", reason: "the queue was restored during its only attempt" }
      : { kind: "released", isUncertain: true };
    for (const job of running) {
      // A restore gives the shard a new `history`, and an attempt records the one it started in.
      const { history = queue.history } = job.attempt!;
      if (history === queue.history) continue;
      endAttempt(queue, job, outcome, time, this.#host.random());
      checkpoint();
    }
    this.#mayHaveRestoredAttempts = false;
  }

  /** Does the timed work that is due, assigns jobs, and schedules the next step. */
  #advance(step: Step): void {
    const { queue, time } = step;
    const reviewMs = this.workers.reviewSettings(step);
    for (let ticks = 0; ticks < maxTimedRounds; ticks++) {
      // `tick` does one round of timed work, and returns when the next is due.
      const dueAt = queue.tick(time);
      if (dueAt > time) break;
      step.checkpoint();
    }
    const assignment = this.workers.assign(step);
    const nextAt = assignment === "unfinished" ? time : Math.min(queue.tick(time), time + reviewMs);
    if (nextAt === Infinity) return;
    this.stepIn(Math.min(maxSleepMs, Math.max(minSleepMs, nextAt - time)));
  }
}

/** Applies the settings that came with added jobs, unless a worker has ever given its own. */
export function offerSettings(queue: Queue, settings: QueueSettings): void {
  if (queue.meta.hasWorkerSettings || settings.version === noSettings.version) return;
  queue.configure({ settings });
}
