/**
 * Implements `QueueClient`: it checks each method's arguments, and sends a request to the primary.
 */
import { decode } from "@mycnet/protocols/codec";
import {
  type AddOptions,
  codeOf,
  currentRequestId,
  durationIn,
  inputError,
  invalidOption,
  type JobInfo,
  type JobOptions,
  MycnetError,
  oneOf,
  option,
  type OptionRule,
  parseDuration,
  parseValue,
  partsOf,
  type QueueClient,
  type QueueDefinition,
  retry,
  validateStrictly,
} from "../../../../core/mod.ts";
import { requestMs } from "../../shards/requests/engine_client.ts";
import { jobName, type NewJob, newJob, settingsOf } from "../../shared/jobs.ts";
import { awaitOtherWork } from "../../../shared/calls/suspects.ts";
import { eachPage } from "../../../shared/shards/paging.ts";
import { Adder } from "./adder.ts";
import { changeJobs, destroyQueue } from "./bulk.ts";
import type { Connection } from "../requests/connection.ts";
import { Results } from "./results.ts";
import { watchJob } from "./watch.ts";
import type { Job } from "../state/jobs.ts";
import { jobLabel, stateOf } from "../state/place.ts";
import { type JobEnd, jobStates, noSuchJob } from "../requests/wire.ts";

const pageJobs = 500;
const addRules = { timeout: durationIn("1ms", "24d"), signal: option.signal };
/** The backoff for a job that is still in a session's outbox, on its way to the queue. */
const arrivalRetries = { initial: 20, cap: 500, least: 1 };

function checkArgument<T>(method: string, name: string, value: T, rule: OptionRule = jobName): T {
  if (rule.accepts(value)) return value;
  throw invalidOption(method, `${name} must be ${rule.expected}`);
}

/** @throws `unavailable` if no worker could ever get a new job of a queue. */
export type CheckRunnable = (queue: string) => void;

/** Returns the client of one queue. Its adds share requests, and so do its waits for results. */
export function queueClient(
  connection: Connection,
  definition: QueueDefinition,
  checkRunnable: CheckRunnable,
): QueueClient {
  const { name } = definition;
  const adder = new Adder(connection, name, settingsOf(definition));
  const results = new Results(connection, name);
  const addJobs = (method: string, jobs: readonly NewJob[], options: AddOptions | undefined) => {
    if (options !== undefined) validateStrictly(method, options, addRules);
    checkRunnable(name);
    return adder.add(jobs, parseDuration(options?.timeout ?? requestMs), options?.signal);
  };
  const client: QueueClient = {
    async add(input, options) {
      const { job, requestOptions } = splitOptions(options);
      const [added] = await addJobs(
        "add",
        [newJob(definition, input, job, connection.trace, currentRequestId())],
        requestOptions,
      );
      return added;
    },
    async addMany(jobs, options) {
      const isList = Array.isArray(jobs) && jobs.every((it) => "input" in Object(it));
      if (!isList) throw invalidOption("addMany", "expected an array of { input, ...options }");
      const all = jobs.map(({ input, ...it }) =>
        newJob(definition, input, it, connection.trace, currentRequestId())
      );
      return await addJobs("addMany", all, options);
    },
    async result(id, options = {}) {
      validateStrictly("result", options, { timeout: option.duration, signal: option.signal });
      const timeoutMs = options.timeout === undefined ? Infinity : parseDuration(options.timeout);
      // `awaitOtherWork` lets a suspect's handler lend out its slot while it waits.
      const ended = results.wait(checkArgument("result", "id", id), timeoutMs, options.signal);
      return resultOf(definition, await awaitOtherWork(ended));
    },
    async get(id) {
      const job = await connection.request(name, "get", checkArgument("get", "id", id));
      return job === null ? undefined : infoOf(job, decode);
    },
    watch(id, options = {}) {
      validateStrictly("watch", options, { signal: option.signal });
      return watchJob(
        { connection, client, queue: name },
        checkArgument("watch", "id", id),
        options.signal,
      );
    },
    async *list(state) {
      checkArgument("list", "state", state, oneOf(jobStates));
      const readPage = (after: string) =>
        connection.request(name, "list", { state, after, limit: pageJobs });
      for await (const { jobs } of eachPage(readPage)) {
        for (const job of jobs) yield infoOf(job, decode);
      }
    },
    status: () => connection.request(name, "status", null),
    retry: async (id) =>
      await changeJob(connection, name, "retry", checkArgument("retry", "id", id)),
    async cancel(id, options = {}) {
      validateStrictly("cancel", options, { unlessStarted: option.boolean });
      const request = options.unlessStarted ? "withdraw" : "cancel";
      return await changeJob(connection, name, request, checkArgument("cancel", "id", id));
    },
    delete: async (id) =>
      await changeJob(connection, name, "delete", checkArgument("delete", "id", id)),
    retryMany: (options) => changeJobs(connection, name, "retry", options),
    cancelMany: (options) => changeJobs(connection, name, "cancel", options),
    deleteMany: (options) => changeJobs(connection, name, "delete", options),
    destroy: (options = {}) => destroyQueue(connection, name, options),
    async pause() {
      await connection.request(name, "pause", true);
    },
    async resume() {
      await connection.request(name, "pause", false);
    },
  };
  return client;
}

