/** A run in memory. It advances the body, starts the tasks that are due, and rests when none is. */
import { decode, encode } from "@mycnet/protocols/codec";
import {
  errorFields,
  microtasksEnded,
  MycnetError,
  rejectionEventsFired,
  type RunState,
  workflowLimits,
} from "../../../../core/mod.ts";
import type { EngineShard } from "../../shards/engines/engine.ts";
import {
  type Isolation,
  setAsideReason,
  type SuspectSlot,
} from "../../../shared/calls/suspects.ts";
import type { RunStore } from "../state/store.ts";
import {
  type Ending,
  hasBegun,
  type InboxEntry,
  isRollingBack,
  isSetAside,
  needsUndo,
  type Outcome,
  type RunRecord,
  type StepRecord,
  unhandledFailures,
} from "../state/records.ts";
import { cancelledError, isAborted } from "./cancellation.ts";
import { endOfJob } from "./jobs.ts";
import { withoutTimeouts } from "./late_signals.ts";
import { logProblem } from "./logging.ts";
import { OutcomeOrder } from "./outcome_order.ts";
import { publish } from "./publishing.ts";
import type { RunChanges } from "./run_changes.ts";
import { inputOf, readInput, readSignal } from "../state/sent_values.ts";
import { hashOf, restoredError, storedError } from "../state/values.ts";
import { startBody } from "./api.ts";
import { attempt } from "./attempt.ts";
import { BodyWatch } from "./body_watch.ts";
import { hasEffects, unsafeChange } from "./changes.ts";
import {
  branchFailureLogger,
  endingOf,
  logBug,
  logFailure,
  logUnreceived,
  reportAbandoned,
  reportUnawaited,
} from "./ending.ts";
import { type AttemptEnd, recordFailure } from "./failures.ts";
import { probe } from "./probe.ts";
import { notifyParent, request, retryTime } from "./remote.ts";
import { RenameGuard } from "./renames.ts";
import { endlessWait, Replay } from "./replay.ts";
import {
  deadlineOf,
  dueTime,
  isNeedless,
  isWithdrawn,
  outlastsBody,
  signalFor,
  type StepWatch,
  stuckReason,
  undoOf,
} from "./schedule.ts";
import {
  type ChildWatch,
  type JobWatch,
  type Task,
  taskLabel,
  type TaskOwner,
  versionFrom,
  type WorkflowContext,
} from "./task.ts";

/** A long replay lets other work run after this many turns. */
const turnsPerSlice = 256;
/** How often a run wakes while its shard is about to move to a host that knows its signal, in ms. */
const newerHostPollMs = 2000;
/** The longest timer, in ms, because the wall clock may jump. */
export const maxSleepMs = 60_000;

/** The shard of a run. */
export interface RunHost
  extends Pick<TaskOwner, "workflow" | "shard" | "store" | "jobs" | "children">, StepWatch {
  readonly changes: RunChanges;
  /** Returns for how long a signal that is committed may still be on its way to a run, in ms. */
  lateSignalsMs(id: string): number;
  /** The run's state is no longer `running`. */
  rested(run: ActiveRun): void;
  block(run: RunRecord, reason: string): void;
  acquireSlot(run: RunRecord, isolation: Isolation, signal: AbortSignal): Promise<SuspectSlot>;
}

/** Drives one run while its state is `running`. */
export class ActiveRun implements TaskOwner {
  readonly workflow: WorkflowContext;
  readonly shard: EngineShard;
  readonly store: RunStore;
  readonly jobs: JobWatch;
  readonly children: ChildWatch;
  readonly record: RunRecord;
  readonly steps: StepRecord[];
  /** The size of its steps' results. */
  bytes: number;
  isClosed = false;
  readonly #host: RunHost;
  /** The tasks without an outcome, by whether an attempt or request is in flight. */
  readonly #idle = new Set<Task>();
  readonly #busy = new Set<Task>();
  readonly #order: OutcomeOrder;
  #replay: Replay | undefined;
  #renames: RenameGuard | undefined;
  /** The steps that are still to undo, the next one last. */
  #undos: Task[] | undefined;
  #timer: Disposable | undefined;
  #isDriving = false;
  #knowsFailedBranches = false;
  #watch: BodyWatch | undefined;

  constructor(host: RunHost, record: RunRecord, steps: StepRecord[]) {
    this.#host = host;
    this.workflow = host.workflow;
    this.shard = host.shard;
    this.store = host.store;
    this.jobs = host.jobs;
    this.children = host.children;
    this.#order = new OutcomeOrder(host.jobs, () => this.wake());
    this.record = record;
    this.steps = steps;
    this.bytes = steps.reduce((sum, it) => sum + (it.value?.length ?? 0), 0);
  }

