/**
 * The workers of one queue, as its primary sees them: it assigns jobs to them, and detects their
 * loss.
 *
 * A worker pulls jobs with a long poll (`SyncRequest`), which is also its heartbeat. Within one
 * step of the queue, `sync` applies the worker's report, `recover` takes the jobs of lost workers
 * back, `assign` starts jobs, and `respond` answers the polls once the step is appended.
 *
 * A worker is lost when its process has ended, or it has had no request here for its silence
 * timeout. Running attempts are stored with their worker, so a new primary adopts them by reading
 * its rows.
 */
import { type Host, type SessionCallContext, shortLived } from "../../../../core/mod.ts";
import type { Isolation } from "../../../shared/calls/suspects.ts";
import type { Job, WorkerRef } from "../state/jobs.ts";
import { type Outcome, unstarted } from "../state/outcome.ts";
import { endAttempt } from "../state/ending.ts";
import { nextSuspect, startJob } from "../state/starting.ts";
import type { Queue } from "../state/queue.ts";
import {
  type Assignment,
  heartbeatMs,
  longPollMs,
  messageBytes,
  type SyncRequest,
  type SyncResponse,
} from "../requests/wire.ts";
import type { LongPolls } from "../../shards/engines/long_polls.ts";
import { LostAttempts } from "./lost_attempts.ts";
import type { Step } from "./step.ts";
import { WorkerSettings } from "./worker_settings.ts";

/** Silence is counted in ticks, so that a pause of this process does not count. */
const tickMs = 250;
/** The most jobs that one step starts or skips. */
const maxStarts = 1000;

/** A worker's open long poll, with the answer that is being collected. */
interface Poll extends PromiseWithResolvers<SyncResponse> {
  readonly request: SyncRequest;
  readonly context: SessionCallContext;
  readonly sinceMs: number;
  /** The tokens of the attempts that the worker runs, but that are no longer its own. */
  readonly revoked: readonly string[];
  /** The jobs whose attempts are to be aborted. */
  readonly cancelled: Job[];
  readonly jobs: Assignment[];
  /** The size of the inputs in `jobs`. */
  bytes: number;
  /** The kind of slot that the next waiting suspect needs, which the worker may then offer. */
  nextSuspect: Isolation | undefined;
  /** Set once the answer is delayed. It ends the long poll at its time limit. */
  hold?: Disposable;
}

/** What the primary knows about one worker. */
interface Worker {
  readonly ref: WorkerRef;
  /** For how long it has had no open poll since its last request, in ms. */
  silentMs: number;
  /** Undefined for a worker that is known only from stored attempts. */
  latest?: SyncRequest;
  poll?: Poll | undefined;
  /** Set once the worker is lost: the reason. */
  loss?: string | undefined;
}

/** The workers of one queue. */
export class Workers {
  readonly #host: Host;
  readonly #longPolls: LongPolls;
  readonly #requestStep: () => void;
  /** By id, in round-robin order: the worker that has waited longest for a job is first. */
  readonly #workers = new Map<string, Worker>();
  /** The attempts that were taken from lost workers, whose late outcomes may still count. */
  readonly #lostAttempts = new LostAttempts(() => this.#host.random());
  readonly #settings: WorkerSettings;
  /** Random, so that the tokens of different primaries never collide. */
  readonly #tokenPrefix: string;
  #nextToken = 0;
  #ticks: Disposable | undefined;

  /** @param changed asks for a step. */
  constructor(host: Host, longPolls: LongPolls, name: string, changed: () => void) {
    this.#settings = new WorkerSettings(host, name);
    this.#host = host;
    this.#longPolls = longPolls;
    this.#requestStep = changed;
    this.#tokenPrefix = host.id().slice(0, 10);
  }

  /** The nodes of all workers that are not lost. */
  get nodes(): string[] {
    const nodes = this.#workers.values().filter((it) => !it.loss).map((it) => it.ref.node);
    return [...new Set(nodes)].sort();
  }

  /** The highest version among its workers, if it has any. */
  get highestVersion(): number | undefined {
    const versions = this.#latestRequests().map((it) => it.settings.version);
    return versions.length === 0 ? undefined : Math.max(...versions);
  }

  /** Watches the workers of a queue's stored attempts. */
  adopt({ running }: Queue): void {
    for (const workerJobs of running.byWorker.values()) {
      const [job] = workerJobs.values();
      this.#findOrAddWorker(job.attempt!.worker);
    }
  }

