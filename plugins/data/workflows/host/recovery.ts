/**
 * Changes a run's steps for an operator's `retry` or `skip`, so that the next replay gets further.
 *
 * A retry erases the outcomes of the steps that stopped the run, and of those that were undone. A
 * skip gives the stuck steps an error as their outcome. Each step is saved on its own, so a crash
 * midway is harmless.
 */
import {
  countOutcomes,
  nextRound,
  type Progress,
  type RunRecord,
  type StepRecord,
  unhandledFailures,
} from "../state/records.ts";
import { isHeldAsRepeat } from "../run/restores.ts";
import type { RunStore } from "../state/store.ts";

/** The progress of a step that has had no attempt. */
const freshProgress: Progress = {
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
  const after = countOutcomes(steps);
  const reset = (step: StepRecord, changes?: Partial<StepRecord>): void => {
    const again = {
      sent: undefined,
      reply: undefined,
      watchEpoch: undefined,
      retries: (step.retries ?? 0) + 1,
    };
    store.saveStep(run, Object.assign(step, freshProgress, again, changes));
  };
  // A stuck step or undo gets all its attempts again.
  const stuck = stuckSteps(steps);
  for (const step of stuck) {
    if (step.undo === undefined) reset(step);
    else store.saveStep(run, { ...step, undo: { ...step.undo, ...freshProgress } });
  }
  // The retry is the operator's decision to risk repeating what a restore has taken back.
  if (stuck.some((it) => isHeldAsRepeat(it.undo ?? it))) run.mayRepeat = undefined;
  if (run.state === "stuck" && stuck.length > 0) return {};
  // If a forced cancellation has interrupted an undo, the retry only finishes the rollback.
  if (run.state !== "blocked" && steps.some(({ undo }) => undo && undo.endedAt === undefined)) {
    return { ending: { ...run.ending!, isSettled: undefined } };
  }
  // The steps whose failures or timeouts have ended the body run again.
  for (const step of unhandledFailures(run, steps)) {
    if (run.state === "blocked" && step.kind === "signal") continue;
    // A wait gets its whole duration again.
    const dueAt = step.dueAt && store.time + step.dueAt - step.startedAt;
    reset(step, { dueAt, startedAt: store.time, order: undefined, after });
  }
  if (run.state === "blocked") return {};
  // The undone steps have to take effect again, under new idempotency keys.
  const undone = steps.filter((it) => it.undo !== undefined);
  for (const step of undone) {
    const earlier = { startedAt: step.startedAt, undo: step.undo! };
    reset(step, { ...nextRound(step), startedAt: store.time, undo: undefined, earlier });
  }
  // A forced cancellation has left these jobs without further attempts.
  const stopped = steps.filter((it) => it.kind === "job" && it.sent === "cancel" && !it.endedAt);
  for (const step of stopped) reset(step);
  const redoneTurns = run.hasEvents && undone.flatMap((it) => it.order ?? []);
  return { retriedAfter: after, ending: undefined, redoneTurns };
}

/** Ends the stuck undos and the steps of unknown outcome as failed. */
export function skipStuck(store: RunStore, run: RunRecord): void {
  const steps = [...store.steps(run)];
  const stuck = stuckSteps(steps);
  let order = countOutcomes(steps);
  const unknown = unhandledFailures(run, steps).filter((it) => it.isUncertain);
  for (const step of stuck.length > 0 ? stuck : unknown) {
    if (step.undo === undefined) Object.assign(step, nextRound(step));
    const progress = step.undo ?? step;
    const message = `skipped after: ${progress.failures!.at(-1)!.reason}`;
    progress.error ??= { name: "Error", message };
    progress.endedAt ??= store.time;
    progress.isStuck = undefined;
    progress.isUncertain = undefined;
    if (step.order === undefined) {
      step.order = order;
      order++;
    }
    store.saveStep(run, step);
  }
}

function stuckSteps(steps: readonly StepRecord[]): StepRecord[] {
  return steps.filter((it) => (it.undo ?? it).isStuck);
}
