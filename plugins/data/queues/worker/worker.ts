/**
 * Runs the jobs of one queue on this node.
 *
 * The worker keeps one long poll (`SyncRequest`) open at the queue's primary, which answers as soon
 * as it has jobs. When the worker has _news_, such as an outcome, it sends a second request, which
 * the primary answers at once together with the first. But the report that leaves the worker idle
 * is its next long poll, so the answer that confirms it can also bring the next job.
 *
 * Every request lists all of the worker's attempts. So a job that the worker does not want is
 * handed back by leaving it out, and a lost message needs no recovery. Each answer renews one lease
 * for all attempts (lease.ts). An attempt that outlives the lease is _overdue_: the primary may
 * have given its job to another worker.
 *
 * An answer can end an attempt in three ways:
 * - `cancelled`: the job is no longer wanted. The attempt is stopped and handed back.
 * - `cancelled`, with a reason in `aborted`: likewise, but it counts as running until its handler
 *   ends.
 * - `revoked`: the primary has already declared the attempt lost. It is stopped, and is overdue.
 */
import { Buffer } from "node:buffer";
import { hash } from "node:crypto";
import { ChurnMap } from "@mycnet/protocols/churn-map";
import {
  approximateSchema,
  backOff,
  Condition,
  MycnetError,
  type NodeReport,
  parseDuration,
  type QueueDefinition,
  raceTimeout,
  RateLimitedLogger,
  type RunningWork,
  textOf,
  withoutCallContext,
  type WorkOptions,
} from "../../../../core/mod.ts";
import { ChurnSet } from "../../../shared/collections/churn_set.ts";
import { reportAborted } from "../../../shared/node/running_work.ts";
import { settingsOf } from "../../shared/jobs.ts";
import type { Suspects } from "../../../shared/calls/suspects.ts";
import type { Connection } from "../requests/connection.ts";
import { abortGraceMs, JobRun, type RunOwner } from "./job_run.ts";
import type { JobStarts } from "./job_starts.ts";
import { Lease, leaseMarginMs } from "./lease.ts";
import type { Outcome } from "../state/outcome.ts";
import {
  type Assignment,
  longPollMs,
  messageBytes,
  type SyncRequest,
  type SyncResponse,
} from "../requests/wire.ts";
import { WorkerSuspects } from "./worker_suspects.ts";

/** How long the primary may hear nothing from a worker before it counts as lost, in ms. */
const defaultSilenceMs = 4500;
/** The most job ids in the warning about a blocked event loop. */
const maxNamedJobs = 10;
/** The timeout of a request, in ms. The long poll of an idle worker gets `longPollMs` more. */
const requestTimeoutMs = 10_000;
/** How long a stopping worker tries to report its last outcomes, in ms. It outlasts a failover. */
const reportMs = 3000;
/** How often a worker that takes no jobs checks whether it may again, in ms. */
const recoveryCheckMs = 250;
/** With less of the lease left, the jobs of an answer may be about to go to other workers. */
const minLeaseToStartMs = 2 * leaseMarginMs;
const retries = { initial: 50, cap: 1000, least: 0.5 };
/** Hands a job back without using up an attempt. */
const released: Outcome = { kind: "released" };
const blocked: Outcome = {
  kind: "lost",
  reason: "the event loop was blocked beyond silenceTimeout",
};

/** The parts of a node that its workers share. */
export interface WorkerDependencies {
  readonly connection: Connection;
  readonly suspects: Suspects;
  readonly starts: JobStarts;
  /** The generation of this node's process. */
  readonly generation: number;
  /** True while the node is short of memory or quiesces, or a plugin of the handler restarts. */
  readonly mustWait: () => boolean;
}

/** The part of a request that lists the worker's attempts. */
type AttemptReport = Pick<SyncRequest, "holding" | "outcomes" | "progress" | "overdue">;

