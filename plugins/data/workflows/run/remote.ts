/**
 * The steps that run elsewhere: jobs and child workflows.
 *
 * The step first commits its `target`, the id of the job or child, and then sends a request. The
 * request is repeated with a backoff until it is accepted, which `sent` records. The target reports
 * its end by itself, so the run can leave memory meanwhile. A later request may cancel it.
 *
 * A restore may make the target forget that. So the step records the target's epoch, which changes
 * with each restore, and is _watched_ only while that is current. Otherwise it sends its request
 * again.
 *
 * So `step.sent` goes from undefined to `"start"`, and perhaps to `"cancel"`. The end of a request
 * is not the step's outcome: that arrives later, as `step.reply`.
 */
import { crc32 } from "node:zlib";
import { decode } from "@mycnet/protocols/codec";
import {
  backoffMs,
  codeOf,
  hasTrait,
  requestFields,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import { runError } from "../client/client.ts";
import { fieldMetadata } from "../requests/sent_fields.ts";
import { nextRound, type RunRecord } from "../state/records.ts";
import { idempotencyKeyOf, storedError } from "../state/values.ts";
import { traced } from "./attempt.ts";
import { isCancelled } from "./cancellation.ts";
import { sendToQueue } from "./jobs.ts";
import { type AttemptEnd, noteFailure, recordFailure } from "./failures.ts";
import { holdAfterRestore } from "./restores.ts";
import { type Task, type TaskOwner } from "./task.ts";

const retries = { initial: 1000, cap: 10_000, least: 0.5 };
const timeout = 10_000;

/** Sends a task's next request, and stores its effect. */
export async function sendRemoteRequest(owner: TaskOwner, task: Task): Promise<void> {
  // After a restore, a child that could be started twice makes its step stuck instead.
  const isStuckAfterRestore = holdAfterRestore(owner, task);
  if (isStuckAfterRestore) return;
  const stopping = new AbortController();
  const { signal } = stopping;
  task.abort = (reason) => stopping.abort(reason);
  storeTarget(owner, task);
  await owner.store.committed();
  if (signal.aborted) return;
  const send = task.spec.kind === "job" ? sendToQueue : sendToChild;
  const toFailure = (error: unknown) => failureOfRequest(task, error);
  const end = await traced(owner, task, () => send(owner, task, signal).catch(toFailure));
  if (!signal.aborted) storeAnswer(owner, task, end);
}

/** Stores the id of the step's job or child, and counts an attempt to start it. */
function storeTarget({ store, record }: TaskOwner, { spec, step }: Task): void {
  if (step.attempts === 0) {
    // After a retry, the steps before this one may have other results. Another input needs a new
    // target, since the old one would ignore it.
    const inputSum = crc32(spec.input!);
    if (step.target && step.inputSum !== inputSum) Object.assign(step, nextRound(step));
    step.inputSum = inputSum;
  }
  step.target ??= {
    name: spec.target!.name,
    id: spec.options?.id ?? idempotencyKeyOf(record, step),
  };
  if (step.sent === undefined) step.attempts++;
  store.saveStep(record, step);
}

/** Only a start that was never accepted can be refused for good. Other requests are repeated. */
function failureOfRequest({ step }: Task, error: unknown): AttemptEnd {
  const isRefused = step.sent === undefined && hasTrait(error, "badRequest");
  if (!isRefused) return { kind: "failed", error };
  // A refused input comes from a bug or a deploy, so only a taken id goes to the body as an error.
  return { kind: "fatal", error, needsOperator: codeOf(error) !== "already_exists" };
}

/** @param end undefined if the target has accepted the request. */
function storeAnswer(owner: TaskOwner, task: Task, end: AttemptEnd | undefined): void {
  const { store, record, workflow } = owner;
  const { step } = task;
  switch (end?.kind) {
    case undefined:
      step.dueAt = undefined;
      return store.saveStep(record, step);
    case "completed": // A simulation has answered in place of the target.
      return owner.settle(task, { value: end.value });
    case "failed": // The target cannot be reached. The request is repeated without a limit.
      noteFailure(owner, task, end.error);
      workflow.report(
        `a run of "${workflow.name}" waits for "${step.target!.name}" ` +
          `(${codeOf(end.error) ?? "internal"}); this node's log has the error`,
      );
      step.dueAt = retryTime(owner, step.failures!.length - 1);
      return store.saveStep(record, step);
    default:
      return recordFailure(owner, task, end!);
  }
}

/** Returns when a failed request is sent again. */
export function retryTime({ store, workflow }: TaskOwner, failures: number): number {
  return store.time + Math.ceil(backoffMs(retries, failures, workflow.parts.host.random()));
}

/** Starts or cancels a child, also once more after a restore. It reports its end by itself. */
async function sendToChild(
  owner: TaskOwner,
  task: Task,
  signal: AbortSignal,
): Promise<AttemptEnd | undefined> {
  const { record, children, workflow: { parts: { connection } } } = owner;
  const { spec, step } = task;
  const epoch = children.epochOf(step.target!.name);
  const cancels = step.sent !== undefined && isCancelled(record, task);
  if (cancels) {
    try {
      await connection.request(step.target!, "cancel", false, { signal, timeout });
    } catch (error) {
      if (codeOf(error) !== "not_found") throw error;
      // The child is gone, so whether it has taken effect is unknown.
      return { kind: "unrecorded", error };
    }
  }
  // The code may no longer have a child that is being cancelled.
  if (!children.isWatched(step) && spec.target !== undefined) await startChild(owner, task, signal);
  step.sent = cancels ? "cancel" : "start";
  step.watchEpoch = epoch;
  return undefined;
}

async function startChild(
  { record, workflow: { name, parts: { connection } } }: TaskOwner,
  task: Task,
  signal: AbortSignal,
): Promise<void> {
  const { spec, step } = task;
  const key = idempotencyKeyOf(record, step);
  const child = spec.target as WorkflowDefinition;
  const start = {
    input: decode(spec.input!),
    version: child.workflow.version,
    parent: { name, id: record.id, step: step.index, key, retries: step.retries ?? 0 },
    isCancelled: isCancelled(record, task),
    isRepeat: step.sent !== undefined,
    ...requestFields(record.requestId),
  };
  const metadata = fieldMetadata(child, start);
  await connection.request(step.target!, "startChild", start, { signal, timeout, metadata });
}

/** Tells a child's parent how it has ended. */
export async function notifyParent(
  { store, workflow, shard }: Pick<TaskOwner, "store" | "workflow" | "shard">,
  { id, parent, ending }: RunRecord,
): Promise<void> {
  const { state, value, error, isUncertain } = ending!;
  const outcome = state === "failed" || state === "cancelled"
    ? { error: storedError(runError({ name: workflow.name, id }, { state, error })), isUncertain }
    : { value };
  await store.committed();
  const options = { signal: shard.signal, timeout };
  await workflow.parts.connection.request(
    parent!,
    "childEnded",
    { parent: parent!, outcome },
    options,
  );
}
