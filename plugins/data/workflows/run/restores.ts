/** Stops a transaction or child whose record a partial restore has separated from its effect. */
import { MycnetError } from "../../../../core/mod.ts";
import type { Progress } from "../state/records.ts";
import { noteFailure } from "./failures.ts";
import type { Task, TaskOwner } from "./task.ts";

const repeatReason =
  "the run was restored without its sessions, or its shard has lost data, and it may have " +
  "committed since the backup or copy; a retry runs this and its later transactions and children again";
const undoneReason = "sessions were restored from a backup taken before the step, so its effect " +
  "may be gone already; a retry undoes it anyway";

/** Leaves a task to an operator if it might repeat or undo an effect twice. Returns true then. */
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

function reasonToHold(owner: TaskOwner, { step, progress }: Task): string | undefined {
  if (owner.record.mayRepeat) return repeatReason;
  const isUndo = progress !== step;
  if (!isUndo || hasFailedFor(progress, undoneReason)) return undefined;
  const endedAt = step.endedAt!;
  const { undonePeriods } = owner.workflow.parts;
  const wasUndone = undonePeriods.some(([from, to]) => from <= endedAt && endedAt <= to);
  return wasUndone ? undoneReason : undefined;
}

/** True if a step waits for an operator because its run was restored alone. */
export function isHeldAsRepeat(progress: Progress): boolean {
  return hasFailedFor(progress, repeatReason);
}

function hasFailedFor({ failures = [] }: Progress, reason: string): boolean {
  return failures.some((it) => it.reason === reason);
}