/** One `node.work`. */
export class Worker {
  /** Why its latest request failed, if it did. */
  problem: string | undefined;
  /** True once the queue has answered. */
  isKnown = false;
  readonly #connection: Connection;
  readonly #owner: RunOwner;
  readonly #requestIdentity: Pick<SyncRequest, "worker" | "reader" | "settings">;
  /** The attempts whose outcomes the queue has not confirmed, by token. */
  readonly #runs = new ChurnMap<string, JobRun>();
  readonly #inFlight = new ChurnSet<SyncRequest>();
  readonly #changed = new Condition();
  readonly #stopped = new AbortController();
  readonly #suspects: WorkerSuspects;
  readonly #starts: JobStarts;
  readonly #lease: Lease;
  readonly #mustWait: () => boolean;
  readonly #outcomes = { calls: 0, failures: 0, isFailing: false };
  /** True while the worker takes no jobs because of `mustWait`. */
  #isPaused = false;
  /** The number of the latest request that was answered. */
  #lastAnswered = 0;
  /** The most jobs at a time. It is 0 once the worker drains. */
  #concurrency: number;
  /** The number of the latest request that was sent. */
  #lastRequest = 0;
  #failuresInARow = 0;
  /** True if the queue must hear from the worker now, even without an outcome. */
  #hasNews = true;
  /** True if an attempt has ended since the latest request. */
  #hasNewOutcome = false;
  #isSendDue = false;
  #hasLoggedAborted = false;
  #draining: Promise<void> | undefined;

