/**
 * Calls the user's function of a step or an undo, and gives it its context.
 *
 * JavaScript cannot kill a function. So at a timeout, or when the run leaves this node, the attempt
 * is _aborted_: it ends at once with an unknown outcome, although the function may go on. A
 * cancellation only _interrupts_ it: the function's signal is aborted, and its end is still
 * awaited.
 */
import {
  abortSafely,
  errorFields,
  lazyFields,
  type Logger,
  MycnetError,
  parseDuration,
  type StepContext,
  type StepEmitter,
} from "../../../../core/mod.ts";
import { asStoredWork } from "../../../shared/calls/stored_work.ts";
import { isUnfinishedCall } from "../../../shared/calls/unknown_outcome.ts";
import { idempotencyKeyOf } from "../state/values.ts";
import { cancelledError } from "./cancellation.ts";
import { type AttemptEnd, failureOf } from "./failures.ts";
import { StepEvents } from "./publishing.ts";
import { encodeResult, isUndo, type Task, taskLabel, type TaskOwner } from "./task.ts";
import { runTransaction } from "./transaction.ts";
import { stepLog } from "./logging.ts";

const withGetters = lazyFields<Pick<StepContext, "idempotencyKey" | "signal" | "log">>(
  "idempotencyKey",
  "signal",
  "log",
);

/** One call of the function of a step or undo. */
export class RunningAttempt {
  readonly #owner: TaskOwner;
  readonly #task: Task;
  /** Copies, since the records may change while a function that was given up goes on. */
  readonly #seed: string;
  readonly #round: number | undefined;
  readonly #attempt: number;
  readonly #events: StepEvents;
  readonly #ended = Promise.withResolvers<AttemptEnd>();
  /** Created on demand, since it costs more than all else in an empty step. */
  #controller: AbortController | undefined;
  #isInterrupted = false;

  constructor(owner: TaskOwner, task: Task) {
    this.#owner = owner;
    this.#task = task;
    this.#seed = owner.record.seed;
    this.#round = task.step.round;
    this.#attempt = task.progress.attempts;
    this.#events = new StepEvents(owner, task);
  }

  /** See `StepContext`. */
  get idempotencyKey(): string {
    const named = { name: this.#task.step.name, round: this.#round };
    return idempotencyKeyOf({ seed: this.#seed }, named, isUndo(this.#task));
  }

  /** See `StepContext`. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    return this.#controller.signal;
  }

  /** See `StepContext.log`. */
  get log(): Logger {
    return stepLog(this.#owner, this.#task, this.#attempt);
  }

  /** Calls the function, and returns how it has ended. */
  async run(): Promise<AttemptEnd> {
    const task = this.#task;
    const context: StepContext & StepEmitter = withGetters({
      attempt: this.#attempt,
      emit: (event: unknown) => this.#events.emit(event),
    }, this);
    const abort = (error: unknown): void => this.#abort(error);
    task.abort = abort;
    task.interrupt = () => this.#interrupt();
    const { gate } = this.#owner.workflow.parts;
    // The gate holds new attempts back while a plugin restarts.
    if (gate.isHolding) await gate.opened({ signal: this.signal });
    using _timer = this.#startTimer();
    const work = (): Promise<AttemptEnd> =>
      task.spec.kind === "step"
        ? runStep(task, context)
        : runTransaction(this.#owner, task, context);
    const returned = gate.run(() => asStoredWork(() => ["step", this.idempotencyKey], work));
    // Whichever comes first, this or `#abort`, decides the end.
    returned.then((end) => {
      this.#ended.resolve(this.#isInterrupted ? asAborted(task, end) : end);
    }, abort);
    const end = await this.#ended.promise;
    this.#events.end(end.kind === "completed");
    task.interrupt = undefined;
    return end;
  }

  #startTimer(): Disposable | undefined {
    const { kind, options } = this.#task.spec;
    if (kind !== "step" || options?.timeout === undefined) return undefined;
    const ms = parseDuration(options.timeout);
    return this.#owner.workflow.parts.host.after(ms, () => {
      const message = `${taskLabel(this.#task)} exceeded its timeout of ${ms} ms`;
      this.#abort(new MycnetError("deadline_exceeded", message));
    });
  }

  #abort(error: unknown): void {
    this.#ended.resolve({ kind: "unknown", error });
    this.#abortSignal(error);
  }

  #interrupt(): void {
    this.#isInterrupted = true;
    this.#abortSignal(cancelledError(this.#task));
  }

  #abortSignal(reason: unknown): void {
    this.#controller ??= new AbortController();
    abortSafely(this.#controller, reason, (error) => {
      this.log.error("Abort listener of a step threw.", errorFields(error));
    });
  }
}

/** An attempt that was asked to abort and then throws has had no effect, unless its error says so. */
function asAborted(task: Task, end: AttemptEnd): AttemptEnd {
  if (end.kind === "completed" || end.kind === "unrecorded") return end;
  if (isUnfinishedCall(end.error)) return end;
  return { kind: "aborted", error: cancelledError(task) };
}

async function runStep(task: Task, context: StepContext): Promise<AttemptEnd> {
  let value: unknown;
  try {
    value = await task.spec.work!(context as never);
  } catch (error) {
    return failureOf(error);
  }
  return completion(task, value);
}

/**
 * Returns the end of an attempt that has taken effect: `unrecorded` if its result cannot be stored.
 */
export function completion(task: Task, value: unknown): AttemptEnd {
  try {
    return { kind: "completed", value: encodeResult(task, value) };
  } catch (error) {
    return { kind: "unrecorded", error };
  }
}
