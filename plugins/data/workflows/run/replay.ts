/**
 * Runs a workflow's body against its stored steps.
 *
 * The body advances in turns: it gets one outcome, and runs until its microtasks have ended. Each
 * outcome has an _order_, its number in the run. A first execution and a replay get the same
 * decoded outcomes in the same order, so they cannot differ, even in a race.
 *
 * The body _reaches_ a step when it calls `run.step` or a sibling. The step is then matched with a
 * stored one by name, or else is new. After a deploy, a new step may be _added_ at a place that the
 * run has passed, and a stored step may stay _unreached_. If the difference is unsafe, the replay
 * stops with a `mismatch`.
 *
 * A replay runs no step. active_run.ts does that, and reports each outcome with `ended`.
 *
 * Say that "a" and "b" run in parallel, and "b" ends first: "b" gets order 0, and "a" order 1. In a
 * replay, both are `#undelivered` and `unreached` at first. The first turn (-1) reaches them, which
 * makes them `#ready`. Turn 0 then delivers "b", and turn 1 "a".
 */
import {
  microtasksEnded,
  MycnetError,
  partsOf,
  shortLived,
  type WorkflowDefinition,
  workflowLimits,
} from "../../../../core/mod.ts";
import { decode, encode } from "@mycnet/protocols/codec";
import { countOutcomes, isUnstored, needsUndo, type StepRecord } from "../state/records.ts";
import { type BodyGlobals, enterTurn, leaveTurn } from "./body_globals.ts";
import { Branches } from "./branches.ts";
import { Effects } from "./effects.ts";
import { restoredError } from "../state/values.ts";
import { BodyRejections } from "./rejections.ts";
import { isIgnored, type StepSpec, type Task, type Version } from "./task.ts";

/** How a body has ended. */
export type BodyEnd =
  | { readonly state: "completed"; readonly value: unknown }
  /** `isThrown` is false if the body has broken a rule or a limit. */
  | { readonly state: "failed"; readonly error: unknown; readonly isThrown: boolean }
  | { readonly state: "continued"; readonly value: unknown; readonly next: WorkflowDefinition };

/** A step that the body has reached. */
class ReachedStep implements Task {
  readonly spec: StepSpec;
  readonly step: StepRecord;
  readonly progress: StepRecord;
  readonly outcome: PromiseWithResolvers<unknown> = Promise.withResolvers();
  abort: Task["abort"];
  interrupt: Task["interrupt"];
  declare isCancelledByBody?: true;
  declare isReplaced?: boolean;
  declare isAbandoned?: true;
  declare isUnawaited?: boolean;
  declare isLoser?: boolean;

  constructor(spec: StepSpec, step: StepRecord) {
    this.spec = shortLived(spec);
    this.step = step;
    this.progress = step;
  }
}

/** A step of a dry run. It may have a made-up result, which need not be plain data. */
export interface DryStep extends StepRecord {
  placeholder?: unknown;
}

/** The errors that were passed to bodies, with their steps. */
const stepErrors = new WeakMap<object, StepRecord>();

/** Returns the indexes of the steps that have caused an error. */
export function stepsOfError(error: unknown): number[] {
  const causes = new Set([error]);
  // The loop also visits the errors that it adds.
  for (const it of causes) {
    const { cause, errors } = partsOf(it, "cause", "errors");
    if (causes.size >= workflowLimits.steps) continue;
    for (const inner of [cause, errors].flat()) causes.add(inner);
  }
  return [...causes].flatMap((it) => stepErrors.get(it as object)?.index ?? []);
}

/** Returns the error for a body that goes on between turns. */
export function foreignAwait(what: string): MycnetError {
  const message =
    `${what}; a body may await only the promises of \`run\`, so move other work into run.step`;
  return new MycnetError("invalid_argument", message);
}

/** Returns the error for a body that waits although none of its steps is open. */
export function endlessWait({ effects: { replacedSignal } }: Replay): MycnetError {
  if (replacedSignal === undefined) return foreignAwait("the body waits for something else");
  const message = `the body awaits a wait for the signal "${replacedSignal}" that a newer one ` +
    "has replaced; await one after the other";
  return new MycnetError("invalid_argument", message);
}