  /** Its arguments must have passed `checkWork`. */
  constructor(
    { connection, suspects, starts, generation, mustWait }: WorkerDependencies,
    definition: QueueDefinition,
    handler: RunOwner["handler"],
    options: WorkOptions,
  ) {
    this.#connection = connection;
    const { host, tracing } = connection;
    const reader = readerOf(definition);
    const silenceMs = parseDuration(options.silenceTimeout ?? defaultSilenceMs);
    const worker = { id: host.id().slice(0, 12), generation, silenceMs };
    const log = new RateLimitedLogger(host);
    const ended = (run: JobRun): void => {
      // The report of a late success may follow an earlier one, after which the run was dropped.
      if (run.isOverdue) this.#runs.set(run.job.token, run);
      this.#count(run);
      this.#hasNewOutcome = true;
      this.#sendSoon();
    };
    this.#owner = { host, tracing, log, definition, handler, reader, ended };
    this.#requestIdentity = { worker, reader, settings: settingsOf(definition) };
    this.#concurrency = options.concurrency ?? 1;
    this.#suspects = new WorkerSuspects(suspects, () => this.#sendSoon());
    this.#starts = starts;
    this.#mustWait = mustWait;
    this.#lease = new Lease(host, {
      isNeeded: () => this.#runs.size > 0,
      stalled: (lateMs) => this.#reportStall(lateMs),
      // A handler that has not read its signal may still complete its job.
      expired: () => this.#runs.values().forEach((it) => it.abort(leaseLost(), this.#lostOutcome)),
    });
    starts.workers.add(this);
    this.#sendSoon();
  }

  /** True while it has a job of a queue. */
  runsJobOf(queue: string): boolean {
    return this.queue === queue && this.#runningJobs > 0;
  }

  /** The name of its queue. */
  get queue(): string {
    return this.#owner.definition.name;
  }

  /** See `Holder.outcomes`. */
  get outcomes(): NonNullable<NodeReport["methods"]>[number] {
    return { name: `${this.queue}/jobs`, active: this.#runningJobs, ...this.#outcomes };
  }

  /** Counts only first attempts, so that the retries of one bad job stop no deploy. */
  #count({ job, outcome }: JobRun): void {
    const { kind } = outcome!;
    const isPutOff = "later" in outcome! && outcome.later !== undefined;
    if (
      job.attempts > 1 || isPutOff || !["completed", "failed", "fatal", "timeout"].includes(kind)
    ) return;
    const counts = this.#outcomes;
    counts.isFailing = kind === "failed" || kind === "timeout";
    counts.calls++;
    if (counts.isFailing) counts.failures++;
  }

  get runningWork(): RunningWork {
    return { kind: "job", name: this.queue, count: this.#runningJobs };
  }

  /** Counts the jobs whose outcomes the queue may not know yet, unless it is idle in a long poll. */
  get #runningJobs(): number {
    const isRunning = this.#runs.values().some((it) => it.outcome === undefined);
    const isIdle = !isRunning && this.#currentPoll?.waits === true;
    return isIdle ? 0 : this.#runs.size;
  }

  /** Tells the queue at once that `mustWait` has changed, so that it offers jobs to others. */
  reconsider(): void {
    this.#hasNews = true;
    this.#sendSoon();
  }

  /** Reports to the queue now, if it has jobs. Resolves at the answer, or when a request fails. */
  async contact(): Promise<void> {
    if (this.#runs.size === 0) return;
    const next = this.#lastRequest + 1;
    this.#hasNews = true;
    this.#sendSoon();
    const isDone = () => this.#lastAnswered >= next || this.problem !== undefined;
    await this.#changed.until(isDone, this.#stopped.signal).catch(() => {});
  }

  /** Takes no more jobs, lets the running ones finish for `limitMs`, and hands the rest back. */
  drain(limitMs: number): Promise<void> {
    // Every call starts a drain, because a later one may have a shorter limit.
    const draining = this.#drain(limitMs);
    this.#draining ??= draining;
    return this.#draining;
  }

  async #drain(limitMs: number): Promise<void> {
    if (this.#stopped.signal.aborted) return;
    const reason = new MycnetError("closed", "the worker is stopping");
    const haveEnded = () => this.#runs.values().every((it) => it.outcome !== undefined);
    const areReported = () => this.#runs.size + this.#inFlight.size === 0 && !this.#hasNews;

    this.#stopTakingJobs(reason);
    await this.#waitUntil(haveEnded, limitMs);

    this.#logAborted();
    for (const run of this.#runs.values()) run.stop(reason, released);
    await this.#waitUntil(haveEnded, abortGraceMs);

    if (this.isKnown) await this.#waitUntil(areReported, reportMs);
    this.#close(reason);
  }

  /** Also hands back the jobs whose handlers have not started. */
  #stopTakingJobs(reason: MycnetError): void {
    this.#concurrency = 0;
    this.#hasNews = true;
    for (const run of this.#runs.values()) if (!run.hasStarted) run.abort(reason, released);
    this.#sendSoon();
  }

  /** Also resolves after `limitMs`, or when another drain has closed the worker. */
  #waitUntil(isDone: () => boolean, limitMs: number): Promise<unknown> {
    const done = this.#changed.until(isDone, this.#stopped.signal).catch(() => {});
    return raceTimeout(this.#owner.host, limitMs, done, () => {});
  }

  #close(reason: MycnetError): void {
    if (this.#runs.size > 0 && !this.#stopped.signal.aborted) {
      const message = "A stopping worker cannot report its jobs, so they count as lost";
      this.#owner.host.log.warn(message, { queue: this.queue, jobs: this.#runs.size });
    }
    this.#stopped.abort();
    this.#lease[Symbol.dispose]();
    this.#starts.workers.delete(this);
    this.#suspects[Symbol.dispose]();
    const noGraceMs = 0;
    for (const run of this.#runs.values()) run.stop(reason, released, noGraceMs);
  }

  /** Logs the jobs that a drain aborts. It does so once, although several drains may overlap. */
  #logAborted(): void {
    if (this.#hasLoggedAborted) return;
    this.#hasLoggedAborted = true;
    const running = [...this.#runs.values()].filter((it) => it.outcome === undefined);
    reportAborted(this.#owner.host, [{ ...this.runningWork, count: running.length }]);
  }

  /** Sends a request after a turn of the event loop, so that jobs that end together share it. */
  #sendSoon(): void {
    if (this.#isSendDue || this.#stopped.signal.aborted) return;
    this.#isSendDue = true;
    const { host, tracing } = this.#owner;
    host.barrier().then(() => {
      this.#isSendDue = false;
      const request = this.#stopped.signal.aborted ? undefined : this.#nextRequest();
      if (request) {
        tracing.run(undefined, undefined, () => withoutCallContext(() => this.#send(request)));
      }
      this.#changed.changed();
    });
  }

  /** Returns the request to send now, or undefined if none is needed. */
  #nextRequest(): SyncRequest | undefined {
    // A request that is no long poll is answered at once, and its answer triggers the next.
    if (this.#inFlight.values().some((it) => !it.waits)) return undefined;
    const { holding, outcomes, progress, overdue } = this.#listAttempts();
    // A paused worker claims to be full, so that it keeps its jobs and gets no others.
    const concurrency = this.#checkTakesJobs()
      ? this.#concurrency
      : Math.min(this.#concurrency, holding.length);
    this.#suspects.prepare(holding.length < concurrency);
    // The confirmation of an outcome can wait, unless a drain or a suspect's slot depends on it.
    const isIdle = holding.length === 0 && concurrency > 0 && !this.#suspects.hasAttempts;
    const hasNews = (outcomes.length > 0 && !isIdle) || this.#hasNews || this.#suspects.hasNews;
    const hasDrained = concurrency === 0 && holding.length === 0;
    if (!hasNews && (hasDrained || this.#currentPoll !== undefined)) return undefined;
    this.#hasNews = false;
    this.#hasNewOutcome = false;
    this.#lastRequest++;
    const number = this.#lastRequest;
    // If this is request 7 and 5 is still in flight, the answers up to 4 have arrived or never
    // will.
    const [oldestInFlight] = this.#inFlight.values();
    const settled = (oldestInFlight?.number ?? number) - 1;
    return {
      ...this.#requestIdentity,
      concurrency,
      isKnown: this.isKnown,
      number,
      settled,
      holding,
      outcomes,
      progress,
      overdue,
      waits: !hasNews,
      suspects: this.#suspects.report(number, holding),
    };
  }

  /** The open request, if it says all that a new one would. */
  get #currentPoll(): SyncRequest | undefined {
    if (this.#hasNewOutcome || this.#suspects.hasNewOffer) return undefined;
    return this.#inFlight.values().find((it) => it.number === this.#lastRequest);
  }

  /** An attempt whose outcome does not fit into this request is listed as still running. */
  #listAttempts(): AttemptReport {
    const holding: string[] = [];
    const outcomes: [string, Outcome][] = [];
    const progress: [string, Uint8Array][] = [];
    const overdue: [string, string][] = [];
    const hasLease = this.#lease.isValid;
    let bytes = 0;
    for (const run of this.#runs.values()) {
      const { outcome, job: { token } } = run;
      if (!hasLease) run.isOverdue = true;
      if (run.isOverdue) overdue.push([token, run.job.id]);
      if (run.progress !== undefined) progress.push([token, run.progress]);
      if (outcome === undefined || bytes >= messageBytes) {
        holding.push(token);
      } else {
        outcomes.push([token, outcome]);
        bytes += sizeOf(outcome);
      }
    }
    return { holding, outcomes, progress, overdue: overdue.length > 0 ? overdue : undefined };
  }

  /** Returns false while `mustWait` holds, and starts checking for the end of that. */
  #checkTakesJobs(): boolean {
    if (!this.#isPaused && this.#mustWait()) void this.#waitToResume();
    return !this.#isPaused;
  }

  async #waitToResume(): Promise<void> {
    const { signal } = this.#stopped;
    this.#isPaused = true;
    do {
      await this.#owner.host.sleep(recoveryCheckMs, signal).catch(() => {});
    } while (!signal.aborted && this.#mustWait());
    this.#isPaused = false;
    this.#hasNews = true;
    this.#sendSoon();
  }

  async #send(request: SyncRequest): Promise<void> {
    const { host, log, definition: { name } } = this.#owner;
    const { signal } = this.#stopped;
    const hasAttempts = request.holding.length + request.outcomes.length > 0;
    const timeout = requestTimeoutMs + (request.waits && !hasAttempts ? longPollMs : 0);
    const sentMs = host.now();
    this.#inFlight.add(request);
    if (request.outcomes.length > 0) host.mark?.("job.reportingOutcome");
    try {
      const response = await this.#connection.request(name, "sync", request, {
        signal,
        timeout,
        priority: "high",
      });
      this.problem = undefined;
      this.#failuresInARow = 0;
      this.isKnown = true;
      this.#lastAnswered = Math.max(this.#lastAnswered, request.number);
      if (!signal.aborted) this.#receive(request, response, sentMs);
    } catch (error) {
      if (signal.aborted) return;
      this.problem = `the worker of "${name}" gets no jobs: ${textOf(error)}`;
      log.say(
        "warn",
        "A worker cannot reach its queue",
        { queue: name, reason: textOf(error) },
        name,
      );
      const earlierFailures = this.#failuresInARow;
      this.#failuresInARow++;
      await backOff(host, retries, earlierFailures, signal);
      this.#hasNews = true;
    }
    this.#inFlight.delete(request);
    this.#suspects.ended(request);
    this.#sendSoon();
  }

  /**
   * Applies an answer: drops what the queue has confirmed, aborts attempts, and starts new jobs.
   */
  #receive(request: SyncRequest, response: SyncResponse, sentMs: number): void {
    const { jobs, cancelled, revoked, aborted, heldMs, nextSuspect } = response;
    this.#dropConfirmedOutcomes(request);
    this.#suspects.confirmed(request);
    if (request.number === this.#lastRequest) this.#suspects.next = nextSuspect;
    this.#dropConfirmedProgress(request);
    this.#abortRuns(cancelled, revoked, new Map(aborted));
    // The primary counts silence from its answer, which it gave no earlier than this.
    const answeredMs = sentMs + heldMs;
    const leaseEndMs = answeredMs + request.worker.silenceMs - leaseMarginMs;
    const accepted = this.#acceptJobs(jobs, request, leaseEndMs);
    this.#lease.renew(leaseEndMs);
    this.#starts.add(accepted);
  }

  /** A run stays if it has a newer outcome than the one that was sent, such as a late success. */
  #dropConfirmedOutcomes({ outcomes }: SyncRequest): void {
    for (const [token, sent] of outcomes) {
      if (this.#runs.get(token)?.outcome === sent) this.#runs.delete(token);
    }
  }

  /** Progress that was set since the request must still be sent. */
  #dropConfirmedProgress({ progress }: SyncRequest): void {
    for (const [token, sent] of progress) {
      const run = this.#runs.get(token);
      if (run?.progress === sent) run.progress = undefined;
    }
  }

  /** Returns the runs of the jobs that the worker takes. The next request hands the others back. */
  #acceptJobs(jobs: readonly Assignment[], request: SyncRequest, leaseEndMs: number): JobRun[] {
    const { host, log, definition: { name } } = this.#owner;
    const isLate = leaseEndMs - host.now() < minLeaseToStartMs;
    if (isLate && jobs.length > 0) {
      const remedy = "If this repeats, raise silenceTimeout in node.work.";
      const fields = { queue: name, remedy };
      log.say("warn", "Jobs arrived too late to start, and are handed back", fields, name);
    }
    const isWanted = !isLate && this.#concurrency > 0 && this.#checkTakesJobs();
    const accepted = isWanted ? jobs.flatMap((it) => this.#createRun(it, request) ?? []) : [];
    for (const run of accepted) this.#runs.set(run.job.token, run);
    if (isLate || accepted.length < jobs.length) this.#hasNews = true;
    return accepted;
  }

  #abortRuns(
    cancelled: readonly string[],
    revoked: readonly string[],
    aborted: ReadonlyMap<string, string>,
  ): void {
    // A cancelled attempt that has a reason in `aborted` counts as running until its handler ends.
    for (const token of cancelled) {
      const run = this.#runs.get(token);
      const reason = new MycnetError("cancelled", aborted.get(token) ?? "the job was cancelled");
      if (aborted.has(token)) run?.withdraw(reason, released);
      else run?.stop(reason, released);
    }
    // The primary has declared the revoked attempts lost.
    for (const token of revoked) {
      const run = this.#runs.get(token);
      if (run === undefined) continue;
      run.isOverdue = true;
      run.stop(leaseLost(), this.#lostOutcome);
    }
  }

  /**
   * The outcome of an attempt whose lease is lost. An outage uses up no attempt. A blocked event
   * loop does, or else the job that blocks it would be repeated for ever.
   */
  get #lostOutcome(): Outcome {
    return this.#lease.hasStalled ? blocked : released;
  }

  /**
   * Creates the run of a job. Returns undefined for a suspect whose slot is taken already, which
   * happens if two primaries have accepted the same offer.
   */
  #createRun(job: Assignment, request: SyncRequest): JobRun | undefined {
    const { token, isSuspect } = job;
    if (!isSuspect) return new JobRun(this.#owner, job);
    const slot = this.#suspects.assign(token, request);
    const suspect = {
      label: `a job of "${this.#owner.definition.name}"`,
      recordWaiting: (isWaiting: boolean) => this.#suspects.recordWaiting(token, isWaiting),
    };
    return slot && new JobRun(this.#owner, job, (start) => slot.run(suspect, start));
  }

  /** Contacts the queue after the event loop was blocked, and warns with the likely jobs' ids. */
  #reportStall(lateMs: number): void {
    const { log, definition: { name } } = this.#owner;
    const { silenceMs } = this.#requestIdentity.worker;
    const { blocker } = this.#starts;
    void this.contact();
    const runs = blocker === undefined ? this.#runs.values().take(maxNamedJobs) : [blocker];
    log.say("warn", "The event loop was blocked for too long, so the queue may repeat its jobs", {
      queue: name,
      ids: Array.from(runs, (it) => it.job.id).join(" "),
      silentMs: Math.round(lateMs + silenceMs - leaseMarginMs),
      silenceTimeoutMs: silenceMs,
      remedy: "Compute on a thread, or raise silenceTimeout in node.work.",
    }, name);
  }
}

/** See `SyncRequest.reader`. */
function readerOf({ queue: { version, input, retiredFields = [] } }: QueueDefinition): string {
  const parts = [version, approximateSchema(input, "input"), retiredFields];
  return hash("sha256", JSON.stringify(parts)).slice(0, 12);
}

/** Returns about how many bytes an outcome takes in a request. */
function sizeOf(outcome: Outcome): number {
  if (outcome.kind === "completed") return outcome.result?.length ?? 0;
  return Buffer.byteLength(JSON.stringify(outcome));
}

function leaseLost(): MycnetError {
  return new MycnetError("lease_lost", "the worker has lost contact with its queue", {
    remedy:
      "The job runs again. If handlers block the event loop, raise silenceTimeout in node.work.",
  });
}