  /** Has the run look at its tasks again. */
  wake(): void {
    if (!this.#isDriving) void this.#drive();
  }

  /** Has the run record the next turns of its body, which may have killed a host. */
  watchBody(): void {
    this.#watch = new BodyWatch(this, this.steps);
  }

  acquireSlot(isolation: Isolation, signal: AbortSignal): Promise<SuspectSlot> {
    return this.#host.acquireSlot(this.record, isolation, signal);
  }

  /** Has the run end, once its tasks have. */
  end(ending: Ending): void {
    this.record.ending = ending;
    this.store.save(this.record);
    for (const task of this.#busy) this.#interrupt(task);
    this.#host.changes.changed(this.record.id);
  }

  replied(): void {
    this.#host.changes.changed(this.record.id);
  }

  /** Gives up the tasks in flight. Nothing is thrown into the body. */
  close(reason?: unknown): void {
    this.isClosed = true;
    this.#watch?.close();
    this.#timer?.[Symbol.dispose]();
    for (const task of this.#busy) task.abort?.(reason);
  }

  block(reason: string): void {
    this.#host.block(this.record, reason);
  }

  settle(task: Task, { value, error }: Outcome): void {
    const { step, progress } = task;
    progress.value = value;
    progress.error = error;
    progress.endedAt = this.store.time;
    progress.isUncertain = error && progress.isUncertain;
    progress.node = undefined;
    progress.losses = undefined;
    progress.isWaiting = undefined;
    // A retry waits as long again for a signal that has timed out.
    progress.dueAt = step.kind === "signal" ? step.dueAt : undefined;
    step.reply = undefined;
    step.isLate = error && this.record.ending && true;
    this.bytes += value?.length ?? 0;
    if (progress === step) this.#replay!.ended(step);
    this.store.saveStep(this.record, step);
    probe?.settled(this, task);
  }

  async #drive(): Promise<void> {
    this.#isDriving = true;
    try {
      if (this.#watch && !this.record.ending?.isSettled) {
        if (isSetAside(this.record)) this.#setAside();
        else await this.#watch.begin();
      }
      // No step's function may run during a turn, where it would pass for the body.
      await microtasksEnded();
      for (let turns = 1; !this.isClosed && this.record.state === "running"; turns++) {
        const next = this.#advance();
        if (next === false) break;
        if (next !== true) await next;
        if (turns % turnsPerSlice === 0) await this.workflow.parts.host.barrier();
      }
    } catch (error) {
      this.#tryLater(error);
    }
    this.#watch?.end();
    if (this.#watch?.isComplete) this.#watch = undefined;
    this.#isDriving = false;
  }

  /** Gives the body up without another replay, so nothing is undone. */
  #setAside(): void {
    const { record: { id, losses }, workflow: { name, parts } } = this;
    parts.host.log.error("A workflow's body keeps killing its host, and is set aside", {
      workflow: name,
      id,
      losses,
      remedy: "Fix the body and run `mycnet workflows retry <workflow> <id>`, or `cancel --force`.",
    });
    this.#rest("stuck", { reason: `the body has failed: ${setAsideReason(losses!)}` });
  }

  /** Does the next piece of work. Returns false if there is none for now. */
  #advance(): Promise<void> | boolean {
    const { record, workflow } = this;
    if (record.ending?.isSettled) return this.#finish(record.ending);
    if (this.#replay !== undefined) return this.#replay.advance() ?? this.#plan(this.#replay);
    const version = workflow.versions.get(record.version);
    if (version === undefined) return this.#lackVersion();
    const input = readInput(version.definition, record);
    // A run that is cancelled before its first step needs no input.
    const needsInput = record.ending === undefined || this.steps.length > 0;
    if (typeof input === "string") {
      if (needsInput) return this.#rest("blocked", { reason: input });
    } else if (record.isInputUnparsed) this.store.save(Object.assign(record, inputOf(input)));
    const replay = new Replay(version, this.steps, record.retriedAfter);
    this.#replay = replay;
    this.#renames = new RenameGuard(this, replay, () => workflow.parts.host.barrier());
    probe?.replaying?.(this, replay);
    return startBody(this, replay, branchFailureLogger(workflow, record));
  }

  /** Blocks a run whose version is not hosted, unless it has been waiting to begin. */
  #lackVersion(): boolean {
    const { record, workflow } = this;
    const isUnbegun = !hasBegun(record, this.steps);
    if (isUnbegun && record.ending !== undefined) {
      record.ending.isSettled = true;
      return true;
    }
    const next = isUnbegun ? versionFrom(workflow.versions, record.version) : undefined;
    if (next !== undefined) {
      this.store.move(record, "running", { version: next });
      return true;
    }
    const reason = `the node "${workflow.parts.node}" does not host version ${record.version}`;
    return this.#rest("blocked", { reason });
  }

  /** Decides what follows once the body has got all outcomes. Returns false if nothing does. */
  #plan(replay: Replay): Promise<void> | boolean {
    const { record } = this;
    const reason = unsafeChange(replay, record, this.steps);
    if (reason !== undefined) return this.#rest("blocked", { reason });
    const trial = this.#renames!.review();
    if (trial !== undefined) return trial;
    const end = record.ending === undefined ? replay.end : undefined;
    const hasReturned = end !== undefined && end.state !== "failed";
    if (hasReturned && !this.#knowsFailedBranches) return this.#learnFailedBranches(replay);
    const conclusion = end && endingOf(this.workflow, replay, end);
    // Nothing of its last turn is stored, so that the fixed body can take that turn again.
    if (conclusion?.bug !== undefined) {
      logBug(this, conclusion.error);
      return this.#rest("blocked", { reason: conclusion.bug });
    }
    for (const step of replay.revised.splice(0)) this.store.saveStep(record, step);
    // A step that a deploy has added may stand between the body and an undo.
    const missed = replay.unreached.values().find(needsUndo);
    this.#takeOpenedSteps(replay, record.ending === undefined || missed !== undefined);
    this.#applyEffects(replay);
    if (conclusion !== undefined) {
      if (conclusion.ending.state === "failed") logFailure(this, conclusion.error);
      this.end(conclusion.ending);
    }
    // One of the new steps has exceeded a limit.
    if (record.ending === undefined && replay.end !== undefined) return true;
    if (record.ending !== undefined && !this.#windDown(missed)) {
      const reason = `the step "${missed!.name}" must be undone, but the body now waits before it`;
      return this.#rest("blocked", { reason });
    }
    if (this.#idle.size > 0) return this.#runDueTasks();
    if (this.#busy.size > 0) return false;
    if (record.ending === undefined) replay.fail(endlessWait(replay));
    else if (isRollingBack(record)) return this.#rollBack(replay, record.ending);
    else record.ending.isSettled = true;
    return true;
  }

  /** The runtime reports a promise that nothing has awaited only after the body's turn. */
  async #learnFailedBranches({ rejections }: Replay): Promise<void> {
    await this.store.beforeFlush();
    // The last turn may have awaited it after all.
    if (rejections.unawaited.size > 0) await rejectionEventsFired(this.workflow.parts.host);
    this.#knowsFailedBranches = true;
  }

  /**
   * Keeps only the tasks that a run whose body has ended still needs.
   * @param missed a step to undo that the body has not reached.
   * @returns false if no task can lead to that step.
   */
  #windDown(missed: StepRecord | undefined): boolean {
    for (const task of this.#idle) {
      if (missed !== undefined) task.leadsToUndo = true;
      else if (!outlastsBody(this.record, task)) this.#idle.delete(task);
    }
    return missed === undefined || this.#idle.values().some((it) => hasEffects(it.step));
  }

  /** Carries out what the body has done without a step. */
  #applyEffects(replay: Replay): void {
    const { effects } = replay;
    const { workflow } = this;
    publish(this, replay);
    for (const task of effects.wantedWaits.splice(0)) {
      if (task.step.index >= 0 && task.step.endedAt === undefined) this.#idle.add(task);
    }
    for (const task of effects.cancelled.splice(0)) this.#interrupt(task);
    if (!effects.hasRacedSignals || workflow.hasWarnedOfSignals) return;
    workflow.hasWarnedOfSignals = true;
    workflow.parts.host.log.warn(
      "A body waits for two signals at once, and may get them out of order",
      {
        workflow: workflow.name,
        remedy: "Wait for both with one run.receive, in a new version of the workflow.",
      },
    );
  }

