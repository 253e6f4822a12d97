/**
 * The handler of each request about a workflow's runs. ../requests/wire.ts describes the requests.
 * They run on the primary of the run's shard.
 */
import { decode } from "@mycnet/protocols/codec";
import { requestIdOf } from "../../../../core/mod.ts";
import type { RunBatch } from "../../shared/run_messages.ts";
import { headerOf } from "../requests/views.ts";
import { longPollMs, type Requests } from "../requests/wire.ts";
import { toEncodedRun } from "../state/encoded_run.ts";
import { isFinished, type RunRecord, type StepRecord } from "../state/records.ts";
import { anyShardKey, isHistoryKey } from "../state/shard_keys.ts";
import { noCounts, stepBytes } from "../state/store.ts";
import { hashOf } from "../state/values.ts";
import { changePage, deleteRun } from "./bulk.ts";
import {
  authorizeCall,
  authorizeMessage,
  authorizeMethod,
  type Call,
  requireRun,
  senderOf,
} from "./call.ts";
import { childEnded, startChild } from "./children.ts";
import { cancelRun, type ControlCall, forceCancelRun, retryRun, skipRun } from "./control.ts";
import type { Deliveries } from "./deliveries.ts";
import type { ShardRuns } from "./shard_runs.ts";
import { awaitReply, sendSignal } from "./signals.ts";
import { checkSameInput, newRun, startRun } from "./starts.ts";

/** The limits on the steps in one answer to `get`. */
const pageSteps = 1000;
const pageBytes = 1024 * 1024;

/** What the handler of a request gets. */
export interface ShardCall extends ControlCall {
  /** Receives the messages that commits elsewhere have sent to this shard. */
  readonly deliveries: Deliveries;
}

/** The requests that fail if their run does not exist. */
export const requestsNeedingRun: readonly string[] = [
  "signal",
  "request",
  "result",
  "wait",
  "getStatus",
  "cancel",
];

/** The requests about a whole shard. */
export const shardRequests: readonly string[] = ["deliver", "list", "status", "bulk"];

/** Returns the ids of the runs that a request is about, or undefined if it is about any. */
export function scopeOf(method: string, id: string, input: unknown): string[] | undefined {
  if (method === "deliver") return (input as RunBatch).messages.map((it) => it.id);
  return shardRequests.includes(method) ? undefined : [id];
}

/** The requests that read more of a run than its record. */
const wholeRunRequests: readonly string[] = ["get", "getStatus", "cancel", "retry", "skip"];

/** Loads what a request will read of its run from disk. See `ShardEngine.prefetch`. */
export function prefetchRun(
  runs: ShardRuns,
  method: string,
  id: string,
): Promise<unknown> | undefined {
  if (runs.active(id) !== undefined || shardRequests.includes(method)) return undefined;
  const { prefetcher } = runs.store;
  return wholeRunRequests.includes(method) ? prefetcher.wholeRun(id) : prefetcher.record(id);
}

/** What a bulk request does with each of its runs. True if the run was changed. */
const bulkActions = {
  count: (): boolean => false,
  cancel: cancelRun,
  retry: retryRun,
  skip: skipRun,
  delete: (call: ControlCall): boolean => deleteRun(call, call.receipt),
};

type Handlers = {
  readonly [K in keyof Requests]: (
    call: ShardCall,
    request: Parameters<Requests[K]>[0],
  ) => ReturnType<Requests[K]> | Promise<ReturnType<Requests[K]>>;
};

