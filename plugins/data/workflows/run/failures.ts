/**
 * Decides what follows a failed attempt of a step or an undo:
 *
 * - A retry after a backoff, while attempts are left.
 * - Then the error goes to the body.
 * - But the task becomes _stuck_, and waits for an operator, if it is an undo, or if its effect is
 *   _uncertain_ and matters: it has an undo, or is a transaction.
 *
 * A _task_ is a step or its undo. A _loss_ is an attempt during which the host crashed. A task with
 * several in a row is a _suspect_, and runs apart from others. If it crashes a host even then, it
 * is _set aside_: it becomes stuck too.
 */
import {
  errorFields,
  MycnetError,
  parseDuration,
  partsOf,
  retryLaterOf,
} from "../../../../core/mod.ts";
import { retryDelayMs } from "../../shards/engines/retry_delay.ts";
import {
  isCulprit,
  type Isolation,
  isolationOf,
  setAsideReason,
} from "../../../shared/calls/suspects.ts";
import { hasUnknownOutcome } from "../../../shared/calls/unknown_outcome.ts";
import { shortageDelayMs, shortageRetryMs } from "../../../shared/node/memory_shortage.ts";
import { isCancelled, needsCertainty } from "./cancellation.ts";
import { storedError } from "../state/values.ts";
import { maxTime, type Progress } from "../state/records.ts";
import { isUndo, type Task, type TaskOwner } from "./task.ts";
import { logProblem } from "./logging.ts";

/**
 * A failed attempt.
 *
 * | kind                     | has the step taken effect? | retried |
 * |--------------------------|----------------------------|---------|
 * | `failed`                 | not in this attempt        | yes     |
 * | `postponed`              | not in this attempt        | yes, without using an attempt |
 * | `aborted`                | not in this attempt        | if an earlier one may have |
 * | `fatal`                  | no                         | no      |
 * | `unknown`, `interrupted` | perhaps                    | yes     |
 * | `moved`                  | perhaps                    | yes, without using an attempt |
 * | `unrecorded`             | perhaps                    | no      |
 */
export interface Failure {
  readonly kind:
    | "failed"
    | "postponed"
    | "aborted"
    | "fatal"
    | "unknown"
    | "interrupted"
    | "moved"
    | "unrecorded";
  readonly error: unknown;
}

/** How an attempt has ended. */
export type AttemptEnd = Failure | {
  readonly kind: "completed";
  readonly value: Uint8Array | undefined;
};

const stepAttempts = 5;
const undoAttempts = 10;
const defaultBackoffMs = 1000;
/** How often a transaction that has no attempts left asks whether its last one has committed. */
const commitChecks = 10;
/** The number of a task's latest failures that its timeline keeps. */
const maxFailures = 5;
const maxReasonLength = 500;

/** Classifies an error that a step has thrown. */
export function failureOf(error: unknown): Failure {
  const { code, nonRetryable } = partsOf(error, "code", "nonRetryable");
  if (nonRetryable === true || code === "application") return { kind: "fatal", error };
  if (retryLaterOf(error, 0) !== undefined) return { kind: "postponed", error };
  return { kind: hasUnknownOutcome(error) ? "unknown" : "failed", error };
}

/** Returns how often a task's function may run. */
export function attemptsOf(task: Task): number {
  return isUndo(task) ? undoAttempts : task.spec.options?.attempts ?? stepAttempts;
}

/** True if a task may run twice. A step with `attempts: 1` never does. */
export function isRepeatable(task: Task): boolean {
  return task.spec.kind === "transaction" || attemptsOf(task) > 1;
}

/** Returns how an attempt of a task is kept apart from other suspects, if it is. */
export function isolationOfAttempt(task: Task, attempt: number): Isolation | undefined {
  return isolationOf(task.progress.losses, attempt >= attemptsOf(task));
}

/** Stores the end of an attempt that an earlier primary has started. */
export function recordInterruption(owner: TaskOwner, task: Task): void {
  const { store, record, workflow } = owner;
  const { step, progress, progress: { node, attempts, isWaiting, isLost } } = task;
  const wasAlone = isolationOfAttempt(task, attempts) === "alone";
  if (isLost) progress.losses = (progress.losses ?? 0) + 1;
  const hasKilledHost = isLost && wasAlone && isCulprit(progress.losses!, isWaiting);
  if (!hasKilledHost) {
    const message = `the attempt was interrupted, because "${node}" failed or gave up the run`;
    const error = new MycnetError("unavailable", message);
    // A planned move of the shard uses up no attempt, unless the step may run only once.
    const kind = !isLost && isRepeatable(task) ? "moved" : "interrupted";
    return recordFailure(owner, task, { kind, error });
  }
  noteFailure(owner, task, new MycnetError("unavailable", setAsideReason(progress.losses!)));
  progress.isUncertain = true;
  progress.isStuck = true;
  store.saveStep(record, step);
  workflow.parts.host.log.error(
    `${isUndo(task) ? "An undo" : "A step"} keeps killing its host, and is set aside`,
    {
      workflow: workflow.name,
      id: record.id,
      step: step.name,
      losses: progress.losses,
      remedy: "Fix it and run `mycnet workflows retry <workflow> <id>`, or `skip` it.",
    },
  );
}

