/**
 * The `run` object that a workflow's body gets. Its methods check their arguments, and describe
 * each step to the replay (replay.ts), which returns a promise of the step's outcome.
 *
 * A body may call them only during a turn: while it runs on from an outcome that the replay has
 * given it. A call at any other time could not be replayed, and blocks the run. Steps without a
 * name of their own, such as waits for signals, are numbered: `@<kind>#<count>`.
 *
 * The methods differ in how they report a mistake during a turn, which fails the run:
 * - One that returns a promise goes through `guardPromise`, and returns one that never settles.
 * - One that returns nothing (`runEffect`) or a number (`record`) throws the error too.
 */
import { decode } from "@mycnet/protocols/codec";
import {
  checkQueue,
  checkWorkflow,
  detached,
  durationIn,
  type HandlerLog,
  invalidOption,
  jobDelay,
  lazyFields,
  type Logger,
  oneOf,
  option,
  type OptionRule,
  parseDuration,
  type QueueDefinition,
  validateStrictly,
  type WorkflowDefinition,
  workflowLimits,
  type WorkflowRun,
} from "../../../../core/mod.ts";
import { jobName, priorities, userId } from "../../shared/jobs.ts";
import { hasOldRules, maxTime } from "../state/records.ts";
import { encodeValue, hashOf, signalSchema } from "../state/values.ts";
import { BodyPromise } from "./body_promise.ts";
import { formerNames } from "./changes.ts";
import { EffectCalls } from "./effect_calls.ts";
import { SignalWaits } from "./signal_waits.ts";
import { probe } from "./probe.ts";
import { RecordedGlobals } from "./recorded_globals.ts";
import { foreignAwait, type Replay } from "./replay.ts";
import type { BodyOwner, StepSpec, Task } from "./task.ts";
import { bodyLog, logProblem } from "./logging.ts";

type Options = StepSpec["options"];
/** The value of a step of `run.receive`. */
type StoredSignal = { readonly name: string; readonly value: unknown };
type Until = number | string | Date;

const undo = option.function;
const deployRules = { isNew: option.boolean, renamedFrom: formerNames };
const retryRules = {
  attempts: option.count,
  backoff: durationIn("0s", "36500d"),
  undo,
  ...deployRules,
};
const rules: Record<string, Record<string, OptionRule>> = {
  step: { ...retryRules, timeout: durationIn("1ms", "24d"), abortable: option.boolean },
  transaction: { ...retryRules, timeout: durationIn("1ms", "5m") },
  job: {
    key: jobName,
    priority: oneOf(priorities),
    abortable: option.boolean,
    undo,
    ...deployRules,
  },
  child: { id: option.string, undo, ...deployRules },
  signal: { timeout: jobDelay },
  receive: { timeout: jobDelay },
};
const signalNames: OptionRule = {
  expected: 'a list of signals, such as ["add", "pay"]',
  accepts: (it) => option.strings.accepts(it) && (it as string[]).length > 0,
};

const withLog = lazyFields<HandlerLog>("log");

/** Runs the first turn of a body. See `Replay.start`. */
export function startBody(
  owner: BodyOwner,
  replay: Replay,
  unhandled: (error: unknown) => void,
): Promise<void> {
  const { record } = owner;
  const globals = hasOldRules(record) ? undefined : new RecordedGlobals(owner, replay);
  const body = () => replay.version.body(decode(record.input), runApi(owner, replay));
  return replay.start(body, unhandled, globals);
}