  /** Applies a worker's report. Its answer follows this or a later step. */
  sync(step: Step, request: SyncRequest, context: SessionCallContext): Promise<SyncResponse> {
    const { queue } = step;
    const node = context.caller.id;
    const worker = this.#findOrAddWorker({
      ...request.worker,
      id: `${node}/${request.worker.id}`,
      node,
    });
    worker.silentMs = 0;
    worker.loss = undefined;
    this.#applyReport(step, jobsOf(queue, worker.ref.id), request);
    // A newer request has arrived first, and its poll stays open.
    const isStale = request.number < (worker.latest?.number ?? 0);
    if (isStale) {
      return Promise.resolve({ jobs: [], cancelled: [], revoked: [], heldMs: 0 });
    }
    // The first request after a failover is answered at once, since the worker's lease may end
    // soon.
    if (worker.latest === undefined) request = { ...request, waits: false };
    worker.latest = request;
    this.#settings.offer(queue, request);
    // A late success of this worker's may have made other workers' attempts needless.
    const needless = this.#lostAttempts.settle(step, worker.ref, request);
    for (const job of needless) this.cancel(job);
    const workerJobs = jobsOf(queue, worker.ref.id);
    storeAttemptFlags(queue, workerJobs, request);
    // The new poll replaces the worker's previous one.
    this.#answerPoll(worker);
    const revoked = request.holding.filter((it) => !workerJobs.has(it));
    const cancelled = request.holding.flatMap((it) => workerJobs.get(it) ?? []).filter(mustAbort);
    const poll = {
      request,
      context,
      sinceMs: this.#host.now(),
      revoked,
      cancelled,
      jobs: [],
      bytes: 0,
      nextSuspect: request.suspects.expected,
    };
    worker.poll = { ...poll, ...Promise.withResolvers() };
    worker.poll.promise.catch(() => {}); // If this step fails, the caller gets that error instead.
    return worker.poll.promise;
  }

  /** Ends the attempts of lost workers. */
  recover(step: Step): void {
    for (const [id, { loss: reason }] of this.#workers) {
      if (reason === undefined) continue;
      const running = jobsOf(step.queue, id);
      this.#lostAttempts.add(id, running);
      for (const job of running.values()) {
        this.#endAttempt(step, job, { kind: "lost", reason });
      }
      this.#workers.delete(id);
    }
  }

  /**
   * Applies a rollback of the workers' settings if it is due. Returns when to check again, in ms.
   */
  reviewSettings({ queue }: Step): number {
    return this.#settings.review(queue, this.#latestRequests());
  }

  /**
   * Gives jobs to the workers that have room, one each in turn. Returns `unfinished` if it has
   * stopped at the limit of one step.
   */
  assign({ queue, time, checkpoint }: Step): "done" | "unfinished" {
    if (queue.meta.counts.waiting === 0 || this.#longPolls.isDraining) return "done";
    // Each worker's last try may find no job.
    const maxTries = maxStarts + this.#workers.size;
    let tries = 0;
    // A worker that gets a job moves to the end of the line, where this loop meets it again.
    const line = [...this.#workers.values()];
    for (const worker of line) {
      const { poll, ref } = worker;
      if (poll === undefined || !hasRoom(poll, jobsOf(queue, ref.id).size)) continue;
      const { number, reader, suspects, settings } = poll.request;
      tries++;
      if (tries > maxTries) return "unfinished";
      const token = this.#tokenPrefix + this.#nextToken.toString(36);
      this.#nextToken++;
      const attempt = shortLived({ token, worker: ref, request: number });
      const job = startJob(queue, attempt, { reader, version: settings.version, suspects }, time);
      if (job === undefined) continue; // Nothing is left for this worker.
      // "skipped": the first job must wait for its key or another worker, so this one tries the
      // next.
      if (job !== "skipped") addAssignment(poll, job, queue.jobs.inputOf(job));
      line.push(worker);
      this.#moveToEnd(worker);
      checkpoint();
    }
    return "done";
  }

  #moveToEnd(worker: Worker): void {
    if (this.#workers.size === 1) return;
    this.#workers.delete(worker.ref.id);
    this.#workers.set(worker.ref.id, worker);
  }

  /** Answers the long polls that have news, and keeps the others open. Call it after the append. */
  respond({ queue, time }: Step, isPaused: boolean): void {
    const nextSuspects = new Map<string, Isolation | undefined>();
    for (const [id, worker] of this.#workers) {
      const { poll } = worker;
      if (poll === undefined) continue;
      const { waits, holding, outcomes, concurrency, reader, suspects } = poll.request;
      const isBusy = queue.running.byWorker.has(id) || holding.length > 0;
      // Only an answer renews the worker's lease, confirms outcomes, or frees an offered slot.
      const needsAnswer = isBusy || outcomes.length > 0 || suspects.offered;
      const holdMs = needsAnswer ? heartbeatMs : longPollMs;
      poll.nextSuspect = isPaused
        ? undefined
        : nextSuspects.getOrInsertComputed(reader, () => nextSuspect(queue, reader, time));
      const hasNews = poll.jobs.length > 0 || poll.nextSuspect !== suspects.expected;
      if (hasNews || !waits) this.#answerPoll(worker);
      else poll.hold ??= this.#longPolls.hold(poll.context, holdMs, () => this.#answerPoll(worker));
      const hasDrained = concurrency === 0 && !isBusy && !waits;
      if (hasDrained) this.#workers.delete(id);
    }
  }

  /** Tells a worker of a cancellation now, instead of at its next heartbeat. */
  cancel(job: Job): void {
    if (!mustAbort(job)) return;
    const worker = this.#workers.get(job.attempt!.worker.id);
    if (worker === undefined) return;
    worker.poll?.cancelled.push(job);
    this.#answerPoll(worker);
  }

  /** Marks a node's workers as lost. @param before limits that to the generations below it. */
  lose(node: string, before = Infinity, reason = "the worker's process has ended"): void {
    for (const worker of this.#workers.values()) {
      const { ref } = worker;
      if (ref.node === node && ref.generation < before) {
        this.#markLost(worker, reason);
      }
    }
  }

  /** Fails all long polls, because the jobs in their answers may not be stored. */
  fail(error: unknown): void {
    for (const worker of this.#workers.values()) this.#takePoll(worker)?.reject(error);
  }

  /** Ends all timers. */
  close(reason: unknown): void {
    this.fail(reason);
    this.#workers.clear();
    this.#ticks?.[Symbol.dispose]();
  }

  /** Stores a worker's progress and outcomes, and takes back the jobs that never reached it. */
  #applyReport(step: Step, workerJobs: ReadonlyMap<string, Job>, request: SyncRequest): void {
    for (const [token, progress] of request.progress) {
      const job = workerJobs.get(token);
      if (job !== undefined) {
        job.progress = progress;
        step.queue.jobs.save(job);
      }
      step.checkpoint();
    }
    for (const [token, outcome] of request.outcomes) {
      const job = workerJobs.get(token);
      if (job !== undefined) this.#endAttempt(step, job, outcome);
    }
    const holding = new Set(request.holding);
    for (const [token, job] of workerJobs) {
      // The worker is done with the request whose answer had this job, yet does not list the job.
      const neverArrived = job.attempt!.request <= request.settled && !holding.has(token);
      if (neverArrived) this.#endAttempt(step, job, unstarted);
    }
  }

  #latestRequests(): SyncRequest[] {
    const requests: SyncRequest[] = [];
    for (const { latest } of this.#workers.values()) if (latest) requests.push(latest);
    return requests;
  }

  /** Finds or adds a worker. A new worker shows that its node's earlier processes have ended. */
  #findOrAddWorker(ref: WorkerRef): Worker {
    this.#watchSilence();
    if (!this.#workers.has(ref.id)) this.lose(ref.node, ref.generation);
    return this.#workers.getOrInsert(ref.id, { ref, silentMs: 0 });
  }

  #endAttempt({ queue, time, checkpoint }: Step, job: Job, outcome: Outcome): void {
    endAttempt(queue, job, outcome, time, this.#host.random());
    checkpoint();
  }

  #markLost(worker: Worker, reason: string): void {
    this.#answerPoll(worker);
    worker.loss = reason;
    this.#requestStep();
  }

  #answerPoll(worker: Worker): void {
    const poll = this.#takePoll(worker);
    if (poll === undefined) return;
    const { jobs, revoked, sinceMs, nextSuspect } = poll;
    const heldMs = this.#host.now() - sinceMs;
    poll.resolve({ jobs, revoked, heldMs, nextSuspect, ...abortsOf(poll.cancelled) });
  }

  #takePoll(worker: Worker): Poll | undefined {
    const { poll } = worker;
    poll?.hold?.[Symbol.dispose]();
    worker.poll = undefined;
    this.#watchSilence();
    return poll;
  }

  /**
   * Counts the silence of the workers without an open poll. The timer stops when there are none.
   */
  #watchSilence(): void {
    this.#ticks ??= this.#host.every(tickMs, () => {
      const silent = [...this.#workers.values()].filter((it) => !it.poll && !it.loss);
      for (const it of silent) {
        it.silentMs += tickMs;
        if (it.silentMs >= it.ref.silenceMs) {
          this.#markLost(it, `the worker was silent for ${it.silentMs} ms`);
        }
      }
      if (silent.length > 0) return;
      this.#ticks![Symbol.dispose]();
      this.#ticks = undefined;
    });
  }
}

