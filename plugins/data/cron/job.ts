/**
 * The scheduler of a cron job, which runs once in the cluster at each scheduled time.
 *
 * A job's record holds its last due time and recent runs. At the next time, every node with the job
 * tries to update that record by compare-and-set, and the winner runs it.
 *
 * A run marker is bound to the winner's lease. If the marker is gone but the run has not ended, its
 * node has died, and the run is recorded as lost. Only an idempotent job is started again. A manual
 * run (cron_requests.ts) is claimed the same way, but leaves the last due time unchanged.
 *
 * A run may itself kill its nodes, so its losses are counted (plugins/shared/calls/suspects.ts). Each
 * attempt adds its registration to the run's `startedBy`. One that outlives its attempt, after a
 * partition or when it stops, removes itself again. Those that remain are the losses.
 *
 * Jobs follow the cluster's clock, which is read again each minute, because it may be set. A clock
 * that is ahead may still run a job early, and leave its last due time in the future. That time is
 * then set back, or the job would wait for it. The times that have run are left out when they come
 * again (started_times.ts).
 */
import { encode } from "@mycnet/protocols/codec";
import {
  abortSafely,
  backOff,
  codeOf,
  type Coordination,
  type CronContext,
  type CronJob,
  type CronOptions,
  type CronRun,
  errorFields,
  type Host,
  type Lease,
  MycnetError,
  raceTimeout,
  retry,
  textOf,
  tookOver,
} from "../../../core/mod.ts";
import { parseJob } from "./arguments.ts";
import { callHandler } from "./handler.ts";
import { JobMonitor, type JobProblem, type MonitoredJob } from "./monitor.ts";
import {
  consecutiveFailures,
  cronTable as table,
  keptRuns,
  readCronRecord,
  type StoredCronRecord,
  type StoredRun,
} from "../../shared/coordination/cron_records.ts";
import {
  isManual,
  openRequest,
  requestKey,
  type RunRequest,
} from "../../shared/coordination/cron_requests.ts";
import type { Schedule } from "./schedule.ts";
import { hasStarted, withStarted } from "./started_times.ts";
import { type JobEntries, watchJob } from "./watch.ts";
import { ClusterClock } from "../../shared/node/cluster_clock.ts";
import { untilEnd } from "../../shared/coordination/ending.ts";
import {
  isolationOf,
  lossLimits,
  setAsideReason,
  type Suspects,
  type SuspectSlot,
} from "../../shared/calls/suspects.ts";

/** A run that would start more than this late counts as missed, in ms. */
const lateMs = 60_000;
/** How often a new node looks whether it has compared its clock with others, in ms. */
const clockPollMs = 50;
/** The longest sleep between two readings of the wall clock, in ms. */
const pollIntervalMs = 60_000;
/** The time between two checks for the end of a reload, in ms. */
const reloadPollMs = 100;
/** How long a due time stays in the future, in ms. A node finds out sooner that its clock is wrong. */
const rewindAfterMs = 30_000;
/** A due time that is in the future again this soon after it was set back was restored, in ms. */
const restoredWithinMs = 4 * rewindAfterMs;
/** How long a stopping node waits to record that it has abandoned a run, in ms. */
const abandonMs = 1000;
/** A scheduled time this soon after an interrupted run makes up for it, in ms. */
const makeUpMs = 60 * 60_000;
/** The backoff after a coordination error. */
const retries = { initial: 200, cap: 10_000, least: 0.5 };

export interface CronSetup {
  readonly host: Host;
  readonly engine: Coordination;
  /** The node's id. */
  readonly owner: string;
  /** True once the node takes no new work. */
  readonly drains?: () => boolean;
  /** True during a reload, or while the node quiesces. Another node may claim a run meanwhile. */
  readonly isHeldBack?: () => boolean;
  /** Reports on all jobs of the node. Without it, problems are only logged. */
  readonly monitor?: JobMonitor;
  /** Keeps runs apart that may have killed a process. Without it, they are only counted. */
  readonly suspects?: Suspects;
  /** Default: this node's own clock. */
  readonly clock?: ClusterClock;
}