/** Separates the job's options from the request's. A non-object is left for `newJob` to refuse. */
function splitOptions(
  options: (JobOptions & AddOptions) | undefined,
): { job: JobOptions | undefined; requestOptions?: AddOptions } {
  if (!option.object.accepts(options)) return { job: options };
  const { timeout, signal, ...job } = options!;
  return { job, requestOptions: { timeout, signal } };
}

/** Changes one job. If a session's handler may just have added it, this waits for it to arrive. */
async function changeJob(
  connection: Connection,
  queue: string,
  request: "retry" | "cancel" | "withdraw" | "delete",
  id: string,
): Promise<boolean> {
  const { host, signal } = connection;
  let firstMissMs: number | undefined;
  // The primary's `not_found` says in `arrivalMs` how long the job may still take to arrive.
  const shouldRetry = (error: unknown): boolean => {
    const { details } = partsOf(error, "details");
    const { arrivalMs = 0 } = partsOf(details, "arrivalMs");
    firstMissMs ??= host.now();
    return codeOf(error) === "not_found" && host.now() - firstMissMs < Number(arrivalMs);
  };
  const send = () => connection.request(queue, request, id);
  return await retry({ host, backoff: arrivalRetries, signal, shouldRetry }, send);
}

/** Returns a stored job as users see it. @param read decodes its values. */
export function infoOf(job: Job, read: (bytes: Uint8Array) => unknown): JobInfo {
  const { id, key, priority = "normal", attempts, failures = [] } = job;
  return {
    id,
    key,
    priority,
    state: stateOf(job),
    addedAt: new Date(job.addedAt),
    at: new Date(job.at),
    node: job.attempt?.worker.node,
    attempts,
    failures: failures.map(({ isUncertain: _, ...it }) => ({ ...it, at: new Date(it.at) })),
    unreadable: job.attempt ? undefined : job.unreadable?.reason,
    input: read(job.input!),
    progress: job.progress && read(job.progress),
    result: job.result && read(job.result),
  };
}

async function resultOf(
  definition: QueueDefinition,
  { id, state, result, reason }: JobEnd,
): Promise<unknown> {
  const { name } = definition;
  const job = jobLabel(name, id);
  if (state === undefined) throw noSuchJob(name, id);
  if (state === "failed") throw new MycnetError("job_failed", `${job} has failed ${reason}`);
  if (state === "cancelled") {
    throw new MycnetError("cancelled", `${job} was cancelled`, {
      remedy: "`retry` runs it again.",
    });
  }
  return await parseResult(definition, id, result && decode(result));
}

/** Returns a stored result as its schema parses it. @throws `invalid_argument`. */
export async function parseResult(
  { name, queue }: QueueDefinition,
  id: string,
  result: unknown,
): Promise<unknown> {
  if (queue.output === undefined) return undefined;
  const parsed = await parseValue(queue.output, result);
  if (parsed.issues === undefined) return parsed.value;
  throw inputError(parsed.issues, `the result of ${jobLabel(name, id)}`);
}