/** Returns the `run` object. Its methods may be destructured. */
function runApi(owner: BodyOwner, replay: Replay): WorkflowRun {
  const effects = new EffectCalls(replay, owner.record);
  const calls = new BodyCalls(owner, replay, effects);
  const localStep =
    (kind: "step" | "transaction") => (name: string, work: () => unknown, options: Options) =>
      calls.reach(kind, name, options, () => {
        check(kind, name, "the second argument", work, option.function);
        return { kind, name, work, options, context: replay.rejections.stepContext() };
      });
  const remoteStep = (kind: "job" | "child") =>
  (
    name: string,
    target: QueueDefinition & WorkflowDefinition,
    value: unknown,
    options: Options,
  ) =>
    calls.reach(kind, name, options, () => {
      (kind === "job" ? checkQueue : checkWorkflow)(`run.${kind}("${name}")`, target);
      const input = encodeValue(value, () => `the input of the step "${name}"`);
      return { kind, name, target, input, options, context: replay.rejections.stepContext() };
    });
  const api: Record<Exclude<keyof WorkflowRun, "log">, unknown> = {
    id: owner.record.id,
    step: localStep("step"),
    transaction: localStep("transaction"),
    job: remoteStep("job"),
    child: remoteStep("child"),
    sleep: (name: string, until: Until) =>
      calls.reach("sleep", name, undefined, () => {
        check("sleep", name, "the second argument", until, jobDelay);
        return { kind: "sleep", name, dueAt: calls.timeOf(until) };
      }),
    signal: (name: string, options: Options) => calls.signal(name, options),
    receive: (names: readonly string[], options: Options) => calls.receive(names, options),
    cancel: (name: string) => calls.runEffect("cancel", () => effects.cancel(name)),
    setStatus: (status: unknown) => calls.runEffect("setStatus", () => effects.setStatus(status)),
    emit: (event: unknown) => calls.runEffect("emit", () => effects.emit(event)),
    now: (name?: string) => calls.record("now", name),
    random: (name?: string) => calls.record("random", name),
    continueAsNew: (value: unknown, next = replay.version.definition) =>
      calls.guardPromise("continueAsNew", () => {
        checkWorkflow("run.continueAsNew", next);
        replay.continueAsNew(value, next);
        return neverSettles();
      }),
  };
  return withLog(api, calls) as WorkflowRun;
}

/** Implements the methods of `run` for one replay. */
class BodyCalls {
  readonly #owner: BodyOwner;
  readonly #replay: Replay;
  /** The number of unnamed steps of each kind. */
  readonly #counts = new Map<string, number>();
  readonly #effects: EffectCalls;
  readonly #waits: SignalWaits;
  /** The number of calls outside a turn. */
  #lateCalls = 0;

  constructor(owner: BodyOwner, replay: Replay, effects: EffectCalls) {
    this.#effects = effects;
    this.#waits = new SignalWaits(replay, hasOldRules(owner.record));
    this.#owner = owner;
    this.#replay = replay;
  }

