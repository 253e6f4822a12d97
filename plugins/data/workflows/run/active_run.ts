/**
 * Drives one run while it is in memory.
 *
 * The run's loop (`#drive`) alternates between two kinds of work:
 *
 * - It gives the body the next stored outcome (replay.ts), until the body has had them all.
 * - It then _plans_ (`#plan`): it checks that the code still fits the stored steps, stores the new
 *   steps, and starts the tasks that are due.
 *
 * A task that ends wakes the loop. When no task is in flight or due, the run leaves the state
 * `running`, and its shard drops it from memory.
 *
 * A wait for a signal is a task too. It is due when the inbox has such a signal, or at its timeout
 * (schedule.ts), and ends with the signal's value or without one.
 *
 * When the body ends or the run is cancelled, the run gets an `ending`. It then waits for the tasks
 * that it still needs, and after a failure or a cancellation undoes its steps in reverse order. The
 * ending is then _settled_, and `#finish` stores the final state.
 *
 * The loop's calls, from the top:
 *
 *   #advance      #startReplay, one more turn, #plan, or #finish once the ending is settled
 *   #plan         #storeTurn, then #runDueTasks, or #windDown if the run has an ending
 *   #windDown     #runDueTasks for the tasks that are still needed, then #rollBack or settling
 *   #runDueTasks  #runInOrder for those that are due, and #waitUntil if none has an outcome yet
 */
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
  isUnstored,
  needsUndo,
  type Outcome,
  type RunRecord,
  type StepRecord,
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
import { runAttempt } from "./attempt.ts";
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
import { type AttemptEnd, isPausedLoser, recordFailure } from "./failures.ts";
import { probe } from "./probe.ts";
import { notifyParent, retryTime, sendRemoteRequest } from "./remote.ts";
import { RenameGuard } from "./renames.ts";
import { type BodyEnd, endlessWait, Replay } from "./replay.ts";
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
/** A run that has failed to advance backs off as a request does after this many failures. */
const assumedFailures = 3;
/** The longest timer, in ms, because the wall clock may jump. */
export const maxSleepMs = 60_000;

/** What the loop does next: go on, stop until it is woken, or go on when the promise resolves. */
type Next = "continue" | "pause" | Promise<void>;

/** A task whose time has come. */
interface DueTask {
  readonly task: Task;
  readonly at: number;
}

