/** One attempt of a step or undo on this node. It is stored before it runs, so that none is missed. */
import type { StepContext, StepEmitter } from "../../../../core/contracts/workflows.ts";
import { inContext } from "../../../../core/kernel/async_context.ts";
import { abortSafely } from "../../../../core/kernel/callback.ts";
import { parseDuration } from "../../../../core/kernel/config.ts";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import { errorFields } from "../../../../core/kernel/host.ts";
import { textOf } from "@mycnet/protocols/text";
import { lazyFields } from "../../../../core/kit/lazy_fields.ts";
import { parseTraceparent } from "../../../shared/calls/tracing.ts";
import type { Suspect, SuspectSlot } from "../../../shared/calls/suspects.ts";
import { StepEvents } from "./publishing.ts";
import { runLabel } from "../records.ts";
import { idempotencyKeyOf } from "../values.ts";
import {
  type AttemptEnd,
  failureOf,
  isolationOfAttempt,
  recordFailure,
  recordInterruption,
} from "./failures.ts";
import { cancelledError, isUnwanted } from "./cancellation.ts";
import { probe } from "./probe.ts";
import { outsideBody } from "./rejections.ts";
import { holdAfterRestore } from "./restores.ts";
import {
  encodeResult,
  releaseWhenCommitted,
  type Task,
  taskLabel,
  type TaskOwner,
} from "./task.ts";
import { runTransaction } from "./transaction.ts";

const withContextGetters = lazyFields<Pick<StepContext, "idempotencyKey" | "signal">>(
  "idempotencyKey",
  "signal",
);

/** Runs a task's next attempt, and stores how it ended. */
export async function attempt(owner: TaskOwner, task: Task): Promise<void> {
  const { shard, store, workflow: { parts } } = owner;
  if (task.progress.node !== undefined) return recordInterruption(owner, task);
  if (holdAfterRestore(owner, task)) return;
  const isolation = isolationOfAttempt(task, task.progress.attempts + 1);
  let slot: SuspectSlot | undefined;
  if (isolation !== undefined) {
    const closed = new AbortController();
    task.abort = (reason) => closed.abort(reason);
    slot = await owner.acquireSlot(isolation, closed.signal);
  }
  const work = await shard.startWork();
  const ended = owner.isClosed || parts.isDraining
    ? Promise.resolve()
    : storeAndRun(owner, task, slot);
  // A move or stop must wait for the outcome to be appended. The body need not.
  const stored = ended.then(() => store.appended()).catch(() => {}).then(() => {
    parts.attempts.delete(stored);
    work[Symbol.dispose]();
    if (slot !== undefined) releaseWhenCommitted(store, slot);
  });
  parts.attempts.add(stored);
  await ended;
}

async function storeAndRun(owner: TaskOwner, task: Task, slot?: SuspectSlot): Promise<void> {
  const { store, record, workflow } = owner;
  task.progress.attempts++;
  task.progress.node = workflow.parts.node;
  store.saveStep(record, task.step);
  await store.committed();
  if (owner.isClosed) return;
  if (isUnwanted(record, task)) {
    task.progress.attempts--;
    task.progress.node = undefined;
    return store.saveStep(record, task.step);
  }
  const start = () => traced(owner, task, () => runLimited(owner, task));
  const run = slot === undefined ? start : () => slot.run(suspectOf(owner, task), start);
  const end = await inContext(task.spec.context, () => outsideBody(run));
  if (owner.isClosed) return;
  if (end.kind !== "completed") return recordFailure(owner, task, end);
  workflow.attempts.completed++;
  owner.settle(task, { value: end.value });
}

function suspectOf(owner: TaskOwner, task: Task): Suspect {
  const { store, record, workflow } = owner;
  const { step, progress, progress: { attempts } } = task;
  return {
    label: `${taskLabel(task)} of ${runLabel(workflow.name, record.id)}`,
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
  const work = (): Promise<T> => probe?.perform(owner, task, perform) ?? perform();
  const trace = record.trace === undefined ? undefined : parseTraceparent(record.trace);
  if (tracing.idle(trace)) return work();
  const method = progress === step ? step.name : `undo ${step.name}`;
  const destination = `${name}/${method}`;
  const span = tracing.begin({ kind: "consumer", service: name, method, destination }, trace);
  span?.set({ "mycnet.run.id": record.id, "mycnet.attempt": progress.attempts });
  return new Promise<T>((resolve) => tracing.run(span, trace, () => resolve(work()))).then(
    (end) => {
      span?.end(
        end && "error" in end ? { code: "step_failed", message: textOf(end.error) } : undefined,
      );
      return end;
    },
  );
}

/** Runs the user's function, but not beyond its timeout or the run's stay on this node. */
async function runLimited(owner: TaskOwner, task: Task): Promise<AttemptEnd> {
  const { host } = owner.workflow.parts;
  const { spec: { kind, options }, step, progress } = task;
  const { seed } = owner.record;
  const { round } = step;
  const { promise, resolve } = Promise.withResolvers<AttemptEnd>();
  // Created on demand, since it costs more than all else in an empty step.
  let controller: AbortController | undefined;
  let isInterrupted = false;
  const events = new StepEvents(owner, task);
  const context: StepContext & StepEmitter = withContextGetters({
    attempt: progress.attempts,
    emit: (event: unknown) => events.emit(event),
  }, {
    idempotencyKey: () => idempotencyKeyOf({ seed }, { name: step.name, round }, progress !== step),
    signal: () => (controller ??= new AbortController()).signal,
  });
  const abortSignal = (error: unknown): void => {
    controller ??= new AbortController();
    abortSafely(controller, error, (error) => {
      host.log.error("Abort listener of a step threw.", errorFields(error));
    });
  };
  const abort = (error: unknown): void => {
    resolve({ kind: "unknown", error });
    abortSignal(error);
  };
  task.abort = abort;
  task.interrupt = () => {
    isInterrupted = true;
    abortSignal(cancelledError(task));
  };
  const timeout = kind === "step" ? options?.timeout : undefined;
  const ms = timeout === undefined ? undefined : parseDuration(timeout);
  using _timer = ms === undefined ? undefined : host.after(ms, () => {
    abort(
      new MycnetError("deadline_exceeded", `${taskLabel(task)} exceeded its timeout of ${ms} ms`),
    );
  });
  const ended = kind === "step" ? runStep(task, context) : runTransaction(owner, task, context);
  ended.then((end) => resolve(isInterrupted ? asAborted(task, end) : end), abort);
  const end = await promise;
  events.end(end.kind === "completed");
  task.interrupt = undefined;
  return end;
}

/** An attempt that was asked to abort and then throws has had no effect. */
function asAborted(task: Task, end: AttemptEnd): AttemptEnd {
  if (end.kind === "completed" || end.kind === "unrecorded") return end;
  return { kind: "aborted", error: cancelledError(task) };
}

async function runStep(task: Task, context: StepContext): Promise<AttemptEnd> {
  let value: unknown;
  try {
    value = await task.spec.work!(context as never);
  } catch (error) {
    return failureOf(error);
  }
  return completion(task, value);
}

/** Returns the end of an attempt that has taken effect. */
export function completion(task: Task, value: unknown): AttemptEnd {
  try {
    return { kind: "completed", value: encodeResult(task, value) };
  } catch (error) {
    return { kind: "unrecorded", error };
  }
}