  get log(): Logger {
    return bodyLog(this.#owner, this.#replay);
  }

  /**
   * Runs a method that returns a promise. A mistake ends the body with a promise that never
   * settles. It is not thrown, since a loop that caught it would block the node.
   */
  guardPromise(method: string, call: () => Promise<unknown>): Promise<unknown> {
    if (!this.#replay.isInTurn) {
      this.#lateCalls++;
      // A loop that catches these rejections is stopped in the same way after many calls.
      const isLooping = this.#lateCalls > workflowLimits.steps;
      return isLooping ? neverSettles() : Promise.reject(this.#reportLateCall(method));
    }
    if (this.#replay.end !== undefined) return neverSettles();
    try {
      return call();
    } catch (error) {
      this.#replay.fail(error);
      return neverSettles();
    }
  }

  /** Validates a step that the body has reached, and returns the promise of its outcome. */
  reach(
    kind: StepSpec["kind"],
    name: string,
    options: Options,
    describe: () => StepSpec,
  ): Promise<unknown> {
    return this.guardPromise(kind, () => {
      // In a dry run, the arguments may be made-up results (dry_run.ts), which would fail the
      // checks.
      if (this.#replay.hasPlaceholders) {
        return this.#addStep({ kind, name: `${name}`, options });
      }
      check(kind, name, "the name", name, userId);
      if (options !== undefined) {
        validateStrictly<object>(`run.${kind}("${name}")`, options, rules[kind]);
      }
      return this.#addStep(describe());
    });
  }

  #addStep(spec: StepSpec): Promise<unknown> {
    const { record, store } = this.#owner;
    const outcome = this.#replay.reach(spec, store.time);
    // A run of release 9 gets plain promises, whose branches are not tracked.
    return hasOldRules(record) ? outcome : BodyPromise.ofStep(this.#replay.branches, outcome);
  }

  /**
   * Returns the end of a wait. A number may be `at - Date.now()`, and a body's clock stands still
   * at its last outcome. So a number counts from the time that the body has seen.
   */
  timeOf(until: Until): number {
    if (until instanceof Date) return until.getTime();
    const { time } = this.#owner.store;
    if (typeof until === "number") return timeAfter(this.#replay.shownTime ?? time, until);
    return timeAfter(time, parseDuration(until));
  }

  signal(signal: string, options: Options): Promise<unknown> {
    return this.guardPromise("signal", () => {
      check("signal", signal, "the name", signal, userId);
      return this.#awaitSignal("signal", [signal], options);
    });
  }

  receive(names: readonly string[], options: Options): Promise<unknown> {
    return this.guardPromise("receive", () => {
      check("receive", undefined, "the first argument", names, signalNames);
      return this.#awaitSignal("receive", [...names], options);
    });
  }

  /** Runs a method that returns nothing. A mistake ends the body, and is thrown too. */
  runEffect(method: string, call: () => void): void {
    if (!this.#replay.isInTurn) throw this.#reportLateCall(method);
    try {
      if (this.#replay.end !== undefined || this.#replay.hasPlaceholders) return;
      // `detached` allows randomness: an event's schema may draw an id, which the body never sees.
      detached(call);
    } catch (error) {
      this.#replay.fail(error);
      throw error;
    }
  }

  /** Adds the step that waits for one of some signals. Only `receive` says which one has come. */
  #awaitSignal(
    method: "signal" | "receive",
    signals: readonly string[],
    options: Options,
  ): Promise<unknown> {
    const replay = this.#replay;
    const { time } = this.#owner.store;
    const namesSignal = method === "receive";
    if (options !== undefined) {
      validateStrictly<object>(`run.${method}("${signals[0]}")`, options, rules[method]);
    }
    for (const signal of signals) signalSchema(replay.version.definition, signal);
    const dueAt = options?.timeout === undefined ? undefined : this.timeOf(options.timeout);
    const name = this.#nextName(`${method}:${signals[0]}`);
    const received = replay.reach({ kind: "signal", name, signals, namesSignal, dueAt }, time);
    const task = replay.reached.get(name)!;
    const named = (signal: unknown) =>
      signal && this.#resultOfReceive(task, signal as StoredSignal);
    return this.#waits.add(task, received, () => namesSignal ? received.then(named) : received);
  }

  /**
   * Returns the result of `run.receive`. If the code has changed to other signals, the run blocks.
   */
  #resultOfReceive({ spec, step }: Task, { name, value }: StoredSignal): unknown {
    if (!spec.signals!.includes(name)) {
      this.#replay.mismatch ??=
        `"${step.name}" has received the signal "${name}", which it no longer waits for`;
      return neverSettles();
    }
    const effects = this.#effects;
    return {
      name,
      value,
      reply: (value: unknown) =>
        this.runEffect("reply", () => effects.reply(name, step.ticket, value)),
      refuse: (reason: string) =>
        this.runEffect("refuse", () => effects.refuse(step.ticket, reason)),
    };
  }

  /** Implements `run.now` and `run.random`, whose values are stored for the replays. */
  record(kind: "now" | "random", name: string | undefined): number {
    if (!this.#replay.isInTurn) throw this.#reportLateCall(kind);
    try {
      if (name !== undefined) check(kind, name, "the name", name, userId);
      name ??= this.#nextName(kind);
      if (kind === "now") this.#replay.shownTime = undefined;
      const { record: { seed }, store: { time } } = this.#owner;
      const value = kind === "random"
        ? randomOf(seed, name)
        : probe?.now?.(this.#owner, name, time) ?? time;
      return this.#replay.record({ kind, name }, time, value);
    } catch (error) {
      this.#replay.fail(error);
      throw error;
    }
  }

  #nextName(kind: string): string {
    const count = (this.#counts.get(kind) ?? 0) + 1;
    this.#counts.set(kind, count);
    return `@${kind}#${count}`;
  }

  /** Logs a call outside a turn, blocks the run, and returns the error for the caller. */
  #reportLateCall(method: string): Error {
    const { workflow, record } = this.#owner;
    const error = foreignAwait(
      `run.${method} was called inside a step, or after awaiting something else`,
    );
    logProblem(workflow, record, "warn", "A workflow cannot be replayed", {
      reason: error.message,
    });
    // A run that has left memory meanwhile would never see the error.
    this.#owner.block(error.message);
    return Object.assign(error, { nonRetryable: true, breaksRunRule: true });
  }
}

function timeAfter(start: number, ms: number): number {
  return Math.min(maxTime, start + Math.max(0, Math.ceil(ms)));
}

function neverSettles(): Promise<never> {
  return new Promise(() => {});
}

function check(kind: string, name: unknown, what: string, value: unknown, rule: OptionRule): void {
  if (rule.accepts(value)) return;
  const shown = typeof name === "string" ? JSON.stringify(name.slice(0, 200)) : "";
  throw invalidOption(`run.${kind}(${shown})`, `${what} must be ${rule.expected}`);
}

/**
 * Returns a number in [0, 1) from 52 bits of a hash. Like the idempotency keys it is derived from
 * the seed, so that a restored run repeats a step with the same values.
 */
function randomOf(seed: string, name: string): number {
  return parseInt(hashOf(seed, name).slice(0, 13), 16) / 16 ** 13;
}
