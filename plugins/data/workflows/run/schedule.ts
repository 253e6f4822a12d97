/**
 * The rules by which a run decides when each of its tasks (a step or its undo) is due, and which
 * tasks it still needs once its body has ended. They are pure functions of the stored records.
 */
import { decode } from "@mycnet/protocols/codec";
import {
  type InboxEntry,
  isRollingBack,
  latestFailure,
  mayHaveEffect,
  type RunRecord,
} from "../state/records.ts";
import { isCancelled, mustFinish } from "./cancellation.ts";
import { isIgnored, isUndo, type JobWatch, type Task, taskLabel } from "./task.ts";

/** Knows whether a step's job or child reports its end without another request. */
export type StepWatch = Pick<JobWatch, "isWatched">;

/** Returns the first signal that a task waits for, and that was in time. */
export function signalFor({ inbox }: RunRecord, { spec, step }: Task): InboxEntry | undefined {
  const { dueAt = Infinity } = step;
  return spec.signals && inbox?.find(({ name, at }) => at <= dueAt && spec.signals!.includes(name));
}

/** True if the body has cancelled a task that need not be finished, so that it ends at once. */
export function isWithdrawn(run: RunRecord, task: Task): boolean {
  return task.isCancelledByBody === true && !mustFinish(run, task);
}

/** Returns when a task is due, or `Infinity` if it waits for a signal, a reply or an operator. */
export function dueTime(run: RunRecord, task: Task, now: number, shard: StepWatch): number {
  const { spec: { kind }, step, step: { reply, sent }, progress: { isStuck, dueAt } } = task;
  if (isWithdrawn(run, task)) return now;
  if (isStuck) return Infinity;
  // An outcome that has arrived is due at its own time, so that it wins against a later deadline.
  const arrivedAt = reply?.at ?? signalFor(run, task)?.at;
  if (arrivedAt !== undefined) return Math.min(arrivedAt, now);
  if (kind === "signal") return dueAt ?? Infinity;
  const reportsItself = isRemote(task) && shard.isWatched(step);
  const mustSendStart = sent === undefined;
  const mustSendCancel = sent === "start" && isCancelled(run, task);
  if (reportsItself && !mustSendStart && !mustSendCancel) return Infinity;
  return dueAt ?? now;
}

/** True for a job or a child. Its step's `sent` is the last request that it has accepted. */
function isRemote({ spec: { kind } }: Task): boolean {
  return kind === "job" || kind === "child";
}

/** True if a run whose body has ended must still finish a task. */
export function outlastsBody(run: RunRecord, task: Task): boolean {
  const { spec: { kind }, step } = task;
  if (isUndo(task)) return true;
  if (isRollingBack(run)) return mustFinish(run, task);
  // A job or a child goes on by itself once it has its request.
  if (task.isCancelledByBody) {
    const knowsOfCancel = isRemote(task) && step.sent === "cancel";
    return !knowsOfCancel && mustFinish(run, task);
  }
  if (isRemote(task)) return step.sent === undefined;
  if (kind === "sleep" || kind === "signal") return false;
  // A local step gets its first attempt, and further ones only while it may have taken effect.
  const isUntried = step.attempts === 0 && step.dueAt === undefined;
  return isUntried || mayHaveEffect(step);
}

/**
 * True if a run can drop a task whose outcome the body does not want. A job or a child is kept,
 * because a rollback would have to cancel it.
 */
export function isNeedless(run: RunRecord, task: Task): boolean {
  if (!isIgnored(task) || isRemote(task)) return false;
  return task.spec.kind === "signal" || !outlastsBody(run, task);
}

/**
 * Returns the deadline of a new wait. It is extended so that a signal in the inbox counts as in
 * time.
 */
export function deadlineOf({ inbox = [] }: RunRecord, { spec, step }: Task): number | undefined {
  if (spec.signals === undefined || step.dueAt === undefined) return step.dueAt;
  const arrived = inbox.filter(({ name }) => spec.signals!.includes(name));
  return arrived.reduce((latest, { at }) => Math.max(latest, at), step.dueAt);
}

/** Returns the task that undoes a step. */
export function undoOf({ spec, step }: Task): Task {
  const kind = spec.kind === "transaction" ? spec.kind : "step";
  const work = (context: never) =>
    spec.options!.undo!((step.value && decode(step.value)) as never, context);
  step.undo ??= { attempts: 0 };
  return { spec: { ...spec, kind, work }, step, progress: step.undo };
}

/** Says why a task needs an operator. */
export function stuckReason(task: Pick<Task, "step" | "progress">): string {
  const isUnknown = !isUndo(task) && task.progress.isUncertain;
  const problem = isUnknown ? "may or may not have taken effect" : "has failed";
  return `${taskLabel(task)} ${problem}: ${latestFailure(task.progress)}`;
}