/** A job as the node that has registered it sees it. */
export interface ScheduledJob extends CronJob {
  /** Resolves when this node neither claims nor performs a run, and has recorded the last one. */
  idle(): Promise<void>;
}

/**
 * Registers this node for a job. @throws `invalid_argument` for an invalid pattern or time zone.
 */
export function runCron(
  setup: CronSetup,
  name: string,
  pattern: string,
  options: CronOptions,
  handler: (context: CronContext) => unknown,
): ScheduledJob {
  return new Job(setup, name, pattern, options, handler);
}

/** A job's state at one revision. */
interface JobState {
  readonly record: StoredCronRecord;
  readonly revision: number;
  /** The id of the {@linkcode Job} that holds the run marker, if any. */
  readonly runner: string | undefined;
  /** The oldest open request for a manual run. */
  readonly request?: RunRequest | undefined;
}

function iso(ms: number): string {
  return new Date(ms).toISOString();
}

class Job implements ScheduledJob, MonitoredJob {
  readonly name: string;
  readonly #setup: CronSetup;
  readonly #options: CronOptions;
  readonly #pattern: string;
  readonly #handler: (context: CronContext) => unknown;
  readonly #schedule: Schedule;
  readonly #timeoutMs: number | undefined;
  readonly #monitor: JobMonitor;
  readonly #subscriptions = new DisposableStack();
  readonly #ended = new AbortController();
  readonly #work: Promise<void>;
  /** Distinguishes this registration from those on other nodes and from earlier ones. */
  readonly #id: string;
  /** When this node registered the job, in ms since the epoch. */
  #declaredAt: number;
  readonly #clock: ClusterClock;
  /** Since when the record's last due time has been in the future, in monotonic ms. */
  #aheadSinceMs: number | undefined;
  /** The write by which this node last set that time back. */
  #rewound: { readonly revision: number; readonly atMs: number } | undefined;
  /** Times up to this one are known to be handled, even if a restored backup says otherwise. */
  #passed = 0;
  #known: JobState | undefined;
  /** True while a restore keeps all jobs from starting. */
  #isPaused = false;
  #wakeUp = Promise.withResolvers<void>();
  /** Set while the write that claims a run is on its way. */
  #claim: Promise<void> | undefined;
  #run: Promise<void> | undefined;
  /** True while the handler runs; `#run` lasts until its end is recorded. */
  #isHandlerRunning = false;
  #disposal: Promise<void> | undefined;
  /** The revision at which the latest run here was claimed. */
  #claimedAt = 0;
  /** True if this node may have claimed a run that it did not start. */
  #mayHaveClaimed = false;
  /** Why the record could not be written, until it changes again. */
  #writeError: string | undefined;
  /** A time that this node skipped although it had the job then, until the next run starts. */
  #skipped: number | undefined;

  constructor(
    setup: CronSetup,
    name: string,
    pattern: string,
    options: CronOptions,
    handler: (context: CronContext) => unknown,
  ) {
    this.#setup = setup;
    this.name = name;
    this.#id = setup.host.id();
    this.#clock = setup.clock ?? new ClusterClock(setup.host, []);
    this.#declaredAt = this.#clock.now();
    this.#pattern = pattern;
    this.#options = options;
    this.#handler = handler;
    const { schedule, timeoutMs } = parseJob(name, pattern, options);
    this.#schedule = schedule;
    this.#timeoutMs = timeoutMs;
    const { host, engine, monitor = new JobMonitor() } = setup;
    this.#monitor = monitor;
    this.#subscriptions.use(watchJob(host, engine, name, (...news) => this.#update(...news)));
    this.#subscriptions.use(monitor.add(host, this));
    this.#work = this.#runScheduler();
  }