  /** Tells a task in flight that the body has ended or has cancelled it. */
  #interrupt(task: Task): void {
    if (task.spec.kind === "job") task.abort?.(undefined);
    else if (isAborted(this.record, task)) task.interrupt?.();
  }

  /** Takes the steps that the body has reached, and stores the new ones. */
  #takeOpenedSteps(replay: Replay, takesNew: boolean): void {
    for (const task of replay.opened.splice(0)) {
      const { step } = task;
      if (step.index < 0) {
        if (!takesNew) continue;
        if (this.bytes > workflowLimits.historyBytes) {
          const message =
            `the results before ${taskLabel(task)} have ${this.bytes} bytes; the limit ` +
            `is ${workflowLimits.historyBytes}; use run.continueAsNew or child workflows`;
          replay.fail(new MycnetError("too_large", message));
          continue;
        }
        step.dueAt = deadlineOf(this.record, task);
        step.index = this.steps.length;
        this.steps.push(step);
        this.store.addStep(this.record, step);
      }
      if (step.endedAt === undefined) this.#idle.add(task);
    }
  }

  /** Acts on the due tasks in the order of their times, so that an outage changes no race. */
  #runDueTasks(): boolean {
    const { record, store: { time }, workflow: { parts } } = this;
    if (parts.isDraining) return this.#rest("waiting", { wakesAt: time });
    const due: { readonly task: Task; readonly at: number }[] = [];
    let wakesAt = Infinity;
    for (const task of this.#idle) {
      if (isNeedless(record, task)) {
        this.#idle.delete(task);
        continue;
      }
      const at = dueTime(record, task, time, this.#host);
      if (at <= time) due.push({ task, at });
      else wakesAt = Math.min(wakesAt, at);
    }
    if (this.#idle.size === 0) return true;
    due.sort((a, b) => a.at - b.at);
    const lateMs = due.length === 0 ? 0 : this.#host.lateSignalsMs(record.id);
    const certain = lateMs === 0 ? due : withoutTimeouts(record, due, this.#idle);
    if (certain.length < due.length) wakesAt = Math.min(wakesAt, time + Math.ceil(lateMs));
    let hasOutcome = false;
    for (const { task } of this.#order.admit(certain, this.#idle)) {
      // The body may end on that outcome, and leave the signal to the run that continues it.
      if (hasOutcome && task.spec.kind === "signal") break;
      // Later outcomes wait too, or they would win a race against the signal.
      const reason = this.#runTask(task);
      if (reason !== undefined) return this.#rest("blocked", { reason });
      hasOutcome ||= !this.#busy.has(task);
    }
    if (hasOutcome) return true;
    if (this.#busy.size > 0 || this.#order.isWaiting) {
      this.#timer?.[Symbol.dispose]();
      if (wakesAt === Infinity) return false;
      this.#timer = parts.host.after(Math.min(wakesAt - time, maxSleepMs), () => this.wake());
      return false;
    }
    const stuck = this.#idle.values().find((it) => it.progress.isStuck);
    if (stuck !== undefined) return this.#rest("stuck", { reason: stuckReason(stuck) });
    if (this.#awaitsNewerHost()) wakesAt = Math.min(wakesAt, time + newerHostPollMs);
    return this.#rest("waiting", { wakesAt: wakesAt === Infinity ? undefined : wakesAt });
  }

  /** True if the run has a signal that only newer code knows. Nothing else would wake it there. */
  #awaitsNewerHost(): boolean {
    const { signals = {} } = this.#replay!.version.definition.workflow;
    const hasUnknown = this.record.inbox?.some(([name]) => !Object.hasOwn(signals, name));
    return hasUnknown === true && this.shard.requestNewerHost();
  }

  /** Returns the reason if the task's signal cannot be read by this code. */
  #runTask(task: Task): string | undefined {
    const entry = isWithdrawn(this.record, task) ? undefined : signalFor(this.record, task);
    if (entry === undefined) {
      this.#startOrSettle(task);
      return undefined;
    }
    const { definition } = this.#replay!.version;
    const signal = readSignal(definition, entry[0], this.store.signal(this.record, entry));
    if (typeof signal === "string") return signal;
    this.#takeSignal(task, entry, signal.bytes);
    return undefined;
  }

  #startOrSettle(task: Task): void {
    const { spec: { kind }, step: { reply } } = task;
    this.#idle.delete(task);
    if (isWithdrawn(this.record, task)) {
      return this.settle(task, { error: storedError(cancelledError(task)) });
    }
    if (reply !== undefined && kind === "job") {
      const end = endOfJob(task);
      if (!(end instanceof Promise)) return this.#endRemote(task, end);
      return this.#track(task, end.then((it) => this.#endRemote(task, it)));
    }
    if (reply?.isUncertain) {
      return this.#endRemote(task, { kind: "unrecorded", error: restoredError(reply.error!) });
    }
    if (reply || kind === "sleep" || kind === "signal") return this.settle(task, reply ?? {});
    const isRemote = kind === "job" || kind === "child";
    this.#track(task, isRemote ? request(this, task) : attempt(this, task));
  }

  #takeSignal(task: Task, entry: InboxEntry, value: Uint8Array): void {
    const { store } = this;
    const [name, , , ticket] = entry;
    this.#idle.delete(task);
    store.atomically(() => {
      store.removeSignal(this.record, entry);
      if (!task.spec.namesSignal) return this.settle(task, { value });
      task.step.ticket = ticket;
      this.settle(task, { value: encode({ name, value: decode(value) }) });
    });
  }

  /** Makes the stored reply of a job or child the outcome of its step. */
  #endRemote(task: Task, end: AttemptEnd): void {
    if (this.isClosed) return;
    task.step.reply = undefined;
    if (end.kind === "completed") return this.settle(task, { value: end.value });
    recordFailure(this, task, end);
    if (task.step.isStuck) this.#idle.add(task);
  }

  /** Counts a task as in flight until its work has ended. */
  #track(task: Task, work: Promise<void>): void {
    this.#busy.add(task);
    work.then(() => {
      task.abort = undefined;
      this.#busy.delete(task);
      if (task.progress.endedAt === undefined) this.#idle.add(task);
      this.wake();
    }, (error) => this.#tryLater(error));
  }

  /** Adds the next task of a rollback. */
  #rollBack(replay: Replay, ending: Ending): boolean {
    // These are children that the code no longer has.
    for (const step of replay.unreached.values()) {
      if (step.kind !== "child" || !step.sent || step.endedAt !== undefined) continue;
      this.#idle.add({ spec: { kind: step.kind, name: step.name }, step, progress: step });
    }
    if (this.#idle.size > 0) return true;
    if (this.#undos === undefined) {
      this.#undos = [...replay.reached.values()].filter((it) => needsUndo(it.step))
        .sort((a, b) => a.step.order! - b.step.order!);
      // If that step has taken effect, undoing the earlier ones would be wrong, here or in a parent.
      const step = unhandledFailures(this.record, this.steps).find((it) => it.isUncertain);
      ending.isUncertain = step && true;
      if (step && this.#undos.length > 0) {
        return this.#rest("stuck", { reason: stuckReason({ step, progress: step }) });
      }
    }
    if (this.#undos.length === 0) ending.isSettled = true;
    else this.#idle.add(undoOf(this.#undos.pop()!));
    return true;
  }

  async #finish(ending: Ending): Promise<void> {
    const { state, value, fields, version, steps, error } = ending;
    const failedStep = steps?.[0];
    const { record, store } = this;
    this.#watch?.end();
    const reporting = isRollingBack(record) ? undefined : reportUnawaited(this, this.#replay);
    const unawaited = reporting && await reporting;
    // A run that is continuing as new can still be cancelled.
    if (this.isClosed || record.ending !== ending) return;
    const abandoned = isRollingBack(record) ? undefined : reportAbandoned(this, this.#replay);
    if (state === "continued") {
      this.close();
      store.discardSteps(record);
      const next = {
        number: store.nextNumber(),
        seed: hashOf(record.seed),
        ...inputOf({ bytes: value!, fields }),
        version,
        continuedAt: store.time,
        retriedAfter: undefined,
        publishedTurn: undefined,
        redoneTurns: undefined,
        emittingSteps: undefined,
      };
      this.#rest("waiting", { ...next, ending: undefined, wakesAt: store.time });
      return;
    }
    if (record.parent !== undefined) {
      store.save(record);
      await notifyParent(this, record).catch((error) => {
        if (!record.ending?.isDetached) throw error;
      });
    }
    const reason = failedStep === undefined
      ? unawaited ?? abandoned
      : `the step "${this.steps[failedStep].name}" failed: ${error!.message}`;
    if (this.isClosed) return;
    if (state === "completed") logUnreceived(this);
    this.#rest(state, { reason });
  }

  /** Leaves the state `running`, unless a task is in flight. */
  #rest(state: RunState, fields: Partial<RunRecord>): false {
    if (this.#busy.size > 0 && !this.isClosed) return false;
    this.#timer?.[Symbol.dispose]();
    this.#watch?.end();
    this.store.move(this.record, state, fields);
    this.#host.rested(this);
    return false;
  }

  /** A row could not be read, or the parent did not answer. */
  #tryLater(error: unknown): void {
    if (this.isClosed) return;
    this.#watch?.end();
    this.close(error);
    logProblem(this.workflow, this.record, "warn", "A run failed to advance", errorFields(error));
    this.workflow.report(
      `a run of "${this.workflow.name}" cannot go on; this node's log has the error`,
    );
    this.#rest("waiting", { wakesAt: retryTime(this, 3) });
  }
}
