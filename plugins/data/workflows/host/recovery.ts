/**
 * Changes a run's steps for an operator's `retry` or `skip`, so that the next replay gets further.
 *
 * A retry erases the outcomes of the steps that stopped the run, and of those that were undone. A
 * skip gives the stuck steps an error as their outcome. Each step is saved on its own, so a crash
 * midway is harmless.
 *
 * A step's `order` is the number of its outcome within the run.
 */
import { CallError } from "../../../../core/mod.ts";
import {
  countOutcomes,
  isFinished,
  latestFailure,
  nextRound,
  type Progress,
  type RunRecord,
  type StepRecord,
  unhandledFailures,
} from "../state/records.ts";
import { hasEffects } from "../run/changes.ts";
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

/**
 * Resets the steps that are to run again, and returns the changes to the run itself.
 *
 * | the run is                | what runs again                                     |
 * |---------------------------|-----------------------------------------------------|
 * | stuck at a step or undo   | only that                                           |
 * | blocked                   | the unhandled failures, except for waits            |
 * | ended with an open undo   | the rest of the rollback                            |
 * | anything else             | the unhandled failures, and the undone steps        |
 *
 * @throws `conflict` if the run would keep a result that may rest on an undone step.
 */
export function prepareRetry(store: RunStore, run: RunRecord): Partial<RunRecord> {
  const steps = [...store.steps(run)];
  const outcomeCount = countOutcomes(steps);
  const stuck = stuckSteps(steps);
  const hasOpenUndo = steps.some(({ undo }) => undo && undo.endedAt === undefined);
  if (isFinished(run) && !hasOpenUndo) checkKeepsNothingStale(steps);
  resetStuck(store, run, stuck);
  if (run.state === "stuck" && stuck.length > 0) return {};
  if (run.state === "blocked") {
    // The body has not ended, so a wait that has timed out stays so.
    const failed = unhandledFailures(run, steps).filter((it) => it.kind !== "signal");
    resetFailed(store, run, failed, outcomeCount);
    return {};
  }
  // If a forced cancellation has interrupted an undo, the retry only finishes the rollback.
  if (hasOpenUndo) return { ending: { ...run.ending!, isSettled: undefined } };
  resetFailed(store, run, unhandledFailures(run, steps), outcomeCount);
  // The undone steps have to take effect again, under new idempotency keys.
  const undone = steps.filter((it) => it.undo !== undefined);
  for (const step of undone) {
    const earlier = { startedAt: step.startedAt, undo: step.undo! };
    reset(store, run, step, {
      ...nextRound(step),
      startedAt: store.time,
      undo: undefined,
      earlier,
    });
  }
  // A forced cancellation has left these jobs without further attempts.
  const stopped = steps.filter((it) => it.kind === "job" && it.sent === "cancel" && !it.endedAt);
  for (const step of stopped) reset(store, run, step);
  // The events that the body emits after an undone step are published again.
  const redoneTurns = run.hasEvents && undone.flatMap((it) => it.order ?? []);
  return { retriedAfter: outcomeCount, ending: undefined, redoneTurns };
}

/**
 * A step without an undo keeps its result in a retry. If it began after a step that is undone, it
 * may have used that: the order would keep the id of a refunded charge. Running it again could
 * repeat its effect, so the retry is refused.
 */
function checkKeepsNothingStale(steps: readonly StepRecord[]): void {
  const undone = steps.filter((it) => it.undo !== undefined);
  const [first] = undone.sort((a, b) => a.order! - b.order!);
  if (first === undefined) return;
  const kept = steps.find((step) => {
    const hasResult = step.endedAt !== undefined && step.error === undefined;
    return hasEffects(step) && hasResult && step.undo === undefined && step.after > first.order!;
  });
  if (kept === undefined) return;
  const message = `a retry would keep the result of the step "${kept.name}", which may rest on ` +
    `the undone step "${first.name}"`;
  const remedy =
    `Start a run with a new id. For later runs, give "${kept.name}" an undo. An empty ` +
    "one will do if the step may simply run again.";
  throw new CallError("conflict", message, { remedy });
}

/** Gives the stuck steps and undos all their attempts again. */
function resetStuck(store: RunStore, run: RunRecord, stuck: readonly StepRecord[]): void {
  for (const step of stuck) {
    if (step.undo === undefined) reset(store, run, step);
    else store.saveStep(run, { ...step, undo: { ...step.undo, ...freshProgress } });
  }
  // The retry is the operator's decision to risk repeating what a restore has taken back.
  if (stuck.some((it) => isHeldAsRepeat(it.undo ?? it))) run.mayRepeat = undefined;
}

/**
 * Makes failed or timed-out steps start anew, so that their outcomes follow all the stored ones.
 */
function resetFailed(
  store: RunStore,
  run: RunRecord,
  failed: readonly StepRecord[],
  outcomeCount: number,
): void {
  for (const step of failed) {
    // A wait gets its whole duration again.
    const dueAt = step.dueAt && store.time + step.dueAt - step.startedAt;
    reset(store, run, step, {
      dueAt,
      startedAt: store.time,
      order: undefined,
      after: outcomeCount,
    });
  }
}

/** Erases a step's outcome, and what it has exchanged with its job or child. */
function reset(
  store: RunStore,
  run: RunRecord,
  step: StepRecord,
  changes?: Partial<StepRecord>,
): void {
  const unsent = { sent: undefined, reply: undefined, watchEpoch: undefined };
  const retries = (step.retries ?? 0) + 1;
  store.saveStep(run, Object.assign(step, freshProgress, unsent, { retries }, changes));
}

/** Ends the stuck undos and the steps of unknown outcome as failed. */
export function skipStuck(store: RunStore, run: RunRecord): void {
  const steps = [...store.steps(run)];
  const stuck = stuckSteps(steps);
  let order = countOutcomes(steps);
  const unknown = steps.filter((it) => it.isUncertain);
  for (const step of stuck.length > 0 ? stuck : unknown) {
    // The step may have taken effect, so a later retry needs a new idempotency key.
    if (step.undo === undefined) Object.assign(step, nextRound(step));
    const progress = step.undo ?? step;
    const message = `skipped after: ${latestFailure(progress)}`;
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