/** The shard of a run. */
export interface RunHost
  extends Pick<TaskOwner, "workflow" | "shard" | "store" | "jobs" | "children">, StepWatch {
  readonly changes: RunChanges;
  /** Returns for how long a signal that is committed may still be on its way to a run, in ms. */
  lateSignalsMs(id: string): number;
  /** The run's state is no longer `running`. */
  stoppedRunning(run: ActiveRun): void;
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
  readonly #shardRuns: RunHost;
  /** The tasks without an outcome that wait: for their time, a signal, a reply or an operator. */
  readonly #waiting = new Set<Task>();
  /** The tasks with an attempt or a request in flight. */
  readonly #inFlight = new Set<Task>();
  readonly #outcomeOrder: OutcomeOrder;
  #replay: Replay | undefined;
  #renameGuard: RenameGuard | undefined;
  /** The steps that are still to undo, the next one last. */
  #undos: Task[] | undefined;
  #timer: Disposable | undefined;
  #isDriving = false;
  /** True once the rejections that the body has left unhandled are known. */
  #knowsFailedBranches = false;
  /** Set after a crash, to find out whether this body was its cause. */
  #bodyWatch: BodyWatch | undefined;

  constructor(shardRuns: RunHost, record: RunRecord, steps: StepRecord[]) {
    this.#shardRuns = shardRuns;
    this.workflow = shardRuns.workflow;
    this.shard = shardRuns.shard;
    this.store = shardRuns.store;
    this.jobs = shardRuns.jobs;
    this.children = shardRuns.children;
    this.#outcomeOrder = new OutcomeOrder(shardRuns.jobs, () => this.wake());
    this.record = record;
    this.steps = steps;
    this.bytes = steps.reduce((sum, it) => sum + (it.value?.length ?? 0), 0);
  }

  /** Starts the loop, unless it is running. */
  wake(): void {
    if (!this.#isDriving) void this.#drive();
  }

  /** Makes the run record the next turns of its body, which may have killed a host. */
  watchBody(): void {
    this.#bodyWatch = new BodyWatch(this, this.steps);
  }

  acquireSlot(isolation: Isolation, signal: AbortSignal): Promise<SuspectSlot> {
    return this.#shardRuns.acquireSlot(this.record, isolation, signal);
  }

  /**
   * Gives the run its ending, and interrupts the tasks in flight. It finishes when they have ended.
   */
  end(ending: Ending): void {
    this.record.ending = ending;
    this.#endFailureReport();
    this.store.save(this.record);
    for (const task of this.#inFlight) this.#interrupt(task);
    this.#shardRuns.changes.changed(this.record.id);
  }

  replied(): void {
    this.#shardRuns.changes.changed(this.record.id);
  }

  /** Gives up the tasks in flight. Nothing is thrown into the body. */
  close(reason?: unknown): void {
    this.isClosed = true;
    this.#bodyWatch?.close();
    this.#timer?.[Symbol.dispose]();
    for (const task of this.#inFlight) task.abort?.(reason);
  }

  block(reason: string): void {
    this.#shardRuns.block(this.record, reason);
  }

  /** Stores a task's outcome. A step's outcome, unlike an undo's, is also queued for the body. */
  settle(task: Task, { value, error }: Outcome): void {
    const { step, progress } = task;
    progress.value = value;
    progress.error = error;
    progress.endedAt = this.store.time;
    progress.isUncertain = error && progress.isUncertain;
    progress.node = undefined;
    progress.losses = undefined;
    progress.isWaiting = undefined;
    progress.isStuck = undefined;
    this.#endFailureReport();
    // A retry waits as long again for a signal that has timed out.
    progress.dueAt = step.kind === "signal" ? step.dueAt : undefined;
    step.reply = undefined;
    step.isLate = error !== undefined && this.record.ending !== undefined ? true : undefined;
    this.bytes += value?.length ?? 0;
    // For an undo, `progress` is `step.undo`.
    if (progress === step) this.#replay!.ended(step);
    this.store.saveStep(this.record, step);
    probe?.settled(this, task);
  }

  #endFailureReport(): void {
    if (this.workflow.failingTask?.id === this.record.id) this.workflow.failingTask = undefined;
  }

  async #drive(): Promise<void> {
    this.#isDriving = true;
    try {
      if (this.#bodyWatch && !this.record.ending?.isSettled) {
        if (isSetAside(this.record)) this.#setAside();
        else await this.#bodyWatch.begin();
      }
      // No step's function may run during a turn, where it would pass for the body.
      await microtasksEnded();
      for (let turns = 1; !this.isClosed && this.record.state === "running"; turns++) {
        const next = this.#advance();
        if (next === "pause") break;
        if (next !== "continue") await next;
        if (turns % turnsPerSlice === 0) await this.workflow.parts.host.barrier();
      }
    } catch (error) {
      this.#tryLater(error);
    }
    this.#bodyWatch?.end();
    if (this.#bodyWatch?.isComplete) this.#bodyWatch = undefined;
    this.#isDriving = false;
  }

  /**
   * Makes a run stuck whose body keeps killing its host. It is not replayed, so nothing is undone.
   */
  #setAside(): void {
    const { record: { id, losses }, workflow: { name, parts } } = this;
    parts.host.log.error("A workflow's body keeps killing its host, and is set aside", {
      workflow: name,
      id,
      losses,
      remedy: "Fix the body and run `mycnet workflows retry <workflow> <id>`, or `cancel --force`.",
    });
    this.#stopRunning("stuck", { reason: `the body has failed: ${setAsideReason(losses!)}` });
  }

  #advance(): Next {
    const { record } = this;
    if (record.ending?.isSettled) return this.#finish(record.ending);
    if (this.#replay !== undefined) return this.#replay.advance() ?? this.#plan(this.#replay);
    return this.#startReplay();
  }

  /** Runs the body's first turn, or blocks the run if the hosted code cannot read it. */
  #startReplay(): Next {
    const { record, workflow } = this;
    const version = workflow.versions.get(record.version);
    if (version === undefined) return this.#handleMissingVersion();
    const input = readInput(version.definition, record);
    // A run that is cancelled before its first step needs no input.
    const needsInput = record.ending === undefined || this.steps.length > 0;
    const isUnreadable = typeof input === "string";
    if (isUnreadable) {
      if (needsInput) return this.#stopBlocked(input);
    } else if (record.isInputUnparsed) {
      Object.assign(record, inputOf(input));
      this.store.save(record);
    }
    const replay = new Replay(version, this.steps, record.retriedAfter);
    this.#replay = replay;
    this.#renameGuard = new RenameGuard(this, replay, () => workflow.parts.host.barrier());
    probe?.replaying?.(this, replay);
    return startBody(this, replay, branchFailureLogger(workflow, record));
  }

  /** Blocks a run whose version is not hosted. One that has not begun takes the next higher version. */
  #handleMissingVersion(): Next {
    const { record, workflow } = this;
    const isUnbegun = !hasBegun(record, this.steps);
    if (isUnbegun && record.ending !== undefined) {
      record.ending.isSettled = true;
      return "continue";
    }
    const next = isUnbegun ? versionFrom(workflow.versions, record.version) : undefined;
    if (next !== undefined) {
      this.store.move(record, "running", { version: next });
      return "continue";
    }
    const reason = `the node "${workflow.parts.node}" does not host version ${record.version}`;
    return this.#stopBlocked(reason);
  }

  /** Decides what follows once the body has got all outcomes. */
  #plan(replay: Replay): Next {
    const { record } = this;
    const change = unsafeChange(replay, record, this.steps);
    if (change !== undefined) return this.#stopBlocked(change);
    // A new step may be a stored one under another name, which a dry run of the body finds out.
    const dryRun = this.#renameGuard!.review();
    if (dryRun !== undefined) return dryRun;
    // A step that a deploy has added may stand between the body and a step to undo.
    const unreachedUndo = replay.unreached.values().find(needsUndo);
    // A run that has its ending already, as after a cancellation, ignores how its body ends.
    const bodyEnd = record.ending === undefined ? replay.end : undefined;
    if (bodyEnd !== undefined) return this.#endWithBody(replay, bodyEnd, unreachedUndo);

    this.#storeTurn(replay, unreachedUndo);
    if (record.ending !== undefined) return this.#windDown(replay, unreachedUndo);
    const hasExceededLimit = replay.end !== undefined;
    if (hasExceededLimit) return "continue";
    if (this.#hasTasks) return this.#runDueTasks();
    replay.fail(endlessWait(replay));
    return "continue";
  }

  /** Turns what the body has returned or thrown into the run's ending. */
  #endWithBody(replay: Replay, bodyEnd: BodyEnd, unreachedUndo: StepRecord | undefined): Next {
    const hasReturned = bodyEnd.state !== "failed";
    if (hasReturned && !this.#knowsFailedBranches) return this.#learnFailedBranches(replay);
    const { ending, error, bug } = endingOf(this.workflow, replay, bodyEnd);
    // Nothing of the body's last turn is stored, so that the fixed body can take that turn again.
    if (bug !== undefined) {
      logBug(this, error);
      return this.#stopBlocked(bug);
    }
    this.#storeTurn(replay, unreachedUndo);
    if (ending.state === "failed") logFailure(this, error);
    this.end(ending);
    return this.#windDown(replay, unreachedUndo);
  }

  /** Stores the steps and effects of the last turn. A step beyond a limit fails the body. */
  #storeTurn(replay: Replay, unreachedUndo: StepRecord | undefined): void {
    for (const step of replay.revised.splice(0)) this.store.saveStep(this.record, step);
    const takesNewSteps = this.record.ending === undefined || unreachedUndo !== undefined;
    this.#takeOpenedSteps(replay, takesNewSteps);
    this.#applyEffects(replay);
  }

  /** Runs the tasks that a run with an ending still needs, then its undos, and then settles it. */
  #windDown(replay: Replay, unreachedUndo: StepRecord | undefined): Next {
    const { record } = this;
    if (unreachedUndo === undefined) {
      for (const task of this.#waiting) {
        if (!outlastsBody(record, task)) this.#waiting.delete(task);
      }
    } else {
      // Only the body knows the undo's function, so its open steps must run to lead it there.
      for (const task of this.#waiting) task.leadsToUndo = true;
      const onlyWaits = !this.#waiting.values().some((it) => hasEffects(it.step));
      if (onlyWaits) {
        const { name } = unreachedUndo;
        const reason = `the step "${name}" must be undone, but the body now waits before it`;
        return this.#stopBlocked(reason);
      }
    }
    if (this.#hasTasks) return this.#runDueTasks();
    if (isRollingBack(record)) return this.#rollBack(replay, record.ending!);
    record.ending!.isSettled = true;
    return "continue";
  }

  get #hasTasks(): boolean {
    return this.#waiting.size > 0 || this.#inFlight.size > 0;
  }

  /**
   * Waits until Deno has reported the body's unhandled rejections, which it does only after the
   * turn.
   */
  async #learnFailedBranches({ rejections }: Replay): Promise<void> {
    await this.store.beforeFlush();
    // The last turn may have handled a rejection that was reported earlier.
    if (rejections.unawaited.size > 0) await rejectionEventsFired(this.workflow.parts.host);
    this.#knowsFailedBranches = true;
  }

  /** Carries out what the body has done without a step. */
  #applyEffects(replay: Replay): void {
    const { effects } = replay;
    const { workflow } = this;
    publish(this, replay);
    for (const task of effects.wantedWaits.splice(0)) {
      if (!isUnstored(task.step) && task.step.endedAt === undefined) this.#waiting.add(task);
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
      if (isUnstored(step)) {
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
      if (step.endedAt === undefined) this.#waiting.add(task);
    }
  }

  /** Acts on the due tasks in the order of their times, so that an outage changes no race. */
  #runDueTasks(): Next {
    if (this.#waiting.size === 0) return "pause"; // All tasks are in flight.
    const { record, store: { time }, workflow: { parts } } = this;
    if (parts.isDraining) return this.#stopRunning("waiting", { wakesAt: time });
    const due: DueTask[] = [];
    let wakesAt = Infinity;
    for (const task of this.#waiting) {
      if (isNeedless(record, task)) {
        this.#waiting.delete(task);
        continue;
      }
      if (this.#isPaused(task)) continue;
      const at = dueTime(record, task, time, this.#shardRuns);
      if (at <= time) due.push({ task, at });
      else wakesAt = Math.min(wakesAt, at);
    }
    if (this.#waiting.size === 0) return "continue"; // All were needless, so plan again.
    due.sort((a, b) => a.at - b.at);
    // A timeout is put off while a signal that was committed in time may still be on its way.
    const lateMs = due.length === 0 ? 0 : this.#shardRuns.lateSignalsMs(record.id);
    const runnable = lateMs === 0 ? due : withoutTimeouts(record, due, this.#waiting);
    if (runnable.length < due.length) {
      wakesAt = Math.min(wakesAt, time + Math.ceil(lateMs));
    }
    return this.#runInOrder(runnable) ?? this.#waitUntil(wakesAt, time);
  }

  /** True for a loser of a race that is left alone for now, since the body may still want it. */
  #isPaused(task: Task): boolean {
    if (this.record.ending !== undefined || task.isCancelledByBody) return false;
    return isPausedLoser(task) || this.#replay!.branches.holdsBack(task);
  }

  /** Starts or ends due tasks. Returns undefined if that gives the body no new outcome. */
  #runInOrder(due: readonly DueTask[]): Next | undefined {
    let hasOutcome = false;
    // An outcome is put off while a job may have ended before it, without the run knowing yet.
    for (const { task } of this.#outcomeOrder.admit(due, this.#waiting)) {
      // The body may continue as new on the earlier outcome, and must then leave the signal in the
      // inbox.
      if (hasOutcome && task.spec.kind === "signal") break;
      const blockReason = this.#runTask(task);
      // An unreadable signal blocks the later outcomes too, or they would win a race against it.
      if (blockReason !== undefined) return this.#stopBlocked(blockReason);
      hasOutcome ||= !this.#inFlight.has(task);
    }
    return hasOutcome ? "continue" : undefined;
  }

  /**
   * Waits in memory while work is in flight, and otherwise as a stored run.
   * @param wakesAt `Infinity` if no task has a time.
   */
  #waitUntil(wakesAt: number, time: number): "pause" {
    const { parts } = this.workflow;
    if (this.#inFlight.size > 0 || this.#outcomeOrder.isWaiting) {
      this.#timer?.[Symbol.dispose]();
      if (wakesAt === Infinity) return "pause";
      this.#timer = parts.host.after(Math.min(wakesAt - time, maxSleepMs), () => this.wake());
      return "pause";
    }
    const stuck = this.#waiting.values().find((it) => it.progress.isStuck && !this.#isPaused(it));
    if (stuck !== undefined) return this.#stopRunning("stuck", { reason: stuckReason(stuck) });
    if (this.#awaitsNewerHost()) wakesAt = Math.min(wakesAt, time + newerHostPollMs);
    return this.#stopRunning("waiting", { wakesAt: wakesAt === Infinity ? undefined : wakesAt });
  }

  /**
   * Requests a move of the shard if the run has a signal that only newer code knows, and returns
   * true if the shard will move. Nothing but its timer would wake the run on the new host.
   */
  #awaitsNewerHost(): boolean {
    const { signals = {} } = this.#replay!.version.definition.workflow;
    const hasUnknown = this.record.inbox?.some(({ name }) => !Object.hasOwn(signals, name));
    return hasUnknown === true && this.shard.requestNewerHost();
  }

  /**
   * Starts or ends a due task. Returns why the run must block, if the task's signal cannot be read.
   */
  #runTask(task: Task): string | undefined {
    const entry = isWithdrawn(this.record, task) ? undefined : signalFor(this.record, task);
    if (entry === undefined) {
      this.#startOrSettle(task);
      return undefined;
    }
    const { definition } = this.#replay!.version;
    const { name } = entry;
    const signal = readSignal(definition, name, this.store.signal(this.record, entry));
    if (typeof signal === "string") return signal;
    this.#takeSignal(task, entry, signal.bytes);
    return undefined;
  }

  /**
   * Ends a task whose outcome is known, such as by the `reply` of its job or child, or starts it.
   */
  #startOrSettle(task: Task): void {
    const { spec: { kind }, step: { reply } } = task;
    this.#waiting.delete(task);
    if (isWithdrawn(this.record, task)) {
      return this.settle(task, { error: storedError(cancelledError(task)) });
    }
    if (reply !== undefined && kind === "job") {
      const end = endOfJob(task);
      if (!(end instanceof Promise)) return this.#endRemote(task, end);
      return this.#track(task, end.then((it) => this.#endRemote(task, it)));
    }
    // The child has failed, but may have taken effect.
    if (reply?.isUncertain) {
      return this.#endRemote(task, { kind: "unrecorded", error: restoredError(reply.error!) });
    }
    if (reply || kind === "sleep" || kind === "signal") return this.settle(task, reply ?? {});
    const isRemote = kind === "job" || kind === "child";
    this.#track(task, isRemote ? sendRemoteRequest(this, task) : runAttempt(this, task));
  }

  #takeSignal(task: Task, entry: InboxEntry, value: Uint8Array): void {
    const { store } = this;
    const { name, ticket } = entry;
    this.#waiting.delete(task);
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
    if (task.step.isStuck) this.#waiting.add(task);
  }

  /** Counts a task as in flight until its work has ended. */
  #track(task: Task, work: Promise<void>): void {
    this.#inFlight.add(task);
    work.then(() => {
      task.abort = undefined;
      this.#inFlight.delete(task);
      if (task.progress.endedAt === undefined) this.#waiting.add(task);
      this.wake();
    }, (error) => this.#tryLater(error));
  }

  /** Adds the next task of a rollback. */
  #rollBack(replay: Replay, ending: Ending): Next {
    // First cancel the running children that the code no longer has.
    for (const step of replay.unreached.values()) {
      if (step.kind !== "child" || !step.sent || step.endedAt !== undefined) continue;
      this.#waiting.add({ spec: { kind: step.kind, name: step.name }, step, progress: step });
    }
    if (this.#waiting.size > 0) return "continue";
    if (this.#undos === undefined) {
      this.#undos = [...replay.reached.values()].filter((it) => needsUndo(it.step))
        .sort((a, b) => a.step.order! - b.step.order!);
      // If a step without a result may have taken effect, undoing the earlier ones could be wrong, here or in
      // a parent. So an operator decides.
      const uncertain = this.steps.find((it) => it.isUncertain);
      ending.isUncertain = uncertain === undefined ? undefined : true;
      if (uncertain !== undefined && this.#undos.length > 0) {
        const cause = stuckReason({ step: uncertain, progress: uncertain });
        const reason =
          `the run is to end as ${ending.state}, but nothing is undone yet, since ${cause}`;
        return this.#stopRunning("stuck", { reason });
      }
    }
    if (this.#undos.length === 0) ending.isSettled = true;
    else this.#waiting.add(undoOf(this.#undos.pop()!));
    return "continue";
  }

  /** Reports a settled ending to the parent and stores the final state, or continues as new. */
  async #finish(ending: Ending): Promise<void> {
    const { state } = ending;
    const { record, store } = this;
    this.#bodyWatch?.end();
    const reporting = isRollingBack(record) ? undefined : reportUnawaited(this, this.#replay);
    const unawaited = reporting && await reporting;
    // A run that is continuing as new can still be cancelled.
    if (this.isClosed || record.ending !== ending) return;
    const abandoned = isRollingBack(record) ? undefined : reportAbandoned(this, this.#replay);
    if (state === "continued") return this.#continueAsNew(ending);
    if (record.parent !== undefined) {
      store.save(record);
      await notifyParent(this, record).catch((error) => {
        if (!record.ending?.isDetached) throw error;
      });
    }
    const reason = this.#describeFailedStep(ending) ?? unawaited ?? abandoned;
    if (this.isClosed) return;
    if (state === "completed") logUnreceived(this);
    this.#stopRunning(state, { reason });
  }

  #describeFailedStep({ steps: failedIndexes, error }: Ending): string | undefined {
    const index = failedIndexes?.at(0);
    if (index === undefined) return undefined;
    return `the step "${this.steps[index].name}" failed: ${error!.message}`;
  }

  /** Discards the steps, and lets the run start again with a new input and new idempotency keys. */
  #continueAsNew({ value, fields, version }: Ending): void {
    const { record, store } = this;
    this.close();
    store.discardSteps(record);
    this.#stopRunning("waiting", {
      number: store.nextNumber(),
      seed: hashOf(record.seed),
      ...inputOf({ bytes: value!, fields }),
      version,
      continuedAt: store.time,
      retriedAfter: undefined,
      publishedTurn: undefined,
      redoneTurns: undefined,
      emittingSteps: undefined,
      ending: undefined,
      wakesAt: store.time,
    });
  }

  #stopBlocked(reason: string): "pause" {
    return this.#stopRunning("blocked", { reason });
  }

  /**
   * Leaves the state `running`. While a task is in flight it only pauses: the task's end wakes the
   * loop, which then decides again.
   */
  #stopRunning(state: RunState, fields: Partial<RunRecord>): "pause" {
    if (this.#inFlight.size > 0 && !this.isClosed) return "pause";
    this.#timer?.[Symbol.dispose]();
    this.#bodyWatch?.end();
    if (state !== "waiting") this.#endFailureReport();
    this.store.move(this.record, state, fields);
    this.#shardRuns.stoppedRunning(this);
    return "pause";
  }

  /**
   * Drops the run from memory and retries it later, as when a row is unreadable or the parent is
   * down.
   */
  #tryLater(error: unknown): void {
    if (this.isClosed) return;
    this.#bodyWatch?.end();
    this.close(error);
    logProblem(this.workflow, this.record, "warn", "A run failed to advance", errorFields(error));
    this.workflow.report(
      `a run of "${this.workflow.name}" cannot go on; this node's log has the error`,
    );
    this.#stopRunning("waiting", { wakesAt: retryTime(this, assumedFailures) });
  }
}
