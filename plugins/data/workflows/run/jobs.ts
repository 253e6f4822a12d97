/**
 * The steps of `run.job`: the request that adds a job to its queue, and the conversion of its
 * outcome.
 *
 * The request registers a _watch_ with a tag that names the step. The queue reports the outcome
 * with that tag, and the shard stores it in the step as its `reply` (../host/job_outcomes.ts). The
 * same request is sent again to stop the job, and after a restore.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import {
  hasTrait,
  inputError,
  MycnetError,
  parseValue,
  type QueueDefinition,
  type SchemaResult,
  textOf,
} from "../../../../core/mod.ts";
import { missingPlugin } from "../../../shared/node/missing_plugin.ts";
import { tryDecode } from "../../../shared/encoding/decoding.ts";
import type { JobOutcome, WatchedJobs } from "../../shared/watched_jobs.ts";
import type { StepRecord } from "../state/records.ts";
import { restoredError, storedError } from "../state/values.ts";
import { completion } from "./running_attempt.ts";
import { isAborted, isCancelled, needsCertainty } from "./cancellation.ts";
import type { AttemptEnd } from "./failures.ts";
import type { NodeParts, Task, TaskOwner } from "./task.ts";

/** Names the step that waits for a job. */
interface JobTag {
  readonly id: string;
  readonly index: number;
  readonly retries: number;
}

/** Returns the queues plugin. @throws `plugin_missing`. */
export function watchedJobsOf({ watchedJobs: [jobs] }: NodeParts): WatchedJobs {
  if (jobs !== undefined) return jobs;
  throw missingPlugin("mycnet.queues", "the mycnet.queues plugin is not running");
}

/** Reads `Watcher.tag`. */
export function parseJobTag(bytes: Uint8Array): JobTag | undefined {
  const tag = tryDecode(bytes);
  if (!Array.isArray(tag)) return undefined;
  const [id, index, retries] = tag;
  return { id: `${id}`, index: Number(index), retries: Number(retries) };
}

/** Adds a step's job, watches it again, or stops it. */
export async function sendToQueue(owner: TaskOwner, task: Task): Promise<undefined> {
  const { record, shard, workflow, jobs } = owner;
  const { spec: { input, options: { key, priority } = {} }, step } = task;
  const { name, id } = step.target!;
  // The epoch changes with a restore, after which the step must register its watch again.
  const epoch = jobs.epochOf(name);
  const feed = jobs.feedOf(name);
  // Fail at once while the queue is down. Otherwise each run would stay in memory until its
  // timeout.
  if (feed.problem !== undefined) throw new MycnetError("unavailable", feed.problem);
  const tag = encode([record.id, step.index, step.retries ?? 0]);
  // `stop` asks the queue to cancel the job. With `aborts`, it also aborts a running attempt.
  const stop = isCancelled(record, task)
    ? { aborts: isAborted(record, task), needsCertainty: needsCertainty(record, task) }
    : undefined;
  const wasSent = step.sent !== undefined;
  const watch = {
    watcher: { type: workflow.name, shard: shard.number, tag },
    // A job that a restore has removed is added again, unless it is stopped or may run only once.
    wasAdded: wasSent && (stop !== undefined || queueOf(task).queue.attempts === 1),
    // The job keeps its id when an operator retries the step, because that is its idempotency key.
    retries: !wasSent && Boolean(step.retries),
    stop,
  };
  try {
    await watchedJobsOf(workflow.parts).add(
      queueOf(task),
      decode(input!),
      { id, key, priority },
      watch,
      record.requestId,
    );
  } catch (error) {
    if (hasTrait(error, "silent", "unavailable")) feed.giveUp(textOf(error));
    throw error;
  }
  step.sent = stop === undefined ? "start" : "cancel";
  step.watchEpoch = epoch;
  return undefined;
}

/** Converts a job's outcome to what its step stores until the body gets it. */
export function replyOfJob(queue: string, outcome: JobOutcome, now: number): StepRecord["reply"] {
  const { id, state, result, reason, isUncertain, isExhausted } = outcome;
  const at = Math.min(outcome.at, now);
  if (state === "completed") return { value: result, at };
  const job = `the job ${JSON.stringify(id)} of "${queue}"`;
  // An outcome without a state is that of a job that the queue no longer has.
  if (state === undefined) {
    const error = new MycnetError("not_found", `${job} is gone, and its outcome with it`);
    return { error: storedError(error), isUncertain: true, at };
  }
  const error = state === "failed"
    ? new MycnetError("job_failed", `${job} has failed ${reason}`)
    : new MycnetError("cancelled", `${job} was cancelled`);
  return { error: storedError(error), isUncertain, isExhausted, at };
}

/** Returns how a job with a stored reply has ended. It is a promise only if its schema needs one. */
export function endOfJob(task: Task): AttemptEnd | Promise<AttemptEnd> {
  const { value, error, isUncertain, isExhausted } = task.step.reply!;
  const { name, queue: { output, attempts } } = queueOf(task);
  if (error !== undefined) {
    // Nobody has decided that the default number of attempts is a reason to undo a run.
    const needsOperator = isExhausted && attempts === undefined;
    return {
      kind: isUncertain ? "unrecorded" : "fatal",
      error: restoredError(error),
      needsOperator,
    };
  }
  if (output === undefined) return completion(task, undefined);
  const unrecorded = (error: unknown): AttemptEnd => ({ kind: "unrecorded", error });
  const endOf = (parsed: SchemaResult<unknown>): AttemptEnd =>
    parsed.issues === undefined
      ? completion(task, parsed.value)
      : unrecorded(inputError(parsed.issues, `the result of a job of "${name}"`));
  try {
    const parsed = parseValue(output, value && decode(value));
    return parsed instanceof Promise ? parsed.then(endOf, unrecorded) : endOf(parsed);
  } catch (error) {
    return unrecorded(error);
  }
}

/** Returns the queue of a step's job. A job stays in its queue even if a deploy names another. */
function queueOf({ spec: { target }, step }: Task): QueueDefinition {
  const { name } = step.target!;
  return (name === target!.name ? target : { ...target, name }) as QueueDefinition;
}
