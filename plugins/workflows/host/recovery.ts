/** An operator's `retry` and `skip`. Each step is changed on its own, so a crash midway is harmless. */
import { hasSucceeded, type Progress, type RunRecord, type StepRecord } from "../records.ts";
import type { RunStore } from "./store.ts";

const fresh: Progress = {
  attempts: 0,
  dueAt: undefined,
  isStuck: undefined,
  endedAt: undefined,
  value: undefined,
  error: undefined,
};

/** Resets the steps that are to run again, and returns the changes to the run itself. */
export function prepareRetry(store: RunStore, run: RunRecord): Partial<RunRecord> {
  const steps = [...store.steps(run)];
  const stuck = stuckSteps(steps);
  for (const step of stuck) {
    if (step.undo === undefined) reset(step);
    else Object.assign(step.undo, fresh);
    store.saveStep(run, step);
  }
  if (run.state === "stuck" && stuck.length > 0) return {};
  const lastStart = steps.at(-1)?.after ?? 0;
  for (const step of steps) {
    const isTimeout = step.kind === "signal" && hasSucceeded(step) && step.value === undefined;
    // A failure after which the body has started another step was handled, and must stay.
    const isUnhandled = step.index === run.ending?.step || step.order! >= lastStart;
    if (step.undo?.endedAt !== undefined) {
      const round = (step.round ?? 0) + 1;
      reset(step, { round, undo: undefined, target: undefined });
    } else if ((isTimeout || step.error !== undefined) && isUnhandled) {
      const dueAt = isTimeout ? store.time + step.endedAt! - step.startedAt : undefined;
      reset(step, { dueAt, startedAt: store.time, order: undefined });
    } else continue;
    store.saveStep(run, step);
  }
  return { wasRetried: true, ending: undefined };
}

/** Ends the stuck steps and undos as failed. */
export function skipStuck(store: RunStore, run: RunRecord): void {
  const steps = [...store.steps(run)];
  const stuck = stuckSteps(steps);
  let order = steps.reduce((next, it) => Math.max(next, it.after, (it.order ?? -1) + 1), 0);
  for (const step of stuck) {
    const progress = step.undo ?? step;
    const error = { name: "Error", message: `skipped after: ${progress.failures!.at(-1)!.reason}` };
    Object.assign(progress, {
      error,
      endedAt: store.time,
      isStuck: undefined,
      isUncertain: undefined,
    });
    step.order ??= order++;
    store.saveStep(run, step);
  }
  const failed = steps[run.ending?.step ?? -1];
  if (stuck.length === 0 && failed) store.saveStep(run, { ...failed, isUncertain: undefined });
}

function reset(step: StepRecord, changes?: Partial<StepRecord>): void {
  Object.assign(step, fresh, { sent: undefined, retries: (step.retries ?? 0) + 1 }, changes);
}

function stuckSteps(steps: readonly StepRecord[]): StepRecord[] {
  return steps.filter((it) => (it.undo ?? it).isStuck);
}
