/**
 * Answers the two requests between a parent run and its child, which are in different shards.
 *
 * The parent's step sends `startChild`, and the child sends `childEnded`. Either may be repeated or
 * arrive late, so both carry the step's idempotency key and its number of `retries`, which rises
 * when an operator retries the parent. A higher number makes a failed child run again.
 */
import { CallError, codeOf, notOwner, textOf } from "../../../../core/mod.ts";
import type { Requests } from "../requests/wire.ts";
import { notifyParent } from "../run/remote.ts";
import { isFinished, type Parent, runLabel, type RunRecord } from "../state/records.ts";
import { idempotencyKeyOf } from "../state/values.ts";
import { authorizeHost, type Call, labelOf } from "./call.ts";
import { prepareRetry } from "./recovery.ts";
import type { ShardRuns } from "./shard_runs.ts";
import { newRun, startRun } from "./starts.ts";

/** Starts the child of a parent's step. The parent repeats this until it hears of the child's end. */
export async function startChild(
  call: Call,
  { parent, isCancelled, isRepeat, requestId, ...request }: Parameters<Requests["startChild"]>[0],
): Promise<null> {
  authorizeHost(call, parent.name);
  let run = call.runs.find(call.id);
  const ending = isCancelled ? { state: "cancelled" } as const : undefined;
  if (run === undefined || wasUndone(run, parent)) {
    // If a restore has removed the child, its transactions may have committed all the same.
    const mayRepeat = isRepeat ? true : undefined;
    run = startRun(call, newRun(call, request, { parent, ending, requestId, mayRepeat }), run);
  }
  if (run.parent?.key !== parent.key) {
    throw new CallError("already_exists", `${labelOf(call)} already exists`, {
      remedy: "Give each child its own id.",
    });
  }
  const isRetry = run.parent.retries < parent.retries;
  // A finished child that its parent cancels does not run again.
  const runsAgain = isRetry && !isCancelled;
  const staysFinished = isFinished(run) && !runsAgain;
  if (staysFinished) {
    // The parent has not heard of the end, or has forgotten it in a restore.
    await notifyParent(call.runs, isRetry ? { ...run, parent } : run);
  } else if (isRetry) {
    retryChild(call.runs, run, parent);
  }
  return null;
}

/** Gives a child's outcome to the parent's step that waits for it. */
export function childEnded(
  call: Call,
  { parent, outcome }: Parameters<Requests["childEnded"]>[0],
): null {
  const { runs, id } = call;
  const { store } = runs;
  const run = runs.find(id);
  if (run === undefined) return null;
  const step = runs.findStep(run, parent.step);
  if (!step?.target || step.endedAt !== undefined) return null;
  // A late repeat from before a retry must not fail the step again.
  if (idempotencyKeyOf(run, step) !== parent.key) return null;
  if (parent.retries < (step.retries ?? 0)) return null;
  authorizeHost(call, step.target.name);
  return store.atomically(() => {
    step.reply ??= { ...outcome, at: store.time };
    store.saveStep(run, step);
    runs.notify(run);
    return null;
  });
}

/** True if the step that started a child was undone, and now needs a new child under the same id. */
function wasUndone(child: RunRecord, { name, id, step, key, retries }: Parent): boolean {
  const { parent } = child;
  const isSameStep = parent?.name === name && parent.id === id && parent.step === step;
  if (!isSameStep) return false;
  // An undone step gets a new idempotency key when it is retried. A failed one keeps its key.
  const isNewExecution = parent.key !== key && parent.retries < retries;
  if (!isNewExecution) return false;
  // Only a finished child can be replaced. If it is about to finish, the parent tries again.
  if (isFinished(child)) return true;
  if (child.ending?.isSettled) throw notOwner("the child is just ending", false);
  return false;
}

/**
 * Resumes a child because its parent's step is retried. A completed child only reports its end
 * again.
 */
function retryChild(runs: ShardRuns, run: RunRecord, parent: Parent): void {
  if (run.ending?.isSettled && !isFinished(run)) throw notOwner("the child is just ending", false);
  const hasFailed = isFinished(run) && run.state !== "completed";
  try {
    if (hasFailed) Object.assign(run, prepareRetry(runs.store, run));
  } catch (error) {
    if (codeOf(error) !== "conflict") throw error;
    // The parent would repeat its request after a `conflict`. This code fails its step.
    const message = `${runLabel(runs.workflow.name, run.id)} cannot be retried: ${textOf(error)}`;
    throw new CallError("already_exists", message, { remedy: "Start a parent with a new id." });
  }
  run.parent = parent;
  runs.wake(run);
  runs.store.save(run);
}
