/**
 * Keeps a run from repeating an effect, or undoing it twice, after a partial restore.
 *
 * A transaction step takes effect once because its record commits with its changes. A restore of
 * only the workflow, or of only the sessions, separates the two. A restored run could then commit a
 * transaction or start a child again, and an undo could revert what the restore has reverted
 * already. Such a task is _held_: it becomes stuck until an operator retries it.
 */
import { MycnetError } from "../../../../core/mod.ts";
import type { Progress } from "../state/records.ts";
import { noteFailure } from "./failures.ts";
import { isUndo, type Task, type TaskOwner } from "./task.ts";

const repeatReason =
  "the run was restored without its sessions, or its shard has lost data, and it may have " +
  "committed since the backup or copy; a retry runs this and its later transactions and children again";
const undoneReason = "sessions were restored from a backup taken before the step, so its effect " +
  "may be gone already; a retry undoes it anyway";

/** Makes a task stuck if it might repeat an effect or undo one twice. Returns true if it has. */
export function holdAfterRestore(owner: TaskOwner, task: Task): boolean {
  const { spec, step, progress } = task;
  const startsChild = spec.kind === "child" && step.sent === undefined;
  if (spec.kind !== "transaction" && !startsChild) return false;
  const reason = reasonToHold(owner, task);
  if (reason === undefined) return false;
  noteFailure(owner, task, new MycnetError("conflict", reason));
  progress.isUncertain = true;
  progress.isStuck = true;
  owner.store.saveStep(owner.record, step);
  return true;
}

function reasonToHold(owner: TaskOwner, task: Task): string | undefined {
  const { step, progress } = task;
  if (owner.record.mayRepeat) return repeatReason;
  // An undo is held only once, so that the operator's retry runs it.
  if (!isUndo(task) || hasFailedFor(progress, undoneReason)) return undefined;
  const endedAt = step.endedAt!;
  const { undonePeriods } = owner.workflow.parts;
  const wasUndone = undonePeriods.some(({ from, to }) => from <= endedAt && endedAt <= to);
  return wasUndone ? undoneReason : undefined;
}

/** True if a step is stuck because its run was restored without its sessions. */
export function isHeldAsRepeat(progress: Progress): boolean {
  return hasFailedFor(progress, repeatReason);
}

function hasFailedFor({ failures = [] }: Progress, reason: string): boolean {
  return failures.some((it) => it.reason === reason);
}