/** The handler of each request. */
export const requests: Handlers = {
  start(call, request) {
    const { idempotencyKey, client, sequence } = call.context.sessionCall;
    // The run records which call started it, so that a retry of that call is no duplicate.
    const startedBy = idempotencyKey === undefined ? client + sequence : hashOf(idempotencyKey);
    const origin = { startedBy, requestId: requestIdOf(call.context) };
    const run = call.runs.find(call.id) ?? startRun(call, newRun(call, request, origin));
    return { duplicate: run.startedBy !== startedBy };
  },

  // A plain signal gets no reply, so its sender needs no ticket.
  signal: (call, request) => sendSignal(call, request, () => null),

  // A signal whose sender then fetches a reply with `reply`.
  request: (call, request) => requests.signalOrStart(call, { ...request, wantsReply: true }),

  signalOrStart(call, request) {
    const sender = senderOf(call);
    const key = call.id;
    if (request.start !== undefined) authorizeCall(sender, { method: "start", key });
    authorizeCall(sender, { method: request.wantsReply ? "request" : "signal", key });
    return sendSignal(call, request, (ticket) => ({ ticket }));
  },

  reply: (call, { ticket }) => awaitReply(call, ticket),

  /** Returns the status of one run. */
  getStatus(call) {
    const status = call.runs.store.status(requireRun(call));
    return { status: status && decode(status) };
  },

  deliver(call, batch) {
    for (const message of batch.messages) authorizeMessage(senderOf(call), message);
    call.deliveries.deliver(batch);
    return null;
  },

  async result(call) {
    const { state, value } = await requests.wait(call, null);
    return state === "completed" ? { state, result: value && decode(value) } : { state };
  },

  wait: (call) => awaitOutcome(call, requireRun(call)),

  execute(call, request) {
    // Unlike `start`, this reports no duplicates, so it needs no `startedBy`.
    const origin = { requestId: requestIdOf(call.context) };
    const earlier = call.runs.find(call.id);
    if (earlier !== undefined) checkSameInput(call, earlier, request);
    return awaitOutcome(call, earlier ?? startRun(call, newRun(call, request, origin)));
  },

  get({ runs, id }, firstStep) {
    runs.tick(); // After a jump of the clock, a run that is overdue should not be shown as waiting.
    const run = runs.find(id);
    if (run === undefined) return null;
    const status = runs.store.status(run);
    const steps: StepRecord[] = [];
    let bytes = 0;
    for (const step of runs.store.steps(run, firstStep)) {
      if (steps.length === pageSteps || bytes >= pageBytes) {
        return structuredClone({ run: toEncodedRun(run), steps, status, next: step.index });
      }
      steps.push(step);
      bytes += stepBytes(step);
    }
    // The originals may change before the answer is sent.
    return structuredClone({ run: toEncodedRun(run), steps, status });
  },

  cancel: (call, force) => force ? forceCancelRun(call) : cancelRun(call),

  retry: retryRun,

  skip: skipRun,

  delete: (call) => deleteRun(call, call.receipt),

  bulk: (call, request) =>
    changePage(call, request, (id) => {
      const callOfRun = { ...call, id, receipt: undefined };
      return bulkActions[request.action](callOfRun);
    }),

  startChild,

  childEnded,

  list(call, { state, after, limit }) {
    authorizeMethod(call, "list");
    const { runs } = call;
    const entries = runs.store.list(state, after, limit);
    return entries.map(([position, id]) => [position, headerOf(runs.find(id)!)]);
  },

  /**
   * Returns the counts of the whole shard. `bound` is the last number given out, so that a bulk
   * request can skip runs that start later.
   */
  status(call) {
    // With these keys, a caller wants only the number of shards or the history. It gets no counts,
    // and so needs no permission.
    if (call.id === anyShardKey || isHistoryKey(call.id)) {
      return { counts: noCounts(), versions: {}, bound: 0, history: call.runs.shard.history };
    }
    authorizeCall(senderOf(call), { method: "status" });
    const { meta } = call.runs.store;
    return { counts: { ...meta.counts }, versions: { ...meta.versions }, bound: meta.number };
  },
};

/** Returns a run's state once it has finished or is stuck, or after `longPollMs`. */
async function awaitOutcome(
  call: Call,
  found: RunRecord,
): Promise<ReturnType<Requests["wait"]>> {
  let run = found;
  if (!isFinished(found) && found.state !== "stuck") {
    const stopped = await untilStopped(call);
    run = stopped ?? requireRun(call);
  }
  const { state, reason, ending } = run;
  return { state, reason, value: ending?.value, error: ending?.error };
}

/** Returns the run once it has finished or is stuck, or undefined after `longPollMs`. */
async function untilStopped(
  { runs, longPolls, context, id }: Call,
): Promise<RunRecord | undefined> {
  const { promise, resolve } = Promise.withResolvers<RunRecord | undefined>();
  const waiters = runs.waiters.get(id) ?? new Set();
  waiters.add(resolve);
  runs.waiters.set(id, waiters);
  using _hold = longPolls.hold(context, longPollMs, () => resolve(undefined));
  const run = await promise;
  waiters.delete(resolve);
  if (waiters.size === 0) runs.waiters.delete(id);
  runs.shard.signal.throwIfAborted();
  return run;
}
