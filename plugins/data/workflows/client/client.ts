/**
 * Implements `RunClient` and `RunCollection`: each method checks its arguments, and sends requests
 * to the primary of the run's shard. A wait for a result or a reply is a repeated long poll.
 *
 * In a deploy, a start or a signal may have to wait for its shard's move to a host with newer code.
 * `outlastMove` then repeats it with a longer timeout.
 */
import { decode } from "@mycnet/protocols/codec";
import {
  abortedError,
  anySignal,
  CallError,
  currentCall,
  hasTrait,
  integerIn,
  invalidOption,
  MycnetError,
  oneOf,
  option,
  parseDuration,
  type RunClient,
  type RunCollection,
  type RunInfo,
  type SessionCallOptions,
  shortLived,
  validateStrictly,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import { awaitOtherWork } from "../../../shared/calls/suspects.ts";
import { eachPage } from "../../../shared/shards/paging.ts";
import { requestMs } from "../../shards/requests/engine_client.ts";
import { isInProgress } from "../requests/bulk_wire.ts";
import type { Connection } from "../requests/connection.ts";
import { fieldMetadata } from "../requests/sent_fields.ts";
import { infoOf, summaryOf } from "../requests/views.ts";
import {
  longPollMs,
  type ReplyAnswer,
  type Requests,
  type SignalRequest,
} from "../requests/wire.ts";
import { fromEncodedRun } from "../state/encoded_run.ts";
import { isFinished, runLabel, runStates, type StepRecord, type Target } from "../state/records.ts";
import { restoredError, startRule } from "../state/values.ts";
import { changeRuns } from "./bulk.ts";
import { outlastMove } from "./newer_host.ts";

const retryMs = 250;
/** Leaves the host time to answer after its own limit. */
const requestTimeoutMs = 1.5 * longPollMs;

type RunOutcome = ReturnType<Requests["wait"]>;
type WaitOptions = NonNullable<Parameters<RunClient["result"]>[0]>;

const pageRuns = 200;
const waitRules = { timeout: option.duration, signal: option.signal };
const signalRules = { idempotencyKey: option.string, start: startRule };
const requestRules = { ...signalRules, timeout: option.duration, signal: option.signal };
const subscribeRules = { after: integerIn(0, Number.MAX_SAFE_INTEGER), signal: option.signal };

/** Returns the client of one run. */
export function runClient(
  connection: Connection,
  definition: WorkflowDefinition,
  id: string,
): RunClient {
  const { version } = definition.workflow;
  const run = { name: definition.name, id };
  const client: RunClient = shortLived<RunClient>({
    id,
    async start(input, options = {}) {
      validateStrictly("start", options, waitRules);
      const { timeout, signal } = options;
      const idempotencyKey = connection.host.id();
      const metadata = fieldMetadata(definition, { input });
      const send = (attempt: SessionCallOptions) =>
        connection.request(run, "start", { input, version }, { ...attempt, signal, metadata });
      const { duplicate } = timeout === undefined
        ? await outlastMove(idempotencyKey, send)
        : await send({ idempotencyKey, timeout });
      return { ...client, duplicate };
    },
    async result(options = {}) {
      validateStrictly("result", options, waitRules);
      const answer = waitForEnd(connection, run, timeoutMsOf(options), options.signal);
      return resultOf(run, await awaitOtherWork(answer));
    },
    async execute(input, options = {}) {
      validateStrictly("execute", options, waitRules);
      const metadata = fieldMetadata(definition, { input });
      const answer = startAndWait(connection, run, { input, version }, { ...options, metadata });
      return resultOf(run, await awaitOtherWork(answer));
    },
    async signal(name, value, options = {}) {
      validateStrictly("signal", options, signalRules);
      const { start, idempotencyKey } = options;
      const metadata = fieldMetadata(definition, start, { name, value });
      await outlastMove<unknown>(idempotencyKey, (attempt) => {
        const sent = { ...attempt, metadata };
        if (start === undefined) return connection.request(run, "signal", { name, value }, sent);
        const request = { name, value, start: { ...start, version } };
        return signalOrStart(connection, run, request, sent);
      });
    },
    async request(name, value, options = {}) {
      validateStrictly("request", options, requestRules);
      const start = options.start && { ...options.start, version };
      const metadata = fieldMetadata(definition, start, { name, value });
      const reply = sendRequest(connection, run, { name, value, start }, { ...options, metadata });
      return await awaitOtherWork(reply);
    },
    async getStatus() {
      return (await connection.request(run, "getStatus", null)).status;
    },
    async *subscribe(options = {}) {
      validateStrictly("subscribe", options, subscribeRules);
      const { after = 0, signal } = options;
      const events = connection.clientOf(run.name).subscribe(run.id, after, signal);
      yield* events as ReturnType<RunClient["subscribe"]>;
    },
    get: () => readRun(connection, run),
    async cancel(options = {}) {
      validateStrictly("cancel", options, { force: option.boolean });
      return await connection.request(run, "cancel", options.force ?? false);
    },
    retry: () => connection.request(run, "retry", null),
    skip: () => connection.request(run, "skip", null),
    async delete() {
      return await connection.request(run, "delete", null);
    },
  });
  return client;
}

/** Returns all runs of a workflow. */
export function runCollection(connection: Connection, name: string): RunCollection {
  return {
    async *list(state) {
      const rule = oneOf(runStates);
      if (!rule.accepts(state)) throw invalidOption("list", `state must be ${rule.expected}`);
      // A listing of a state that keeps gaining runs would never end, so it skips later entries.
      const bounds = isInProgress(state) ? undefined : await connection.bounds(name);
      const readPage = (after: string) =>
        connection.list(name, { state, after, limit: pageRuns }, {}, bounds);
      for await (const { runs } of eachPage(readPage)) yield* runs.map(summaryOf);
    },
    status: () => connection.status(name),
    retryMany: (options) => changeRuns(connection, name, "retry", options),
    cancelMany: (options) => changeRuns(connection, name, "cancel", options),
    deleteMany: (options) => changeRuns(connection, name, "delete", options),
  };
}

/** Reads a run page by page, and starts again if it continues as new meanwhile. */
async function readRun(connection: Connection, target: Target): Promise<RunInfo | undefined> {
  const steps: StepRecord[] = [];
  let runNumber: number | undefined;
  while (true) {
    const page = await connection.request(target, "get", steps.length);
    if (page === null) return undefined;
    runNumber ??= page.run.number;
    const hasContinuedAsNew = page.run.number !== runNumber;
    if (hasContinuedAsNew) return readRun(connection, target);
    steps.push(...page.steps);
    if (page.next === undefined) {
      return infoOf(fromEncodedRun(page.run), steps, decode, page.status);
    }
  }
}

async function signalOrStart(
  connection: Connection,
  run: Target,
  request: SignalRequest,
  options: SessionCallOptions,
): Promise<{ ticket: string }> {
  return await connection.request(run, "signalOrStart", request, options);
}

/** Sends a signal, and returns its reply. */
async function sendRequest(
  connection: Connection,
  run: Target,
  { name, value, start }: SignalRequest,
  { idempotencyKey, timeout = requestMs, signal, metadata }: SessionCallOptions,
): Promise<unknown> {
  using _awaited = connection.awaitedRuns.add(runLabel(run.name, run.id));
  const untilMs = connection.host.now() + parseDuration(timeout);
  const options = { idempotencyKey, timeout, signal, metadata };
  const { ticket } = start === undefined
    ? await connection.request(run, "request", { name, value }, options)
    : await signalOrStart(connection, run, { name, value, start, wantsReply: true }, options);
  const pollReply = async (pollOptions: SessionCallOptions) => {
    const answer = await connection.request(run, "reply", { ticket }, pollOptions);
    return answer.state === "pending" ? undefined : answer;
  };
  const answer = await longPoll(connection, untilMs - connection.host.now(), signal, pollReply);
  return valueOfReply(run, name, answer);
}

/** @param answer undefined after the timeout. */
function valueOfReply(run: Target, name: string, answer: ReplyAnswer | undefined): unknown {
  const label = runLabel(run.name, run.id);
  switch (answer?.state) {
    case "replied":
      return answer.value;
    case "refused":
      throw new CallError("signal_refused", `${label} has refused "${name}": ${answer.reason}`, {
        details: { reason: answer.reason },
        mayHaveRun: true,
      });
    case "unanswered":
      throw new CallError("conflict", `${label} has ended without a reply to "${name}"`, {
        remedy: "Have the body call reply or refuse for each such signal.",
        mayHaveRun: true,
      });
    default:
      throw new CallError("deadline_exceeded", `${label} has not replied to "${name}" in time`, {
        remedy: "The signal is stored. Repeat the request with its idempotencyKey to wait again.",
        mayHaveRun: true,
      });
  }
}

/** Without a timeout, a wait has no limit. */
function timeoutMsOf({ timeout }: WaitOptions): number {
  return timeout === undefined ? Infinity : parseDuration(timeout);
}

function isFinishedOrStuck(answer: RunOutcome): boolean {
  return isFinished(answer) || answer.state === "stuck";
}

/** Starts a run unless it exists, and waits until it has finished or is stuck. */
async function startAndWait(
  connection: Connection,
  run: Target,
  start: { readonly input: unknown; readonly version: number },
  options: WaitOptions & Pick<SessionCallOptions, "metadata">,
): Promise<RunOutcome> {
  using _awaited = connection.awaitedRuns.add(runLabel(run.name, run.id));
  const { signal, metadata } = options;
  const timeoutMs = timeoutMsOf(options);
  const sinceMs = connection.host.now();
  const leftMs = (): number => Math.max(1, timeoutMs - (connection.host.now() - sinceMs));
  // The run's id makes a repeat harmless, so it stands in for an idempotency key, and none is sent.
  const answer = await outlastMove(
    run.id,
    ({ timeout }) =>
      connection.request(run, "execute", start, {
        timeout: Math.min(Number(timeout), leftMs()),
        signal,
        metadata,
      }),
  );
  if (isFinishedOrStuck(answer)) return answer;
  return await waitForEnd(connection, run, timeoutMs, signal, sinceMs);
}

/**
 * Waits through any outage until the run has finished or is stuck.
 * @param sinceMs when the timeout has begun. Default: now.
 */
async function waitForEnd(
  connection: Connection,
  run: Target,
  timeoutMs: number,
  signal: AbortSignal | undefined,
  sinceMs?: number,
): Promise<RunOutcome> {
  using _awaited = connection.awaitedRuns.add(runLabel(run.name, run.id));
  const spentMs = sinceMs === undefined ? 0 : connection.host.now() - sinceMs;
  // A wait inside a handler also ends with that handler's call. Both limits count from `sinceMs`.
  const callLimitMs = spentMs + (currentCall()?.deadline() ?? Infinity);
  const limitMs = Math.min(timeoutMs, callLimitMs);
  const answer = await longPoll(connection, limitMs - spentMs, signal, async (options) => {
    const answer = await connection.request(run, "wait", null, options);
    return isFinishedOrStuck(answer) ? answer : undefined;
  });
  if (answer !== undefined) return answer;
  const message = `${runLabel(run.name, run.id)} has not finished within ${Math.ceil(limitMs)} ms`;
  throw new MycnetError("deadline_exceeded", message, {
    remedy: "It is not cancelled. Wait again, or see its state with `mycnet workflows show`.",
  });
}

/** Returns the error of a run that has not completed. */
export function runError({ name, id }: Target, { state, reason, error }: RunOutcome): MycnetError {
  const run = runLabel(name, id);
  if (state === "stuck") return new MycnetError("run_stuck", `${run} is stuck: ${reason}`);
  if (state === "cancelled") {
    return new MycnetError("cancelled", `${run} was cancelled`, { remedy: "`retry` resumes it." });
  }
  const cause = restoredError(error!);
  return new MycnetError("run_failed", `${run} has failed: ${reason ?? cause.message}`, { cause });
}

function resultOf(run: Target, answer: RunOutcome): unknown {
  if (answer.state !== "completed") throw runError(run, answer);
  return answer.value && decode(answer.value);
}

/**
 * Calls `poll` until it returns a value, and retries transient errors. Returns undefined at the
 * timeout.
 */
async function longPoll<T>(
  { host, signal: stopped }: Connection,
  timeoutMs: number,
  signal: AbortSignal | undefined,
  poll: (options: SessionCallOptions) => Promise<T | undefined>,
): Promise<T | undefined> {
  const untilMs = host.now() + Math.min(timeoutMs, currentCall()?.deadline() ?? Infinity);
  while (host.now() < untilMs) {
    try {
      const timeout = Math.max(1, Math.min(untilMs - host.now(), requestTimeoutMs));
      const answer = await poll({ timeout, signal });
      if (answer !== undefined) return answer;
    } catch (error) {
      if (!signal?.aborted && !hasTrait(error, "transient", "answer_gone")) throw error;
      const waitMs = Math.max(0, Math.min(retryMs, untilMs - host.now()));
      await host.sleep(waitMs, anySignal(signal, stopped)).catch(() => {});
    }
    if (signal?.aborted) throw abortedError(signal);
    if (stopped.aborted) throw new MycnetError("closed", "this node is stopping");
  }
  return undefined;
}
