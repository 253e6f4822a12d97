/**
 * What a cancellation means for one task (a step or its undo). The body may cancel a step with
 * `run.cancel`, and a run that fails or is cancelled cancels all its steps.
 *
 * A cancelled task starts no further attempt, with one exception. If an earlier attempt may have
 * taken effect, the run must find that out to know whether to undo it: it _needs certainty_. An
 * attempt in flight is waited for. Its signal is aborted only by `run.cancel`, or if the step is
 * `abortable`.
 */
import { isRollingBack, mayHaveEffect, type RunRecord } from "../state/records.ts";
import { MycnetError } from "../../../../core/mod.ts";
import { isUndo, type Task, taskLabel } from "./task.ts";

/**
 * True if a task is cancelled. An undo never is, nor a step that the body must pass to reach one.
 */
export function isCancelled(run: RunRecord, task: Task): boolean {
  if (isUndo(task)) return false;
  if (task.isCancelledByBody) return true;
  return isRollingBack(run) && !task.leadsToUndo;
}

/** True if a task's attempt in flight is to be aborted. */
export function isAborted(run: RunRecord, task: Task): boolean {
  const { kind, options } = task.spec;
  const mayAbort = task.isCancelledByBody === true || options?.abortable === true;
  return mayAbort && kind !== "transaction" && isCancelled(run, task);
}

/**
 * True if the run must learn whether a task took effect: to undo it, or since it is not aborted.
 */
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
  if (!mayHaveEffect(step)) return false;
  const hasRunningAttempt = step.node !== undefined;
  const hasJobOrChild = step.target !== undefined;
  return hasRunningAttempt || hasJobOrChild || needsCertainty(run, task);
}

/**
 * True if an attempt that is about to start can be dropped, because its task was cancelled meanwhile.
 * If the body has failed, the steps that it has started still run, unless they are `abortable`.
 */
export function isUnwanted(run: RunRecord, task: Task): boolean {
  if (!isCancelled(run, task)) return false;
  const mustLearnEarlierEffect = task.step.isUncertain === true && needsCertainty(run, task);
  if (mustLearnEarlierEffect) return false;
  const isCancelledOnPurpose = task.isCancelledByBody === true || run.ending?.state === "cancelled";
  return isCancelledOnPurpose || isAborted(run, task);
}
