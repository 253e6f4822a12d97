/**
 * An operator's `cancel`, `retry` and `skip` of a run. Each function returns false if the run's
 * state does not allow the action. recovery.ts changes the steps.
 */
import { CallError } from "../../../../core/mod.ts";
import { lossLimits } from "../../../shared/calls/suspects.ts";
import { hasEnded, isFinished, isSetAside, runLabel, type RunRecord } from "../state/records.ts";
import { authorizeHost, authorizeMethod, type Call, labelOf, requireRun } from "./call.ts";
import { prepareRetry, skipStuck } from "./recovery.ts";

/** A request that changes a run. */
export interface ControlCall extends Call {
  /** The call whose result is stored with the change. A run of a bulk page has none. */
  readonly receipt: Call["context"] | undefined;
}

/** Cancels a run, which then undoes its steps. */
export function cancelRun(call: ControlCall): boolean {
  const run = requireRun(call);
  if (hasEnded(run)) return false;
  checkReplayable(call, run);
  return storeChange(call, () => endAsCancelled(call, run, { isSettled: false }));
}

/** Ends a run at once, without undoing its steps. */
export function forceCancelRun(call: ControlCall): boolean {
  const { runs, id } = call;
  authorizeHost(call, runs.workflow.name);
  const run = requireRun(call);
  if (isFinished(run)) return false;
  return storeChange(call, () => {
    if (hasEnded(run) && run.ending?.isSettled) {
      // The run only waits to report to its parent, which may already have the outcome.
      run.ending.isDetached = true;
      runs.store.save(run);
      return;
    }
    runs.evict(id, new CallError("cancelled", `${labelOf(call)} was cancelled`));
    endAsCancelled(call, run, { isSettled: true });
  });
}

/** Resumes a run that has failed, was cancelled, or is stuck or blocked. */
export function retryRun(call: ControlCall): boolean {
  authorizeMethod(call, "retry");
  const run = requireRun(call);
  if (!["failed", "cancelled", "stuck", "blocked"].includes(run.state)) return false;
  checkHasNoParent(call, run);
  if (run.hasLostSteps && run.state === "stuck") {
    // The retry is the operator's decision to run the lost step again.
    return resume(call, run, { hasLostSteps: undefined });
  }
  checkHasAllSteps(call, run);
  if (!isSetAside(run)) return resume(call, run, prepareRetry(call.runs.store, run));
  // Its body has killed hosts, so it runs apart from other suspects.
  const changes = run.state === "stuck" ? {} : prepareRetry(call.runs.store, run);
  return resume(call, run, { ...changes, losses: lossLimits.alone });
}

/** Resumes a stuck run after the step on which it is stuck. */
export function skipRun(call: ControlCall): boolean {
  authorizeMethod(call, "skip");
  const run = requireRun(call);
  if (run.state !== "stuck") return false;
  checkReplayable(call, run);
  skipStuck(call.runs.store, run);
  return resume(call, run, {});
}

/** @param isSettled true if nothing is left to undo. */
function endAsCancelled(
  { runs, id }: Call,
  run: RunRecord,
  { isSettled }: { isSettled: boolean },
): void {
  run.ending = { state: "cancelled", isSettled };
  runs.active(id)?.end(run.ending);
  runs.wake(run);
  runs.changes.changed(id);
}

function resume(call: ControlCall, run: RunRecord, changes: Partial<RunRecord>): true {
  return storeChange(call, () => {
    Object.assign(run, changes);
    call.runs.wake(run);
  });
}

/** Commits a change together with the call's result, so that a repeated call gets `true` too. */
function storeChange({ runs, receipt }: ControlCall, change: () => void): true {
  return runs.store.atomically(() => {
    change();
    return true;
  }, receipt);
}

/** @throws `conflict` for a finished child, since its parent may have undone its other steps. */
function checkHasNoParent(call: Call, run: RunRecord): void {
  if (run.parent === undefined || !isFinished(run)) return;
  const parent = runLabel(run.parent.name, run.parent.id);
  const message = `${labelOf(call)} belongs to ${parent}, which may have undone its other steps`;
  throw new CallError("conflict", message, { remedy: "Retry that run instead." });
}

/** @throws `conflict` for a run that has lost a step, or whose body keeps killing its host. */
function checkReplayable(call: Call, run: RunRecord): void {
  checkHasAllSteps(call, run);
  if (run.state !== "stuck" || !isSetAside(run)) return;
  throw new CallError(
    "conflict",
    `${labelOf(call)} is stuck in its body, so nothing can be undone`,
    {
      remedy: "Fix the body and retry the run, or cancel it with force.",
    },
  );
}

/** @throws `conflict` if a step's record is lost, since a replay would run that step again. */
function checkHasAllSteps(call: Call, run: RunRecord): void {
  if (!run.hasLostSteps) return;
  const remedy = isFinished(run)
    ? "Start a new run."
    : "Retry the run, which runs that step again, or cancel it with force.";
  throw new CallError("conflict", `${labelOf(call)} has lost the record of a step`, { remedy });
}
