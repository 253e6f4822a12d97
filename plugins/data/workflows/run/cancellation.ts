/**
 * What a cancellation means for one task, whether it is of the whole run or from the body.
 *
 * A cancelled task starts no attempt, unless it must find out whether an earlier one has taken
 * effect. Its attempt in flight is waited for, and is aborted first if the author has asked so.
 */
import { isRollingBack, mayHaveEffect, type RunRecord } from "../state/records.ts";
import { MycnetError } from "../../../../core/mod.ts";
import { type Task, taskLabel } from "./task.ts";

/** True if a task is no longer wanted. An undo always is, and so is a step on the way to one. */
export function isCancelled(run: RunRecord, task: Task): boolean {
  if (task.progress !== task.step) return false;
  return task.isCancelled === true || (isRollingBack(run) && !task.leadsToUndo);
}

/** True if a task's attempt in flight is to be aborted. */
export function isAborted(run: RunRecord, task: Task): boolean {
  const { kind, options } = task.spec;
  const mayAbort = task.isCancelled === true || options?.abortable === true;
  return mayAbort && kind !== "transaction" && isCancelled(run, task);
}

/** False for an aborted task without an undo: whatever it has done needs no decision. */
export function needsCertainty(run: RunRecord, task: Task): boolean {
  return task.step.hasUndo === true || !isAborted(run, task);
}

/** Returns the error with which a cancelled task ends. */
export function cancelledError(task: Task): MycnetError {
  return new MycnetError("cancelled", `${taskLabel(task)} was cancelled`);
}

/** True if a cancelled task must still be seen through, because it may have taken effect. */
export function mustFinish(run: RunRecord, task: Task): boolean {
  const { step } = task;
  const isUnderWay = step.node !== undefined || step.target !== undefined;
  return mayHaveEffect(step) && (isUnderWay || needsCertainty(run, task));
}

/**
 * True if a cancellation has arrived just before an attempt, which therefore need not start. A
 * failure of the body lets the steps that it has started run, unless it would abort them.
 */
export function isUnwanted(run: RunRecord, task: Task): boolean {
  if (!isCancelled(run, task)) return false;
  const mustFindOut = task.step.isUncertain === true && needsCertainty(run, task);
  const isRequested = task.isCancelled === true || run.ending?.state === "cancelled";
  return !mustFindOut && (isRequested || isAborted(run, task));
}