/** True if a worker with this many running jobs can take another in the answer to its poll. */
function hasRoom({ request, bytes, revoked }: Poll, running: number): boolean {
  // A worker that has never had an answer might stop without reporting the job.
  if (!request.isKnown || bytes >= messageBytes) return false;
  // The handlers of revoked attempts still take the worker's capacity.
  return running + revoked.length < request.concurrency;
}

/**
 * True if a running job was cancelled, or the workflow that waits for it has asked for an abort.
 */
function mustAbort({ attempt, stop }: Job): boolean {
  return attempt !== undefined && Boolean(attempt.isCancelled || stop?.aborts);
}

/**
 * Returns the part of an answer that tells a worker to abort the attempts of these jobs. All are in
 * `cancelled`. Those that no user has cancelled are also in `aborted`, with the reason.
 */
function abortsOf(jobs: readonly Job[]): Pick<SyncResponse, "cancelled" | "aborted"> {
  const cancelled: string[] = [];
  const aborted: [string, string][] = [];
  for (const job of jobs.filter(mustAbort)) {
    const { token, isCancelled, isOvertaken } = job.attempt!;
    cancelled.push(token);
    if (isOvertaken) {
      aborted.push([token, "an earlier attempt has completed the job"]);
    } else if (!isCancelled) {
      aborted.push([token, "the job is no longer needed"]);
    }
  }
  return { cancelled, aborted: aborted.length > 0 ? aborted : undefined };
}

