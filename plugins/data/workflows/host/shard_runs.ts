/**
 * Schedules the runs of one shard, on its primary.
 *
 * A shard may have millions of waiting runs, so only the `running` ones are in memory, as
 * `ActiveRun`s, and their number is limited. A run that has to wait is stored with its wake time
 * and dropped. It is loaded and replayed when a signal or an outcome arrives, or when a _tick_
 * finds it due. A long run is cached while it waits, to save that replay.
 *
 * One timer drives the ticks. They also retry blocked runs after a deploy, and delete what has
 * expired.
 *
 * A _sweep_ follows a restore, and wakes the runs whose jobs or children may no longer report their
 * ends.
 */
import { ChurnMap } from "@mycnet/protocols/churn-map";
import {
  LazyTimer,
  parseDuration,
  raceTimeout,
  type RunState,
  textOf,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { allPrefetched, type EngineShard, prefetchMs } from "../../shards/engines/engine.ts";
import type { Isolation, SuspectSlot } from "../../../shared/calls/suspects.ts";
import { finishedStates, isFinished, type RunRecord, type StepRecord } from "../state/records.ts";
import { ActiveRun, maxSleepMs, type RunHost } from "../run/active_run.ts";
import type { Version, WorkflowContext } from "../run/task.ts";
import { ChildEpochs } from "./child_epochs.ts";
import { DeployFaults } from "./deploy_faults.ts";
import { expireEarlySignals } from "./early_signals.ts";
import { JobOutcomes } from "./job_outcomes.ts";
import { RunChanges } from "../run/run_changes.ts";
import { RunStore } from "../state/store.ts";
import { mentionsRun } from "./staged_ids.ts";
import { Sweep } from "./sweep.ts";
import { Takeover } from "./takeover.ts";

/** The most runs of a shard that are `running`. Others wait for their turn. */
export const maxRunning = 800;
/** A waiting run with this many steps is cached, or each of its waits would cost a longer replay. */
const minCachedSteps = 50;
/** The assumed size of a step in that cache, which always has room for one run. */
const bytesPerStep = 1000;
/** The most runs that one tick wakes, and the most that it deletes. */
const runsPerTick = 100;
const retryMs = 1000;
/** Each part of a tick returns the wall-clock time at which it is next due, or one of these. */
const atOnce = 0;
const never = Infinity;
/** How often a timeout checks whether a transaction with a signal has ended, in ms. */
const transactionPollMs = 50;

/** Returns the highest version that a node hosts. */
export function newestVersion({ versions }: WorkflowContext): Version {
  return versions.get(Math.max(...versions.keys()))!;
}

function isWorthCaching({ record, isClosed, steps }: ActiveRun): boolean {
  return record.state === "waiting" && !isClosed && steps.length >= minCachedSteps;
}

/** Schedules the runs of one shard. */
export class ShardRuns implements RunHost {
  readonly workflow: WorkflowContext;
  readonly shard: EngineShard;
  readonly store: RunStore;
  /** The callbacks of the requests that wait for a run, by its id. */
  readonly waiters: ChurnMap<string, Set<(run?: RunRecord) => void>> = new ChurnMap();
  readonly changes: RunChanges = new RunChanges();
  readonly jobs: JobOutcomes;
  readonly children: ChildEpochs;
  readonly faults: DeployFaults;
  /**
   * True from the commit of a transaction's messages until `Deliveries` first tries to apply them.
   */
  hasNewMessages = false;
  readonly #sweep = new Sweep(this);
  readonly #running = new ChurnMap<string, ActiveRun>();
  readonly #cached = new Map<string, ActiveRun>();
  /**
   * The number of slots for suspects that each run waits for. Such a run does not count as running.
   */
  readonly #awaitedSlots = new Map<RunRecord, number>();
  readonly #takeover: Takeover;
  readonly #timer: LazyTimer;
  #hasRecovered = false;
  /** True while the next tick waits for the disk. */
  #isPrefetching = false;
  /** The number of blocked runs that have not been tried with the current code. */
  #untriedBlocked = 0;

  constructor(workflow: WorkflowContext, shard: EngineShard) {
    this.workflow = workflow;
    this.shard = shard;
    this.store = new RunStore(workflow.parts.host, shard, workflow.shardCount);
    this.#takeover = new Takeover(shard, this.store);
    this.faults = new DeployFaults(workflow, this.store);
    this.jobs = new JobOutcomes(this);
    this.children = new ChildEpochs(this);
    this.#timer = new LazyTimer(workflow.parts.host, () => this.#prefetchAndTick());
    shard.signal.addEventListener("abort", () => {
      this.#timer[Symbol.dispose]();
      for (const run of this.#running.values()) run.close(shard.signal.reason);
      for (const waiters of this.waiters.values()) waiters.forEach((it) => it());
      this.changes.close();
    });
    this.codeChanged();
  }

  /** Returns a run if it is in memory. */
  active(id: string): ActiveRun | undefined {
    return this.#running.get(id) ?? this.#cached.get(id);
  }

  /**
   * Returns a run's record. For a run in memory, it is that run's object, so changes are not lost.
   */
  find(id: string): RunRecord | undefined {
    return this.active(id)?.record ?? this.store.run(id);
  }

  /** Like `find`, for a step. */
  findStep(run: RunRecord, index: number): StepRecord | undefined {
    return this.active(run.id)?.steps[index] ?? this.store.step(run, index);
  }

  /** Tells a run of a signal or an outcome. */
  notify(run: RunRecord): void {
    if (run.state === "waiting" || run.state === "running") this.wake(run);
  }

  /** Schedules a tick within `maxSleepMs`. */
  scheduleTick(): void {
    this.#tickAt(this.store.time + maxSleepMs);
  }

  startSweep(): void {
    this.#sweep.restart();
    this.#tickAt(atOnce);
  }

  isWatched(step: StepRecord): boolean {
    return step.kind === "job" ? this.jobs.isWatched(step) : this.children.isWatched(step);
  }

  /**
   * Returns for how long a committed signal may still be on its way to a run, in ms. It may be in a
   * transaction that is not applied yet, or in a session's outbox.
   */
  lateSignalsMs(id: string): number {
    const { incoming } = this.shard;
    const mayBeStaged = this.hasNewMessages || incoming.isPrepared((it) => mentionsRun(it, id));
    return Math.max(incoming.redeliveryLeftMs, mayBeStaged ? transactionPollMs : 0);
  }

  /**
   * Stores a run, and resumes it. That happens at once if there is room, and the run is in memory
   * or its `steps` are given. Otherwise a tick resumes it.
   */
  wake(record: RunRecord, steps?: StepRecord[]): void {
    const { store, store: { time } } = this;
    const active = this.active(record.id);
    this.faults.waking(record);
    if (this.#running.has(record.id)) return active!.wake();
    // A run that only has to finish needs no room, so an operator's command waits for nothing.
    const isFinishing = record.ending?.isSettled === true && this.#mayRun;
    if (isFinishing) steps ??= active?.steps ?? [...store.steps(record)];
    const isLoaded = active !== undefined || steps !== undefined;
    if (isLoaded && (this.#hasRoom || isFinishing)) {
      this.#cached.delete(record.id);
      const run = active ?? new ActiveRun(this, record, steps!);
      if (this.#takeover.mustWatch(record)) run.watchBody();
      store.move(record, "running");
      return this.#start(run);
    }
    // A run that is overdue keeps its place in the line.
    store.move(record, "waiting", { wakesAt: Math.min(record.wakesAt ?? time, time) });
    this.#tickAt(time);
  }

  /** Drops a run from memory, with its tasks. */
  evict(id: string, reason?: unknown): void {
    this.active(id)?.close(reason);
    this.#running.delete(id);
    this.#cached.delete(id);
  }

  stoppedRunning(run: ActiveRun): void {
    const { record, record: { id, state, wakesAt } } = run;
    // Another run may wait for this one's room, and a blocked run may need a newer host.
    const needsTickNow = this.#isFull || state === "blocked";
    this.#running.delete(id);
    if (isWorthCaching(run)) this.#cache(run);
    else run.close();
    this.faults.stoppedRunning(record);
    this.#announceState(record);
    if (isFinished(record) || run.isClosed) this.changes.changed(id);
    this.#tickAt(needsTickNow ? atOnce : wakesAt ?? this.store.time + maxSleepMs);
  }

  /** Tells the log, the waiting requests and the subscribers what concerns them of a new state. */
  #announceState(record: RunRecord): void {
    const { id, state, reason } = record;
    const { name, parts, finished } = this.workflow;
    if (state === "blocked" || state === "stuck") {
      const fields = { workflow: name, id, state, reason };
      parts.log.say("warn", "A run cannot go on", fields, name + state);
    }
    const hasFinished = isFinished(record);
    if (hasFinished || state === "stuck") this.waiters.get(id)?.forEach((it) => it(record));
    if (hasFinished) {
      finished[state]++;
      this.#endSubscriptions(record);
    }
  }

  /** Blocks a run that has left `running`, after its body has broken a rule too late to be told. */
  block({ id, number }: RunRecord, reason: string): void {
    const record = this.shard.signal.aborted ? undefined : this.find(id);
    // Another number means that the run was deleted or has continued as new since.
    if (record?.number !== number || record.state !== "waiting") return;
    this.evict(id);
    this.store.move(record, "blocked", { reason });
    this.faults.stoppedRunning(record);
  }

  async acquireSlot(
    run: RunRecord,
    isolation: Isolation,
    signal: AbortSignal,
  ): Promise<SuspectSlot> {
    const awaited = this.#awaitedSlots;
    if (this.#isFull) this.#tickAt(atOnce);
    awaited.set(run, (awaited.get(run) ?? 0) + 1);
    try {
      return await this.workflow.parts.suspects.acquire(isolation, signal);
    } finally {
      if (awaited.get(run) === 1) awaited.delete(run);
      else awaited.set(run, awaited.get(run)! - 1);
    }
  }

  /** Tries the blocked runs again. */
  codeChanged(): void {
    for (const id of this.#cached.keys()) this.evict(id);
    this.#untriedBlocked = this.store.meta.counts.blocked;
    this.#tickAt(atOnce);
  }

  /** Does the timed work that is due. */
  tick(): void {
    const { store, workflow, shard } = this;
    if (shard.isPaused || workflow.parts.isDraining) return;
    try {
      if (store.refusal !== undefined) return this.#tickAt(store.time + retryMs);
      if (!this.#hasRecovered) this.#recover();
      this.faults.save();
      // Each of these does a bounded piece of work, and returns when its next piece is due.
      const wakeAt = this.#wakeDue();
      const runsExpireAt = this.#expireRuns();
      const repliesExpireAt = this.#expireReplies();
      const signalsExpireAt = expireEarlySignals(this);
      const seekAt = this.#seekNewerHost();
      const sweepAt = this.#sweep.advance() ? atOnce : never;
      this.#tickAt(
        Math.min(wakeAt, runsExpireAt, repliesExpireAt, signalsExpireAt, seekAt, sweepAt),
      );
    } catch (error) {
      workflow.report(`the runs of "${workflow.name}" cannot be read: ${textOf(error)}`);
      this.#tickAt(store.time + retryMs);
    }
  }

  #prefetchAndTick(): void {
    if (this.#isPrefetching) return;
    const reading = this.#prefetchDue();
    if (reading === undefined) return this.tick();
    this.#isPrefetching = true;
    void raceTimeout(this.workflow.parts.host, prefetchMs, reading, () => {}).then(() => {
      this.#isPrefetching = false;
      if (!this.shard.signal.aborted) this.tick();
    });
  }

  /** Starts to read the runs that the next tick will wake or delete. */
  #prefetchDue(): Promise<unknown> | undefined {
    const { time, prefetcher, meta: { counts } } = this.store;
    const room = Math.min(runsPerTick, maxRunning - this.#running.size + this.#awaitedSlots.size);
    try {
      return allPrefetched([
        counts.waiting > 0 && room > 0 ? prefetcher.due("waiting", time, room) : undefined,
        ...finishedStates.filter((it) => counts[it] > 0)
          .map((it) => prefetcher.due(it, time - this.#keepMs(it), runsPerTick)),
      ]);
    } catch {
      return undefined; // The tick reports it.
    }
  }

  /** Returns how long the runs of a finished state are kept. */
  #keepMs(state: RunState): number {
    const { keep = "7d", keepFailed } = newestVersion(this.workflow).definition.workflow;
    if (state !== "failed") return parseDuration(keep);
    return keepFailed === undefined ? Infinity : parseDuration(keepFailed);
  }

  get #hasRoom(): boolean {
    return this.#mayRun && !this.#isFull;
  }

  /** False before the previous primary's runs are recovered, and while this node drains. */
  get #mayRun(): boolean {
    return this.#hasRecovered && !this.workflow.parts.isDraining;
  }

  #endSubscriptions({ id, hasEvents, version }: RunRecord): void {
    const { store, shard } = this;
    const { status, events } = this.workflow.versions.get(version)?.definition.workflow ?? {};
    const key = store.eventsKey(id);
    const mayPublish = hasEvents || status !== undefined || events !== undefined;
    if (!mayPublish) return shard.endSubscriptions(key);
    // Subscribers get the last events only once those are committed.
    store.committed().then(() => shard.endSubscriptions(key), () => {});
  }

  #expireReplies(): number {
    for (let count = 0; count < runsPerTick; count++) {
      const expiresAt = this.store.replies.expireOldest();
      // A little later, so that one tick deletes many.
      if (expiresAt > this.store.time) return expiresAt + retryMs;
    }
    return atOnce;
  }

  /** True if `maxRunning` runs are running. `#hasRoom` also needs `#mayRun`. */
  get #isFull(): boolean {
    return this.#running.size - this.#awaitedSlots.size >= maxRunning;
  }

  #start(run: ActiveRun): void {
    this.#running.set(run.record.id, run);
    run.wake();
  }

  /** Continues the runs that were running on the previous primary. */
  #recover(): void {
    const { store } = this;
    for (const [, id] of store.list("running", "", store.meta.counts.running + 1)) {
      const record = this.find(id)!;
      if (this.#running.has(id)) continue;
      const run = new ActiveRun(this, record, [...store.steps(record)]);
      this.#takeover.noteLosses(record, run.steps);
      if (this.#takeover.mustWatch(record)) run.watchBody();
      this.#start(run);
    }
    // The shard's history is an id that changes when it is restored or loses data.
    const { history } = this.shard;
    if (store.meta.history !== history) {
      this.#sweep.restart();
      store.saveMeta({ history });
    }
    this.#hasRecovered = true;
  }

  /**
   * Resumes the waiting runs that are due, and then the blocked runs that this code has not tried.
   */
  #wakeDue(): number {
    const { store } = this;
    for (let count = 0; count < runsPerTick; count++) {
      if (!this.#hasRoom) return never;
      const waiting = store.first("waiting");
      if (waiting !== undefined && waiting.at <= store.time) {
        this.#loadAndWake(waiting.id);
        continue;
      }
      // A run that blocks again goes to the end of the index, so the untried ones are first.
      const blocked = this.#untriedBlocked > 0 ? store.first("blocked") : undefined;
      if (blocked === undefined) return waiting?.at ?? never;
      this.#loadAndWake(blocked.id);
      this.#untriedBlocked--;
    }
    return atOnce;
  }

  #loadAndWake(id: string): void {
    const record = this.find(id)!;
    this.wake(record, this.active(id)?.steps ?? [...this.store.steps(record)]);
  }

  /** Deletes the finished runs that are beyond the retention. Each takes a second round for its steps. */
  #expireRuns(): number {
    const { store } = this;
    for (let count = 0; count < 2 * runsPerTick; count++) {
      const hasDeletedSteps = store.emptyTrash();
      if (hasDeletedSteps) continue;
      const next = this.#nextToExpire();
      if (next === undefined) return never;
      // A little later, so that one tick deletes many.
      if (next.expiresAt > store.time) return next.expiresAt + retryMs;
      store.delete(store.run(next.id)!);
    }
    return atOnce;
  }

  #nextToExpire(): { id: string; expiresAt: number } | undefined {
    const oldest = finishedStates.flatMap((state) => {
      const run = this.store.first(state);
      return run === undefined ? [] : { id: run.id, expiresAt: run.at + this.#keepMs(state) };
    });
    return oldest.sort((a, b) => a.expiresAt - b.expiresAt)[0];
  }

  /** Requests a move of the shard while runs are blocked, and some run needs a newer version. */
  #seekNewerHost(): number {
    const { time, meta: { counts, versions } } = this.store;
    const newest = Math.max(...this.workflow.versions.keys());
    const needsNewerVersion = Object.keys(versions).some((it) => Number(it) > newest);
    if (counts.blocked === 0 || !needsNewerVersion) return never;
    this.shard.requestNewerHost();
    return time + retryMs;
  }

  /** Keeps a waiting run in memory, and evicts the oldest ones to make room. */
  #cache(run: ActiveRun): void {
    const sizeOf = (it: ActiveRun): number => it.bytes + bytesPerStep * it.steps.length;
    let bytes = this.#cached.values().reduce((sum, it) => sum + sizeOf(it), sizeOf(run));
    for (const [id, oldest] of this.#cached) {
      if (bytes <= this.workflow.parts.runCacheBytes()) break;
      bytes -= sizeOf(oldest);
      this.evict(id);
    }
    this.#cached.set(run.record.id, run);
  }

  #tickAt(time: number): void {
    if (time === never || this.shard.signal.aborted) return;
    const waitMs = Math.min(maxSleepMs, Math.max(0, time - this.store.time));
    withoutCallContext(() => this.#timer.by(this.workflow.parts.host.now() + waitMs));
  }
}