/** Adds a failed attempt to the timeline and the log. `recordFailure` also decides what follows. */
export function noteFailure(
  { workflow, store, record }: TaskOwner,
  task: Task,
  error: unknown,
): void {
  const { parts } = workflow;
  const { progress, progress: { failures = [], node = parts.node } } = task;
  const reason = storedError(error).message.slice(0, maxReasonLength);
  progress.failures = [...failures, { node, reason, at: store.time }].slice(-maxFailures);
  endAttempt(progress);
  workflow.attempts.failed++;
  const fields = { step: task.step.name, ...errorFields(error) };
  logProblem(workflow, record, "warn", "An attempt of a step failed", fields);
}

/**
 * Clears the marks of a running attempt, so that no later primary takes it for an interrupted one.
 */
function endAttempt(progress: Progress): void {
  progress.node = undefined;
  progress.isWaiting = undefined;
  progress.isLost = undefined;
}

/**
 * Returns how long a task waits if its attempt does not count, as after a `RetryLaterError`.
 * Returns undefined if it counts.
 */
function postponementMs(
  { workflow, record, store }: TaskOwner,
  task: Task,
  { kind, error }: Failure,
): number | undefined {
  if (kind === "moved") return 0;
  // A cancelled task must run out of attempts, or it could keep its run from ending.
  if (isCancelled(record, task)) return undefined;
  if (kind === "postponed") return retryLaterOf(error, store.time)?.delayMs ?? shortageRetryMs;
  if (kind !== "failed" || !isRepeatable(task)) return undefined;
  const work = `${workflow.name}/${record.id}/${task.step.name}`;
  return shortageDelayMs(workflow.parts.host, work, error);
}

function postpone({ store, record }: TaskOwner, { step, progress }: Task, delayMs: number): void {
  progress.attempts--;
  progress.dueAt = Math.min(maxTime, store.time + delayMs);
  store.saveStep(record, step);
}

/** True if a task may have taken effect after this failure, and the run needs to know. */
function isUncertainAfter({ record }: TaskOwner, task: Task, kind: Failure["kind"]): boolean {
  if (kind === "fatal" || !needsCertainty(record, task)) return false;
  const hadNoEffect = kind === "failed" || kind === "postponed" || kind === "aborted";
  if (!hadNoEffect) return true;
  // A refused connection says nothing about an earlier attempt, whose effect would need its undo.
  const { spec, step, progress } = task;
  return Boolean(progress.isUncertain && step.hasUndo && spec.kind !== "transaction");
}

/** Stores a failed attempt and its consequence. */
export function recordFailure(owner: TaskOwner, task: Task, { kind, error }: Failure): void {
  const { progress } = task;
  const postponedMs = postponementMs(owner, task, { kind, error });
  const isPostponed = postponedMs !== undefined;
  const isCleanAbort = kind === "aborted" && !progress.isUncertain;
  if (isPostponed || isCleanAbort) endAttempt(progress);
  else noteFailure(owner, task, error);
  // An attempt that has ended by itself breaks a series of crashes.
  if (kind !== "interrupted" && kind !== "moved") progress.losses = undefined;
  progress.isUncertain = isUncertainAfter(owner, task, kind) || undefined;
  if (isPostponed) return postpone(owner, task, postponedMs);
  if (mayRetry(task, kind)) progress.dueAt = nextAttemptTime(owner, task, { kind, error });
  else if (needsOperator(task)) progress.isStuck = true;
  else return owner.settle(task, { error: storedError(error) });
  owner.store.saveStep(owner.record, task.step);
}

function mayRetry(task: Task, kind: Failure["kind"]): boolean {
  if (kind === "fatal" || kind === "unrecorded") return false;
  const { spec, progress } = task;
  const mayHaveCommitted = spec.kind === "transaction" && progress.isUncertain;
  return progress.attempts < attemptsOf(task) + (mayHaveCommitted ? commitChecks : 0);
}

/** An attempt that its host's end has interrupted is repeated without a backoff. */
function nextAttemptTime(
  { store, workflow }: TaskOwner,
  { spec, progress }: Task,
  { kind, error }: Failure,
): number {
  const initialMs = parseDuration(spec.options?.backoff ?? defaultBackoffMs);
  const waitMs = retryLaterOf(error, store.time)?.delayMs ??
    retryDelayMs(initialMs, progress.attempts, workflow.parts.host.random());
  return store.time + (kind === "interrupted" ? 0 : Math.ceil(waitMs));
}

/**
 * True if a task without further attempts becomes stuck, and does not give its error to the body.
 */
function needsOperator(task: Task): boolean {
  if (isUndo(task)) return true;
  const effectMatters = task.step.hasUndo === true || task.spec.kind === "transaction";
  return task.progress.isUncertain === true && effectMatters;
}
