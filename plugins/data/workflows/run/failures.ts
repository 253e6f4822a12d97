/**
 * Decides what follows a failed attempt of a step or an undo.
 *
 * An error that reaches the body may undo the whole run, so an outage alone must never send one:
 *
 * - A task without `attempts` is retried for 12 hours, and is then stuck: it waits for an operator.
 * - The error goes to the body if it forbids a retry, or if the step's `attempts` are used up.
 * - Even then the task is stuck if it is an undo, or if its effect is _uncertain_ and matters: it has
 *   an undo, or is a transaction.
 *
 * A task with several losses in a row is a suspect, and runs apart from others. If it crashes a
 * host even then, it is set aside: it becomes stuck too.
 */
import { shorten } from "@mycnet/protocols/text";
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
import { hasUnknownOutcome, isAnswerGone } from "../../../shared/calls/unknown_outcome.ts";
import { shortageDelayMs, shortageRetryMs } from "../../../shared/node/memory_shortage.ts";
import { isCancelled } from "./cancellation.ts";
import { storedError } from "../state/values.ts";
import { maxTime, type Progress } from "../state/records.ts";
import { isUndo, type Task, taskLabel, type TaskOwner } from "./task.ts";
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
  /** True if no retry can help, although nobody has decided that the task fails. */
  readonly needsOperator?: boolean | undefined;
}

/** How an attempt has ended. */
export type AttemptEnd = Failure | {
  readonly kind: "completed";
  readonly value: Uint8Array | undefined;
};

/** How long a task without `attempts` is retried, in ms. Its idempotency keys hold for longer. */
const retryForMs = 12 * 3_600_000;
/** The longest wait between its attempts, so that it goes on soon after an outage or a fix, in ms. */
const maxBackoffMs = 300_000;
/** After this many attempts, health names such a task, and it stops if nobody waits for it. */
const fewAttempts = 5;
/** How long health names it beyond the time of its next attempt, in ms. */
const reportMarginMs = 60_000;
/** The attempts of an undo whose step has `attempts`. */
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
  if (isAnswerGone(error)) return { kind: "unrecorded", error, needsOperator: true };
  if (nonRetryable === true || code === "application") return { kind: "fatal", error };
  if (retryLaterOf(error, 0) !== undefined) return { kind: "postponed", error };
  return { kind: hasUnknownOutcome(error) ? "unknown" : "failed", error };
}

/** Returns how often a task's function may run. It is `Infinity` if only time limits that. */
export function attemptsOf(task: Task): number {
  const attempts = task.spec.options?.attempts;
  if (attempts === undefined) return Infinity;
  return isUndo(task) ? undoAttempts : attempts;
}

/** True if a step that has lost a race gets no further attempt, until the body awaits it again. */
export function isPausedLoser(task: Task): boolean {
  const { isLoser, step, progress: { attempts, isStuck, isUncertain, node } } = task;
  if (!isLoser || node !== undefined) return false;
  if (isStuck) return !(isUncertain && effectMatters(task));
  if (isUncertain || step.target !== undefined) return false;
  return attemptsOf(task) === Infinity && attempts >= fewAttempts;
}

/** True if a run cannot go on without knowing whether a step has taken effect. */
function effectMatters({ step, spec }: Task): boolean {
  return step.hasUndo === true || spec.kind === "transaction";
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
  const reason = shorten(storedError(error).message, maxReasonLength);
  const since = (progress.attempts > 1 ? failures.at(-1)?.since : undefined) ?? store.time;
  progress.failures = [...failures, { node, reason, at: store.time, since }].slice(-maxFailures);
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
  // An unwanted task must run out of attempts, or it could keep its run from ending.
  if (isCancelled(record, task) || task.isAbandoned) return undefined;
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

/** True if a task may have taken effect after this failure. */
function isUncertainAfter({ spec, progress }: Task, kind: Failure["kind"]): boolean {
  if (kind === "fatal") return false;
  const hadNoEffect = kind === "failed" || kind === "postponed" || kind === "aborted";
  if (!hadNoEffect) return true;
  // A refused connection says nothing about an earlier attempt. Only a transaction can look that up.
  return progress.isUncertain === true && spec.kind !== "transaction";
}

/** Stores a failed attempt and its consequence. */
export function recordFailure(owner: TaskOwner, task: Task, failure: Failure): void {
  const { progress } = task;
  const { kind, error } = failure;
  const postponedMs = postponementMs(owner, task, failure);
  const isPostponed = postponedMs !== undefined;
  const isCleanAbort = kind === "aborted" && !progress.isUncertain;
  if (isPostponed || isCleanAbort) endAttempt(progress);
  else noteFailure(owner, task, error);
  // An attempt that has ended by itself breaks a series of crashes.
  if (kind !== "interrupted" && kind !== "moved") progress.losses = undefined;
  progress.isUncertain = isUncertainAfter(task, kind) || undefined;
  // A task that asks for a later run is working, so its next failure begins a new series.
  if (kind === "postponed") delete progress.failures?.at(-1)?.since;
  if (isPostponed) return postpone(owner, task, postponedMs);
  const next = nextAfter(owner, task, failure);
  if (next === "fail") return owner.settle(task, { error: storedError(error) });
  if (next === "stuck") progress.isStuck = true;
  else scheduleRetry(owner, task, failure);
  owner.store.saveStep(owner.record, task.step);
}

function nextAfter(owner: TaskOwner, task: Task, failure: Failure): "retry" | "fail" | "stuck" {
  const { spec, progress, progress: { isUncertain = false } } = task;
  const end = isUndo(task) || (isUncertain && effectMatters(task)) ? "stuck" : "fail";
  if (failure.needsOperator) return "stuck";
  if (failure.kind === "fatal" || failure.kind === "unrecorded") return end;

  const checks = spec.kind === "transaction" && isUncertain ? commitChecks : 0;
  if (attemptsOf(task) !== Infinity) {
    return progress.attempts < attemptsOf(task) + checks ? "retry" : end;
  }
  const isUnwanted = isCancelled(owner.record, task) || task.isAbandoned || task.isLoser;
  if (isUnwanted) {
    // Without an effect to find out, the run drops or pauses it before its next attempt.
    return isUncertain && progress.attempts >= fewAttempts + checks ? end : "retry";
  }
  const since = progress.failures?.at(-1)?.since ?? owner.store.time;
  return owner.store.time - since < retryForMs ? "retry" : "stuck";
}

function scheduleRetry(owner: TaskOwner, task: Task, { kind, error }: Failure): void {
  const { store, workflow, record } = owner;
  const { spec, progress, progress: { attempts } } = task;
  const random = workflow.parts.host.random();
  const initialMs = parseDuration(spec.options?.backoff ?? defaultBackoffMs);
  const isLongSeries = attemptsOf(task) === Infinity && attempts >= fewAttempts;
  // A backoff of 0 must not make a busy loop of a series without a limit.
  const backoffMs = isLongSeries
    ? retryDelayMs(Math.max(initialMs, defaultBackoffMs), attempts, random, maxBackoffMs)
    : retryDelayMs(initialMs, attempts, random);
  // An attempt that its host's end has interrupted is repeated without a backoff.
  const waitMs = kind === "interrupted" ? 0 : retryLaterOf(error, store.time)?.delayMs ?? backoffMs;
  progress.dueAt = store.time + Math.ceil(waitMs);
  if (!isLongSeries) return;
  const untilMs = workflow.parts.host.now() + waitMs + reportMarginMs;
  workflow.failingTask = { id: record.id, label: taskLabel(task), untilMs };
}