/** One execution of a body. A run that has to wait drops it, and creates another when it wakes. */
export class Replay {
  readonly version: Version;
  /** The steps that the body has reached, by name. */
  readonly reached: Map<string, ReachedStep> = new Map();
  /** The stored steps that the body has not reached, by name. */
  readonly unreached: Map<string, StepRecord> = new Map();
  /** The reached steps that are new or have no outcome, until the run takes them. */
  readonly opened: Task[] = [];
  /** The stored steps whose `change` is different now, until the run stores them. */
  readonly revised: StepRecord[] = [];
  /** The body's rejected promises that nothing has awaited. */
  readonly rejections: BodyRejections = new BodyRejections();
  readonly branches: Branches = new Branches();
  /** The step whose end is the body's clock. A step that a deploy has added does not count. */
  latestStep: StepRecord | undefined;
  /** The time that `Date` has shown in this turn, unless the body has used `run.now` since. */
  shownTime: number | undefined;
  end: BodyEnd | undefined;
  /** The first sign that the code no longer fits the stored steps. The run then blocks. */
  mismatch: string | undefined;
  isInTurn = false;
  /** True once a dry run has given the body a made-up result. */
  hasPlaceholders = false;
  readonly effects: Effects = new Effects();
  /** The order of the outcome with which the latest turn began, or -1. */
  turn = -1;
  /** True if that outcome is of a step that a deploy has added. */
  followsAddition = false;
  /** The stored steps whose outcome the body has not got, by order. */
  readonly #undelivered = new Map<number, StepRecord>();
  /** The reached steps that have an outcome which the body has not got, by order. */
  readonly #ready = new Map<number, ReachedStep>();
  /** The orders of the outcomes that came after their steps had lost a race and were abandoned. */
  readonly #withheld = new Set<number>();
  /** The reached steps that a deploy has added, until the body gets their outcomes. */
  readonly #added = new Set<ReachedStep>();
  /** The reached steps that are stored under a former name, by that name. */
  readonly #renamed = new Map<string, ReachedStep>();
  /** The number of outcomes on which earlier executions of the body are known to have acted. */
  readonly #actedOutcomes: number;
  /** True during a turn at a place that the run has been past, so that a new step is an addition. */
  #isRetracing = true;
  /** True if an earlier execution has stored a step, and so has taken the first turn. */
  readonly #hasRunBefore: boolean;
  /** The number of outcomes at an operator's last retry, since which the path may differ. */
  readonly #retriedAfter: number;
  /** The number of the run's outcomes, and so the order of the next. */
  #outcomeCount: number;
  /** The highest order that the body has got. */
  #highestDelivered = -1;
  /** No ready step has a lower order. */
  #lowestReady = 0;
  /**
   * `now` or `random`, if the body has made a new unnamed call of it after a stored one. If a
   * stored step follows, a deploy has added that call, and the stored values may go to the wrong
   * calls.
   */
  #addedValueKind: string | undefined;
  /** The recorded clock and the other globals that the body sees. */
  #globals: BodyGlobals | undefined;
  /** What the body has returned. It becomes `end` once the steps that it has left behind have ended. */
  #returned: BodyEnd | undefined;

  constructor(version: Version, steps: readonly StepRecord[], retriedAfter = 0) {
    this.#retriedAfter = retriedAfter;
    this.#outcomeCount = countOutcomes(steps);
    // A run without an open step was interrupted before its body could act on its last outcome.
    const hasOpenStep = steps.some((it) => it.endedAt === undefined);
    // A step's `after` is the number of outcomes that the run had when the step started.
    const lastStart = steps.reduce((last, it) => Math.max(last, it.after), 0);
    this.#actedOutcomes = hasOpenStep ? this.#outcomeCount : lastStart;
    this.#hasRunBefore = steps.length > 0;
    this.version = version;
    for (const step of steps) {
      this.unreached.set(step.name, step);
      if (step.order !== undefined) this.#undelivered.set(step.order, step);
    }
  }

  /** True while the body waits at a place that the run has been past. */
  get isCatchingUp(): boolean {
    return this.#added.size > 0 || this.#ready.size > 0;
  }

  /** True if an earlier execution has been past the place of the latest turn. */
  get isRepeatingTurn(): boolean {
    return this.turn < 0 ? this.#hasRunBefore : this.#isRetracing;
  }

  /** The errors of the branches that nothing has awaited, unless the run has the old rules. */
  get unawaitedErrors(): unknown[] {
    return this.#hasOldRules ? [] : [...this.rejections.unawaited.values()];
  }