const noJobs: ReadonlyMap<string, Job> = new Map();

/** Returns a worker's running jobs, by token. */
function jobsOf({ running }: Queue, worker: string): ReadonlyMap<string, Job> {
  return running.byWorker.get(worker) ?? noJobs;
}

/** Adds a job that has just started to the answer for its worker. */
function addAssignment(poll: Poll, job: Job, input: Uint8Array): void {
  const { id, key, version, trace, attempts, requestId, fields } = job;
  const { token, isolation } = job.attempt!;
  const isSuspect = isolation === undefined ? undefined : true;
  const assignment: Assignment = {
    token,
    id,
    key,
    version,
    trace,
    attempts,
    input,
    fields,
    addedAt: job.watcher === undefined ? job.addedAt : 0,
    isSuspect,
  };
  poll.jobs.push(shortLived(requestId === undefined ? assignment : { ...assignment, requestId }));
  poll.bytes += input.length + (fields?.length ?? 0);
}

/**
 * Stores which suspects only wait for other work, and whether their worker is stopping. If the
 * worker is lost, such attempts are not blamed for it.
 */
function storeAttemptFlags(
  queue: Queue,
  workerJobs: ReadonlyMap<string, Job>,
  request: SyncRequest,
): void {
  // These flags are true or undefined, since undefined takes no space in the stored job.
  const isDraining = request.concurrency === 0 || undefined;
  if (!request.suspects.held && !isDraining) return;
  const waiting = new Set(request.suspects.waiting);
  for (const [token, job] of workerJobs) {
    const attempt = job.attempt!;
    const isWaiting = waiting.has(token) || undefined;
    if (attempt.isWaiting === isWaiting && attempt.isDraining === isDraining) continue;
    Object.assign(attempt, { isWaiting, isDraining });
    queue.jobs.save(job);
  }
}