  get next(): Date | undefined {
    const after = Math.max(this.#known?.record.last ?? 0, this.#clock.now());
    const next = this.#schedule.after(after);
    return next === undefined ? undefined : new Date(next);
  }

  get consecutiveFailures(): number {
    const runs = this.#known?.record.runs ?? [];
    const count = consecutiveFailures(runs);
    const latest = runs.find((it) => it.state !== "running");
    return count === 1 && latest !== undefined && this.#isMadeUpSoon(latest) ? 0 : count;
  }

  /** Any deploy may interrupt a run. That needs an operator only if the next run is far off. */
  #isMadeUpSoon({ interrupted, startedAt, tookMs = 0 }: StoredRun): boolean {
    if (!interrupted) return false;
    const endedAt = startedAt + tookMs;
    return (this.#schedule.after(endedAt) ?? Infinity) - endedAt <= makeUpMs;
  }

  problem(): JobProblem | undefined {
    if (this.#schedule.isEmpty) {
      return { kind: "never", reason: `never runs: "${this.#pattern}" matches no date` };
    }
    if (this.#isPaused) return { kind: "paused", reason: "is paused by `mycnet restore`" };
    const nowMs = this.#clock.now();
    const { last = 0, runs: [run] = [] } = this.#known?.record ?? {};
    if (last - nowMs > lateMs && this.#clock.isUncertain) {
      const reason = `will not run until after ${iso(last)}, or until the nodes' clocks agree`;
      return { kind: "clock", reason };
    }
    if (last - nowMs > lateMs && this.#isRewindUndone) {
      const latest = run === undefined ? "" : `; its latest run was on ${run.node}`;
      const reason = `is scheduled by a node whose clock is ahead of this node's${latest}`;
      return { kind: "clock", reason };
    }
    const due = this.#schedule.after(Math.max(last, this.#passed, this.#declaredAt));
    if (due !== undefined && nowMs - due > lateMs) {
      const late = `was due at ${iso(due)}, but`;
      if (
        run?.state === "running" && (this.#isHandlerRunning || this.#known?.runner !== undefined)
      ) {
        const reason = `${late} has been running on ${run.node} since ${iso(run.startedAt)}`;
        return { kind: "blocked", reason };
      }
      const cause = this.#isHandlerRunning
        ? "its previous run has not ended on this node"
        : this.#setup.drains?.() || this.#setup.isHeldBack?.()
        ? "this node is draining and no other node has started it"
        : "no node is known to have started it: " +
          `${this.#writeError ?? "coordination is not responding"}`;
      return { kind: this.#isHandlerRunning ? "blocked" : "overdue", reason: `${late} ${cause}` };
    }
    if (this.#skipped === undefined) return undefined;
    return { kind: "skipped", reason: `skipped its run of ${iso(this.#skipped)}` };
  }

  async idle(): Promise<void> {
    await this.#claim;
    await this.#run;
  }

  /** Repeated calls return the same promise, or each would wait for a hung handler again. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.#disposal ??= this.#dispose();
  }

  async #dispose(): Promise<void> {
    this.#subscriptions.dispose();
    const reason = new MycnetError("aborted", `the job "${this.name}" was disposed of`);
    abortSafely(this.#ended, reason, (error) => {
      const fields = { job: this.name, ...errorFields(error) };
      this.#setup.host.log.error("A cron job's abort listener threw", fields);
    });
    await untilEnd(
      this.#setup.host,
      this.#finish(),
      { job: this.name },
      () => this.#isHandlerRunning,
    );
    if (!this.#isHandlerRunning) return;
    await raceTimeout(this.#setup.host, abandonMs, this.#recordAbandoned(), () => {});
  }

  /** Records that a handler that ignores its signal has not killed this process. Never rejects. */
  async #recordAbandoned(): Promise<void> {
    const { host, engine } = this.#setup;
    try {
      const { entries: [entry] } = await engine.read(table, { key: `job:${this.name}` });
      const record = entry && readCronRecord(entry);
      if (!record?.runs[0]?.startedBy?.includes(this.#id)) return;
      await this.#recordSurvival({ record, revision: entry.revision, runner: undefined });
    } catch (error) {
      host.log.debug("Cannot record that a cron job run was abandoned", errorFields(error));
    }
  }

  /** Takes this registration out of the current run's losses. */
  async #recordSurvival(known: JobState): Promise<void> {
    const [run, ...earlier] = known.record.runs;
    await this.#write(known, { runs: [{ ...run, startedBy: this.#othersOf(run) }, ...earlier] });
  }

  /** Returns the other registrations that have started a run, and may have died of it. */
  #othersOf({ startedBy, node }: StoredRun): string[] {
    return (startedBy ?? [node]).filter((it) => it !== this.#id);
  }

  async #finish(): Promise<void> {
    await this.#work;
    await this.#run;
    if (this.#mayHaveClaimed) void this.#unclaim();
  }

  /** Deletes an unused run marker, which would block the job for as long as this node lives. */
  async #unclaim(): Promise<void> {
    const { host, engine } = this.#setup;
    const key = `run:${this.name}`;
    const shouldRetry = (error: unknown): boolean => codeOf(error) === "no_quorum";
    await retry({ host, backoff: retries, shouldRetry }, async () => {
      // A barrier: after it, the claim is either written or never will be.
      await engine.commit({ then: [] });
      const { entries: [mark] } = await engine.read(table, { key });
      if (mark === undefined || new TextDecoder().decode(mark.value) !== this.#id) return;
      await engine.commit({
        if: [{ table, key, revision: mark.revision }],
        then: [{ table, key }],
      });
    }).catch(() => {});
  }

  get #timeZone(): string {
    return this.#options.timeZone ?? "UTC";
  }

  #update(entries: JobEntries, isPaused: boolean): void {
    this.#isPaused = isPaused;
    const entry = entries.get(`job:${this.name}`);
    const mark = entries.get(`run:${this.name}`);
    this.#known = entry && {
      record: readCronRecord(entry) ?? this.#record({ last: this.#clock.now() }),
      revision: entry.revision,
      runner: mark?.session ? new TextDecoder().decode(mark.value) : undefined,
      request: openRequest(this.name, entries.values(), entry.revision),
    };
    this.#writeError = undefined;
    const startedAt = this.#known?.record.runs[0]?.startedAt ?? 0;
    if (startedAt > (this.#skipped ?? Infinity)) this.#skipped = undefined;
    this.#wake();
  }

  /** The scheduling loop. It wakes when the record changes or a time is due. */
  async #runScheduler(): Promise<void> {
    const { host } = this.#setup;
    const { signal } = this.#ended;
    signal.addEventListener("abort", () => this.#wake(), { once: true });
    await this.#wakeUp.promise;
    await this.#untilEnded(async () => {
      while (!signal.aborted) {
        const { promise: news } = this.#wakeUp = Promise.withResolvers<void>();
        await raceTimeout(host, await this.#step(), news, () => {});
      }
    });
  }

  /** Takes the next step. @returns the ms until the next check, unless the record changes first. */
  async #step(): Promise<number> {
    const nowMs = this.#clock.now();
    this.#forgetFuture(nowMs);
    const known = this.#known;
    if (known === undefined) {
      await this.#write(undefined, { last: nowMs, runs: [] });
      return pollIntervalMs;
    }
    const { record } = known;
    const [run] = record.runs;
    // A new job's `last` is only its registration, and a restore may bring a time that was missed.
    const hasRun = record.runs.some((it) => !isManual(it));
    if (hasRun && record.last <= nowMs) this.#passed = Math.max(this.#passed, record.last);
    if (this.#run !== undefined || this.#isPaused) return pollIntervalMs;
    if (this.#setup.isHeldBack?.()) return reloadPollMs;
    if (run?.state === "running") {
      if (known.runner !== this.#id && run.startedBy?.includes(this.#id)) {
        await this.#recordSurvival(known);
        return pollIntervalMs;
      }
      if (known.runner !== undefined) {
        // This node claimed the run, but the response was lost, so it has not started.
        const isWaiting = known.runner === this.#id && known.revision !== this.#claimedAt;
        if (isWaiting) await this.#begin(known, run.at, run.attempt);
        return pollIntervalMs;
      }
      // The marker is gone, so its node has died.
      const losses = this.#othersOf(run).length;
      if (!this.#options.idempotent) await this.#recordLost(known, run);
      else if (losses < lossLimits.setAside) await this.#begin(known, run.at, run.attempt + 1);
      else await this.#recordLost(known, run, setAsideReason(losses));
      return pollIntervalMs;
    }
    if (record.last - nowMs <= lateMs) this.#aheadSinceMs = undefined;
    else if (known.request === undefined) return await this.#rewind(known, nowMs);
    if (!this.#clock.confirm()) return clockPollMs;
    return await this.#startDueRun(known, nowMs);
  }

  /** Forgets the times that this node has noted while its clock was ahead. */
  #forgetFuture(nowMs: number): void {
    const limit = nowMs + lateMs;
    if (this.#passed > limit) this.#passed = 0;
    if (this.#declaredAt > limit) this.#declaredAt = nowMs;
    if ((this.#skipped ?? 0) > limit) this.#skipped = undefined;
  }

  /** Tells that a last due time in the future is another node's, which may not compare its clock. */
  get #isRewindUndone(): boolean {
    if (this.#rewound === undefined || this.#known === undefined) return false;
    const { revision, atMs } = this.#rewound;
    return this.#known.revision > revision && this.#setup.host.now() - atMs < restoredWithinMs;
  }

  /** Sets a last due time in the future back to now. @returns the ms until the next check. */
  async #rewind(known: JobState, nowMs: number): Promise<number> {
    const { host } = this.#setup;
    this.#aheadSinceMs ??= host.now();
    const leftMs = this.#aheadSinceMs + rewindAfterMs - host.now();
    if (leftMs > 0) return Math.max(1, leftMs);
    if (this.#clock.isUncertain) return rewindAfterMs;
    this.#aheadSinceMs = undefined;
    const isRepeated = this.#isRewindUndone;
    const written = await this.#write(known, { last: nowMs });
    if (written === undefined) return rewindAfterMs;
    this.#rewound = { revision: written.known.revision, atMs: host.now() };
    if (isRepeated) return rewindAfterMs;
    host.log.warn("A job's schedule was set back to now, because a clock had been ahead", {
      job: this.name,
      from: iso(known.record.last),
    });
    return rewindAfterMs;
  }

  /** Starts or skips what is due, while no run is in progress. @returns the ms until the next check. */
  async #startDueRun(known: JobState, nowMs: number): Promise<number> {
    const { record } = known;
    const [run] = record.runs;
    // Times before the pattern was registered do not count as missed.
    const isChanged = record.pattern !== this.#pattern || record.timeZone !== this.#timeZone;
    const passed = Math.max(this.#passed, isChanged ? this.#declaredAt : 0);
    if (record.last < passed && passed <= nowMs) {
      await this.#write(known, { last: passed });
      return pollIntervalMs;
    }
    const due = this.#schedule.latest(record.last, nowMs);
    if (due === undefined) {
      if (known.request !== undefined) await this.#begin(known, known.request.at, 1, known.request);
      const next = this.#schedule.after(Math.max(record.last, nowMs));
      return next === undefined
        ? pollIntervalMs
        : Math.min(pollIntervalMs, Math.max(1, next - this.#clock.now()));
    }
    if (!this.#options.repeatAfterClockReset && hasStarted(record, due)) {
      await this.#write(known, { last: due }); // A clock that was ahead has run it early.
      return pollIntervalMs;
    }
    // A time that came during a manual run is late only from the end of that run.
    const freeAt = run !== undefined && isManual(run) ? run.startedAt + (run.tookMs ?? 0) : 0;
    if (nowMs - Math.max(due, freeAt) > lateMs && this.#options.missed === "skip") {
      await this.#skip(known, due);
    } else await this.#begin(known, due, 1);
    return pollIntervalMs;
  }

  async #recordLost(known: JobState, run: StoredRun, error?: string): Promise<void> {
    const { startedBy: _, ...lost } = { ...run, state: "lost" as const, ...(error && { error }) };
    const interrupted = run.startedBy?.length === 0;
    const runs = [{ ...lost, ...(interrupted && { interrupted }) }, ...known.record.runs.slice(1)];
    if (await this.#write(known, { runs }) === undefined) return;
    this.#monitor.runs.lost++;
    this.#reportTakeover(run, "lost");
    const fields = { job: this.name, at: iso(run.at), ranOn: run.node };
    const { log } = this.#setup.host;
    if (error === undefined) {
      return log.warn("A cron job run was lost because its node's lease ended", fields);
    }
    log.error("A cron job run was lost because it keeps ending its process", {
      ...fields,
      error,
      remedy:
        "Check whether the handler runs out of memory. The job's next run starts as scheduled.",
    });
  }

  /** A run also loses its marker when its node hands it over, so the cause is unknown. */
  #reportTakeover({ node: from, startedAt: heldSince }: CronRun, to?: string): void {
    const { host } = this.#setup;
    host.emit(tookOver, { from, kind: "jobs", name: this.name, to, tentative: true, heldSince });
  }

  async #skip(known: JobState, due: number): Promise<void> {
    if (await this.#write(known, { last: due }) === undefined) return;
    this.#monitor.runs.skipped++;
    if (due > this.#declaredAt) this.#skipped = due;
    this.#setup.host.log.warn(
      "A job skipped a scheduled time: it could not start within a minute",
      {
        job: this.name,
        at: iso(due),
        remedy: 'Remove `missed: "skip"` to have it run late instead.',
      },
    );
  }

  /** Tries to claim a run, and starts it on success. */
  async #begin(known: JobState, at: number, attempt: number, request?: RunRequest): Promise<void> {
    const { owner, drains, suspects } = this.#setup;
    const { record: { last, runs, started } } = known;
    const lostBy = runs[0]?.state === "running" ? this.#othersOf(runs[0]) : [];
    const isolation = isolationOf(lostBy.length);
    // The slot comes first: a crash after the claim counts as a loss.
    using held = new DisposableStack();
    const slot = held.use(isolation && await suspects?.acquire(isolation, this.#ended.signal));
    if (drains?.() && known.runner !== this.#id) return;
    const run: StoredRun = {
      at,
      node: owner,
      startedAt: this.#clock.now(),
      state: "running",
      attempt,
      startedBy: [...lostBy, this.#id],
    };
    const others = runs.filter((it) => it.at !== at);
    this.#mayHaveClaimed = true;
    const change = {
      last: isManual(run) ? last : Math.max(last, at),
      runs: [run, ...others].slice(0, keptRuns),
      started: isManual(run) ? started : withStarted(started ?? [], at, this.#schedule),
    };
    const claim = Promise.withResolvers<void>();
    this.#claim = claim.promise;
    using _claiming = { [Symbol.dispose]: () => claim.resolve() };
    const written = await this.#write(known, change, true, request);
    // After a process pause the lease may have expired, and another node may be running the job.
    if (written === undefined || !written.lease.held || this.#ended.signal.aborted) return;
    this.#mayHaveClaimed = false;
    this.#claimedAt = written.known.revision;
    if (runs[0]?.state === "running") this.#reportTakeover(runs[0]);
    held.move();
    this.#run = this.#perform(written.known, written.lease, slot).finally(() => {
      slot?.[Symbol.dispose]();
      this.#run = undefined;
      this.#wake();
    });
  }

  async #perform(claimed: JobState, lease: Lease, slot: SuspectSlot | undefined): Promise<void> {
    const { host } = this.#setup;
    const { startedBy: _, ...run } = claimed.record.runs[0]!;
    const startMs = host.now();
    const counts = this.#monitor.runs;
    counts.started++;
    this.#isHandlerRunning = true;
    const handler = this.#handler;
    const suspect = { label: `the cron job "${this.name}"` };
    const { error, timedOut } = await callHandler({
      host,
      job: this.name,
      run,
      handler: slot ? (context) => slot.run(suspect, () => handler(context)) : handler,
      signals: [lease.signal, this.#ended.signal],
      timeoutMs: this.#timeoutMs,
      isIdempotent: this.#options.idempotent === true,
    });
    this.#isHandlerRunning = false;
    const state: CronRun["state"] = error === undefined ? "done" : "failed";
    if (state === "failed") counts.failed++;
    if (timedOut) counts.timedOut++;
    const interrupted = state === "failed" && !timedOut && this.#ended.signal.aborted;
    const tookMs = Math.round(host.now() - startMs);
    const ended = { ...run, state, error, tookMs, ...(interrupted && { interrupted }) };
    // While this node holds the marker, others change only `startedBy`, and repeat that if needed.
    // A run that stays "running" without a marker is restarted, as if this node had died.
    const isHandedOn = interrupted && this.#options.idempotent;
    const handedOn = { ...run, startedBy: this.#othersOf(claimed.record.runs[0]!) };
    const runs = [isHandedOn ? handedOn : ended, ...claimed.record.runs.slice(1)];
    for (let failures = 0, { revision } = claimed; !lease.signal.aborted; failures++) {
      try {
        if (await this.#write({ ...claimed, revision }, { runs }, false)) return;
        const { entries } = await this.#setup.engine.read(table);
        const find = (kind: string) => entries.find((it) => it.key === `${kind}:${this.name}`);
        // Without the marker, an earlier attempt has succeeded, or the lease has ended.
        if (new TextDecoder().decode(find("run")?.value) !== this.#id) return;
        // A restore has replaced the record. With this marker, its run would be started again.
        revision = find("job")?.revision ?? 0;
      } catch (failure) {
        host.log.debug("Cannot record the end of a cron job run yet", errorFields(failure));
      }
      await backOff(host, retries, failures);
    }
  }

  /**
   * Writes the record by compare-and-set.
   * @param running true sets this node's run marker, false deletes it, and undefined leaves it.
   * @param request must not have been withdrawn.
   * @returns undefined on a conflict.
   */
  async #write(
    known: JobState | undefined,
    change: Partial<StoredCronRecord>,
    running?: boolean,
    request?: RunRequest,
  ) {
    const { engine } = this.#setup;
    const [key, mark] = [`job:${this.name}`, `run:${this.name}`];
    const record = this.#record({ ...known?.record, ...change });
    const marks = running === undefined ? [] : [{
      table,
      key: mark,
      value: running ? new TextEncoder().encode(this.#id) : undefined,
      bound: running,
    }];
    const requested = request === undefined
      ? []
      : [{ table, key: requestKey(this.name, request.at), revision: request.revision }];
    const { held, revision, lease } = await engine.commit({
      if: [{ table, key, revision: known?.revision ?? 0 }, ...requested],
      then: [{ table, key, value: encode(record) }, ...marks],
    });
    return held ? { known: { record, revision, runner: this.#id }, lease } : undefined;
  }

  #record(known: Partial<StoredCronRecord>): StoredCronRecord {
    const own = { name: this.name, pattern: this.#pattern, timeZone: this.#timeZone };
    return { last: 0, runs: [], ...known, ...own };
  }

  /** Repeats `work` with backoff until the job is disposed of. */
  async #untilEnded(work: () => Promise<void>): Promise<void> {
    const { host } = this.#setup;
    const { signal } = this.#ended;
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        await work();
      } catch (error) {
        if (signal.aborted || codeOf(error) === "closed") return;
        this.#writeError = codeOf(error) ?? textOf(error);
        host.log.warn("A cron job's record is temporarily unavailable", {
          job: this.name,
          ...errorFields(error),
        });
      }
      await backOff(host, retries, failures, signal);
    }
  }

  #wake(): void {
    this.#wakeUp.resolve();
  }
}