  /** True for a run of release 9, which sees the real globals, and ends as soon as it returns. */
  get #hasOldRules(): boolean {
    return this.#globals === undefined;
  }

  /** Runs the first turn. @param unhandled takes the error of a branch that nothing awaits yet. */
  start(
    body: () => unknown,
    unhandled: (error: unknown) => void,
    globals?: BodyGlobals,
  ): Promise<void> {
    this.#globals = globals;
    this.rejections.onBranchFailure = unhandled;
    return this.#runTurn(() =>
      Promise.try(() => this.rejections.start(body)).then(
        (value) => this.#complete(value),
        (error) => {
          this.end ??= { state: "failed", error, isThrown: true };
        },
      )
    );
  }

  /** Runs the next turn, or returns undefined if the body has to wait. */
  advance(): Promise<void> | undefined {
    if (this.end !== undefined || this.mismatch !== undefined) return undefined;
    const task = this.#nextToDeliver();
    if (task === undefined) return undefined;
    const step: DryStep = task.step;
    const order = step.order!;
    this.#highestDelivered = Math.max(this.#highestDelivered, order);
    this.#ready.delete(order);
    this.#undelivered.delete(order);
    this.#added.delete(task);
    if (task.isAbandoned) {
      this.#withheld.add(order);
      return Promise.resolve();
    }
    this.turn = order;
    this.followsAddition = step.change === "added";
    this.branches.deliver(task.outcome.promise);
    const isLatest = step.endedAt! >= (this.latestStep?.endedAt ?? 0);
    if (isLatest && !this.followsAddition) this.latestStep = step;
    this.#isRetracing = order < this.#actedOutcomes || step.change === "added";
    if (step.error === undefined) {
      return this.#runTurn(() =>
        task.outcome.resolve(step.value ? decode(step.value) : step.placeholder)
      );
    }
    const error = restoredError(step.error);
    stepErrors.set(error, step);
    return this.#runTurn(() => this.rejections.rejectStep(task.outcome, error));
  }

  /** Ends the body because it has broken a rule or a limit. */
  fail(error: unknown): void {
    this.end ??= { state: "failed", error, isThrown: false };
  }

  /** Ends the body with a new input. Only the steps that it has left behind go on. */
  continueAsNew(value: unknown, next: WorkflowDefinition): void {
    this.#returned ??= { state: "continued", value, next };
    this.#endIfFinished();
  }

  /** True if a step has an outcome that the body has not got. */
  isUndelivered({ order }: StepRecord): boolean {
    return order !== undefined && (this.#ready.has(order) || this.#withheld.has(order));
  }

  /** Returns the promise of a step. @throws for a repeated name, and at the limit. */
  reach(spec: StepSpec, time: number): Promise<unknown> {
    const task = this.#match(spec, time);
    this.branches.add(task, task.outcome.promise);
    if (task.step.change === "added") this.#added.add(task);
    if (task.step.order !== undefined) this.#makeReady(task);
    return task.outcome.promise;
  }

  /** Returns the stored value of `run.now` or `run.random`. The first execution records `value`. */
  record(spec: StepSpec, time: number, value: number): number {
    const { step } = this.#match(spec, time);
    if (step.endedAt !== undefined) return step.value ? decode(step.value) as number : value;
    step.value = encode(value);
    step.endedAt = time;
    // Unnamed calls are numbered, as in `@now#2`, so an added one shifts the values of the later
    // ones.
    const isUnnamed = spec.name.startsWith("@");
    if (isUnnamed && this.#retriedAfter === 0) {
      const first = this.reached.get(`@${spec.kind}#1`);
      const hasStoredSibling = first !== undefined && !isUnstored(first.step);
      if (hasStoredSibling) this.#addedValueKind = spec.kind;
    }
    return value;
  }

  /** Numbers a step's new outcome, and queues it for the body. */
  ended(step: StepRecord): void {
    if (step.order === undefined) {
      step.order = this.#outcomeCount;
      this.#outcomeCount++;
    }
    const task = this.#renamed.get(step.name) ?? this.reached.get(step.name);
    if (task !== undefined) this.#makeReady(task);
  }

  /** Returns the step whose outcome the body gets next, if it may get one now. */
  #nextToDeliver(): ReachedStep | undefined {
    if (this.#ready.size === 0) return undefined;
    while (!this.#ready.has(this.#lowestReady)) this.#lowestReady++;
    const order = this.#lowestReady;
    const task = this.#ready.get(order)!;
    // A step that runs again after a retry has its order, but no outcome yet.
    if (task.step.endedAt === undefined) return undefined;
    // A step that started after the previous outcome may follow from it, and cannot have raced it.
    const isParallelToPrevious = Math.max(task.step.after, this.#retriedAfter) < order;
    const raceWinner = isParallelToPrevious ? this.#undelivered.get(order - 1) : undefined;
    return raceWinner === undefined ? task : this.#nextOnWayTo(raceWinner, task);
  }

  /**
   * Keeps the winner of a race when a deploy has added a step before it.
   *
   * Say that "a" ended before the parallel "b", and the body now awaits a new step "x" before "a".
   * Only the outcome of "b" is ready, but delivering it would let "b" win. So "x" goes first.
   * @returns undefined while the body must wait for an added step.
   */
  #nextOnWayTo(winner: StepRecord, loser: ReachedStep): ReachedStep | undefined {
    const added = [...this.#added].filter((it) => !isIgnored(it));
    if (added.length === 0) return loser; // The winner was removed from the code.
    const ended = added.filter((it) => it.step.endedAt !== undefined);
    if (ended.length > 0) return ended.reduce((a, b) => a.step.order! < b.step.order! ? a : b);
    const mayNeverEnd = added.every(({ step }) =>
      step.kind === "signal" && step.dueAt === undefined
    );
    if (mayNeverEnd) {
      this.mismatch =
        `the step "${winner.name}" ended before the parallel step "${loser.step.name}", ` +
        "but the body now waits for a signal before it reaches it";
    }
    return undefined;
  }

  #complete(value: unknown): void {
    if (!this.isInTurn) {
      return this.fail(foreignAwait("the body returned after awaiting something else"));
    }
    this.#returned ??= { state: "completed", value };
    if (this.#hasOldRules) this.#endIfFinished();
  }

  /** Ends a body that has returned, once the steps that it has left behind have ended. */
  #endIfFinished(): void {
    if (this.#returned === undefined) return;
    if (!this.#hasOldRules) {
      this.branches.abandon();
      if (this.branches.hasUnfinishedStep) return;
    }
    this.end ??= this.#returned;
  }

  #makeReady(task: ReachedStep): void {
    this.#ready.set(task.step.order!, task);
    this.#lowestReady = Math.min(this.#lowestReady, task.step.order!);
  }

  /** Matches a reached step with its stored record, or creates a new record. */
  #match(spec: StepSpec, startedAt: number): ReachedStep {
    const { name, options } = spec;
    if (this.reached.has(name)) {
      const message =
        `the step name "${name}" is used twice; in a loop, add the round's number to it`;
      throw new MycnetError("invalid_argument", message);
    }
    if (this.reached.size >= workflowLimits.steps) {
      const message = `the step "${name}" exceeds the limit of ${workflowLimits.steps} steps; ` +
        "use run.continueAsNew or child workflows";
      throw new MycnetError("too_large", message);
    }
    if (this.#renamed.has(name)) {
      this.mismatch ??= `the body has a step "${name}", and another that is renamed from it`;
    }
    const stored = this.#findStored(spec);
    if (stored !== undefined) this.#markReached(stored, spec);
    const step = stored ?? this.#newStep(spec, startedAt);
    if (this.mismatch === undefined) step.hasUndo = options?.undo && true;
    const task = new ReachedStep(spec, step);
    this.reached.set(name, task);
    if (step.name !== name) this.#renamed.set(step.name, task);
    if (step.endedAt === undefined) this.opened.push(task);
    return task;
  }

  #newStep({ name, kind, dueAt }: StepSpec, startedAt: number): StepRecord {
    // How often the name occurs in the body's source, by which renames.ts recognizes a rename.
    const literals = this.version.countLiterals(name) || undefined;
    const step = shortLived<StepRecord>({
      name,
      kind,
      // It gets its index when the run stores it.
      index: -1,
      startedAt,
      after: this.#outcomeCount,
      attempts: 0,
      dueAt,
      literals,
    });
    if (this.#isRetracing && this.unreached.size > 0) step.change = "added";
    return step;
  }

  #markReached(step: StepRecord, spec: StepSpec): void {
    this.unreached.delete(step.name);
    if (step.change === "skipped") {
      step.change = undefined;
      this.revised.push(step);
    }
    // This step follows all outcomes that the body has got, including those of added steps.
    if (step.order === undefined) step.after = Math.max(step.after, this.#highestDelivered + 1);
    this.mismatch ??= this.#describeMismatch(step, spec);
  }

  /** A renamed step stays under its stored name, from which its idempotency key is derived. */
  #findStored({ name, options }: StepSpec): StepRecord | undefined {
    const stored = this.unreached.get(name);
    if (stored !== undefined || options?.renamedFrom === undefined) return stored;
    return [options.renamedFrom].flat().map((it) => this.unreached.get(it)).find(Boolean);
  }

  #describeMismatch(step: StepRecord, { name, kind, options }: StepSpec): string | undefined {
    if (step.kind !== kind) {
      return `the step "${name}" was run.${step.kind}, and is now run.${kind}`;
    }
    if (needsUndo(step) && options?.undo === undefined) {
      return `the step "${name}" has lost its undo`;
    }
    if (this.#addedValueKind === undefined) return undefined;
    return `a run.${this.#addedValueKind}() without a name was added before the step "${name}"`;
  }

  async #runTurn(resume: () => unknown): Promise<void> {
    this.isInTurn = true;
    this.shownTime = undefined;
    if (this.#globals !== undefined) enterTurn(this.rejections, this.#globals);
    resume();
    await microtasksEnded();
    leaveTurn(this.rejections);
    this.isInTurn = false;
    this.#endIfFinished();
  }
}
