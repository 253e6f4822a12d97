/**
 * Runs one attempt of a step or an undo on this node.
 *
 * An attempt is committed to the log before its function is called (write-ahead). So a new primary
 * knows of every attempt that may have taken effect: its `progress.node` is still set. An attempt
 * that may have crashed earlier hosts first waits for a slot for such suspects.
 */
import { inContext, parseDuration, textOf, transactionLimits } from "../../../../core/mod.ts";
import { parseTraceparent } from "../../../shared/calls/tracing.ts";
import type { Suspect, SuspectSlot } from "../../../shared/calls/suspects.ts";
import { runLabel } from "../state/records.ts";
import {
  type AttemptEnd,
  isolationOfAttempt,
  isRepeatable,
  recordFailure,
  recordInterruption,
} from "./failures.ts";
import { isUnwanted } from "./cancellation.ts";
import { probe } from "./probe.ts";
import { holdAfterRestore } from "./restores.ts";
import { RunningAttempt } from "./running_attempt.ts";
import { isUndo, releaseWhenCommitted, type Task, type TaskOwner } from "./task.ts";

/** How often an attempt that a restart holds back checks whether it may start, in ms. */
const heldCheckMs = 250;

/** Runs a task's next attempt, and stores how it ended. */
export async function runAttempt(owner: TaskOwner, task: Task): Promise<void> {
  const { shard, store, workflow: { parts } } = owner;
  // An earlier primary has started an attempt, and has not stored its end.
  if (task.progress.node !== undefined) return recordInterruption(owner, task);
  // After a restore, a transaction that could take effect twice, or be undone twice, becomes stuck.
  const isStuckAfterRestore = holdAfterRestore(owner, task);
  if (isStuckAfterRestore) return;
  const limitMs = limitMsOf(task);
  while (isHeldByRestart(owner, task, limitMs)) {
    await parts.host.sleep(heldCheckMs, shard.signal).catch(() => {});
    if (owner.isClosed || parts.isDraining) return;
  }
  const isolation = isolationOfAttempt(task, task.progress.attempts + 1);
  let slot: SuspectSlot | undefined;
  if (isolation !== undefined) {
    const closed = new AbortController();
    task.abort = (reason) => closed.abort(reason);
    slot = await owner.acquireSlot(isolation, closed.signal);
  }
  // A planned move of the shard waits until this is disposed of.
  const moveBlocker = await shard.startWork(isRepeatable(task));
  const isPutOff = owner.isClosed || parts.isDraining || isHeldByRestart(owner, task, limitMs);
  const ended = isPutOff ? Promise.resolve() : storeAndRun(owner, task, slot);
  // A move or stop must wait for the outcome to be appended. The body need not.
  const appended = ended.then(() => store.appended()).catch(() => {});
  const released = appended.then(() => {
    parts.attempts.delete(released);
    moveBlocker[Symbol.dispose]();
    if (slot !== undefined) releaseWhenCommitted(store, slot);
  });
  parts.attempts.set(released, parts.host.now() + limitMs); // A stop of the node waits for these.
  await ended;
}

/** Returns how long an attempt may take, in ms. */
function limitMsOf({ spec: { kind, options } }: Task): number {
  if (options?.timeout !== undefined) return parseDuration(options.timeout);
  return kind === "transaction" ? transactionLimits.defaultTimeoutMs : Infinity;
}

/** True if an attempt would prolong a restart's wait, and nothing on this node may await its run. */
function isHeldByRestart({ workflow, record }: TaskOwner, task: Task, limitMs: number): boolean {
  const { quiescing, connection: { awaitedRuns } } = workflow.parts;
  if (quiescing.mayStart(limitMs) || isUnwanted(record, task)) return false;
  // A child does not know its grandparents, so it may belong to any awaited run.
  if (record.parent !== undefined && !awaitedRuns.isEmpty) return false;
  return !awaitedRuns.has(runLabel(workflow.name, record.id));
}

/** Commits the start of the attempt, and then runs it. */
async function storeAndRun(owner: TaskOwner, task: Task, slot?: SuspectSlot): Promise<void> {
  const { store, record, workflow } = owner;
  task.progress.attempts++;
  task.progress.node = workflow.parts.node;
  store.saveStep(record, task.step);
  await store.committed();
  await workflow.parts.slicer.run({ caller: workflow.name }, () => runStored(owner, task, slot));
}

/** Calls the function of a committed attempt, or takes the attempt back if it was cancelled since. */
async function runStored(owner: TaskOwner, task: Task, slot?: SuspectSlot): Promise<void> {
  const { store, record, workflow } = owner;
  if (owner.isClosed) return;
  if (isUnwanted(record, task)) {
    task.progress.attempts--;
    task.progress.node = undefined;
    return store.saveStep(record, task.step);
  }
  const start = () => traced(owner, task, () => new RunningAttempt(owner, task).run());
  const run = slot === undefined ? start : () => slot.run(suspectOf(owner, task), start);
  const end = await inContext(task.spec.context, run);
  if (owner.isClosed) return;
  if (end.kind !== "completed") return recordFailure(owner, task, end);
  workflow.attempts.completed++;
  owner.settle(task, { value: end.value });
}

/**
 * Describes an attempt to its slot. An attempt that waits for other work lends the slot out. That
 * is stored, so that a crash during the wait is not blamed on the attempt.
 */
function suspectOf(owner: TaskOwner, task: Task): Suspect {
  const { store, record, workflow } = owner;
  const { step, progress, progress: { attempts } } = task;
  return {
    label: `a step of "${workflow.name}"`,
    async recordWaiting(isWaiting) {
      const isRunning = progress.node !== undefined && progress.attempts === attempts;
      if (owner.isClosed || !isRunning) return;
      progress.isWaiting = isWaiting || undefined;
      store.saveStep(record, step);
      await store.committed();
    },
  };
}

/** Runs `perform` in a span of the run's trace. */
export function traced<T extends AttemptEnd | undefined>(
  owner: TaskOwner,
  task: Task,
  perform: () => Promise<T>,
): Promise<T> {
  const { workflow: { name, parts: { tracing } }, record } = owner;
  const { step, progress } = task;
  // A simulation may set `probe`, to answer in place of the step.
  const work = (): Promise<T> => probe?.perform(owner, task, perform) ?? perform();
  const trace = record.trace === undefined ? undefined : parseTraceparent(record.trace);
  if (tracing.idle(trace)) return work();
  const method = isUndo(task) ? `undo ${step.name}` : step.name;
  const destination = `${name}/${method}`;
  const span = tracing.begin({ kind: "consumer", service: name, method, destination }, trace);
  span?.set({ "mycnet.run.id": record.id, "mycnet.attempt": progress.attempts });
  const ended = new Promise<T>((resolve) => tracing.run(span, trace, () => resolve(work())));
  return ended.then((end) => {
    span?.end(
      end && "error" in end ? { code: "step_failed", message: textOf(end.error) } : undefined,
    );
    return end;
  });
}
