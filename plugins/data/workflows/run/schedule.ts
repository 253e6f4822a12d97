/** Decides when a task of a run can go on. */
import { decode } from "@mycnet/protocols/codec";
import { type InboxEntry, isRollingBack, mayHaveEffect, type RunRecord } from "../state/records.ts";
import { isCancelled, mustFinish } from "./cancellation.ts";
import { isIgnored, type JobWatch, type Task, taskLabel } from "./task.ts";

/** Knows whether a step's job or child reports its end without another request. */
export type StepWatch = Pick<JobWatch, "isWatched">;

/** Returns the first signal that a task waits for, and that was in time. */
export function signalFor({ inbox }: RunRecord, { spec, step }: Task): InboxEntry | undefined {
  const { dueAt = Infinity } = step;
  return spec.signals && inbox?.find(([name, , at]) => at <= dueAt && spec.signals!.includes(name));
}

/** True if the body has cancelled a task that has had no effect, so that it simply ends. */
export function isWithdrawn(run: RunRecord, task: Task): boolean {
  return task.isCancelled === true && !mustFinish(run, task);
}

/** Returns the time at which a task is due, or `Infinity` if it waits for a request. */
export function dueTime(run: RunRecord, task: Task, now: number, shard: StepWatch): number {
  const { spec: { kind }, step, step: { reply, sent }, progress: { isStuck, dueAt } } = task;
  if (isStuck) return Infinity;
  if (isWithdrawn(run, task)) return now;
  const arrivedAt = reply?.at ?? signalFor(run, task)?.[2];
  if (arrivedAt !== undefined) return Math.min(arrivedAt, now);
  if (kind === "signal") return dueAt ?? Infinity;
  const reportsItself = (kind === "job" || kind === "child") && shard.isWatched(step);
  const hasRequest = sent === undefined || (sent === "start" && isCancelled(run, task));
  return reportsItself && !hasRequest ? Infinity : dueAt ?? now;
}

/** True if a run whose body has ended must still see a task through. */
export function outlastsBody(run: RunRecord, task: Task): boolean {
  const { spec: { kind }, step, progress } = task;
  if (progress !== step) return true;
  if (isRollingBack(run)) return mustFinish(run, task);
  const isRemote = kind === "job" || kind === "child";
  if (task.isCancelled) return mustFinish(run, task) && (!isRemote || step.sent !== "cancel");
  if (isRemote) return step.sent === undefined;
  if (kind === "sleep" || kind === "signal") return false;
  const isUntried = step.attempts === 0 && step.dueAt === undefined;
  return isUntried || mayHaveEffect(step);
}

/** True if a run need not go on with a task. A rollback would still cancel a job or child. */
export function isNeedless(run: RunRecord, task: Task): boolean {
  const { kind } = task.spec;
  if (!isIgnored(task) || kind === "job" || kind === "child") return false;
  return kind === "signal" || !outlastsBody(run, task);
}

/** Returns the end of a new wait. A signal that is there is in time, whatever the clock says. */
export function deadlineOf({ inbox = [] }: RunRecord, { spec, step }: Task): number | undefined {
  if (spec.signals === undefined || step.dueAt === undefined) return step.dueAt;
  const arrived = inbox.filter(([name]) => spec.signals!.includes(name));
  return arrived.reduce((latest, [, , at]) => Math.max(latest, at), step.dueAt);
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
  const problem = task.progress === task.step ? "may or may not have taken effect" : "has failed";
  return `${taskLabel(task)} ${problem}: ${task.progress.failures!.at(-1)!.reason}`;
}
