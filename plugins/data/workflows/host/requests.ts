/** Answers the requests about a workflow's runs. */
import { decode } from "@mycnet/protocols/codec";
import { CallError, notOwner, requestIdOf } from "../../../../core/mod.ts";
import { lossLimits } from "../../../shared/calls/suspects.ts";
import {
  hasEnded,
  isFinished,
  isSetAside,
  type Parent,
  type RunRecord,
  type StepRecord,
} from "../state/records.ts";
import { notifyParent } from "../run/remote.ts";
import { hashOf, idempotencyKeyOf } from "../state/values.ts";
import { headerOf } from "../requests/views.ts";
import { longPollMs, type Requests } from "../requests/wire.ts";
import { changePage, deleteRun } from "./bulk.ts";
import {
  authorizeCall,
  authorizeHost,
  authorizeMessage,
  authorizeMethod,
  type Call,
  existing,
  labelOf,
  senderOf,
} from "./call.ts";
import type { Deliveries } from "./deliveries.ts";
import { prepareRetry, skipStuck } from "./recovery.ts";
import type { ShardRuns } from "./shard_runs.ts";
import { awaitReply, sendSignal } from "./signals.ts";
import { newRun, startRun } from "./starts.ts";
import { anyShardKey } from "../state/shard_keys.ts";
import { noCounts, stepBytes } from "../state/store.ts";

const [pageSteps, pageBytes] = [1000, 1024 * 1024];

/** A request, with the messages that commits have sent to its shard. */
export interface ShardCall extends Call {
  readonly deliveries: Deliveries;
  /** The call whose result is stored with an operator's change. A run of a bulk page has none. */
  readonly receipt: Call["context"] | undefined;
}

/** The requests that fail without their run. */
export const runRequests: readonly string[] = [
  "signal",
  "request",
  "result",
  "wait",
  "getStatus",
  "cancel",
];

/** The requests about a whole shard. */
export const shardRequests: readonly string[] = ["deliver", "list", "status", "bulk"];

/** The requests that read more of a run than its record. */
const wholeRunRequests: readonly string[] = ["get", "getStatus", "cancel", "retry", "skip"];

/** See `ShardEngine.prefetch`. */
export function prefetchRun(
  runs: ShardRuns,
  method: string,
  id: string,
): Promise<unknown> | undefined {
  if (runs.active(id) !== undefined || shardRequests.includes(method)) return undefined;
  const { prefetcher } = runs.store;
  return wholeRunRequests.includes(method) ? prefetcher.wholeRun(id) : prefetcher.record(id);
}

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
    const startedBy = idempotencyKey === undefined ? client + sequence : hashOf(idempotencyKey);
    const origin = { startedBy, requestId: requestIdOf(call.context) };
    const run = call.runs.find(call.id) ?? startRun(call, newRun(call, request, origin));
    return { duplicate: run.startedBy !== startedBy };
  },

  signal: (call, request) => sendSignal(call, request, () => null),

  request: (call, request) => requests.signalOrStart(call, { ...request, wantsReply: true }),

  signalOrStart(call, request) {
    const sender = senderOf(call);
    const key = call.id;
    if (request.start !== undefined) authorizeCall(sender, { method: "start", key });
    authorizeCall(sender, { method: request.wantsReply ? "request" : "signal", key });
    return sendSignal(call, request, (ticket) => ({ ticket }));
  },

  reply: (call, { ticket }) => awaitReply(call, ticket),

  getStatus(call) {
    const status = call.runs.store.status(existing(call));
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

  wait: (call) => outcomeOf(call, existing(call)),

  execute(call, request) {
    // No caller learns whether it has started the run, so none is recorded.
    const origin = { requestId: requestIdOf(call.context) };
    const run = call.runs.find(call.id) ?? startRun(call, newRun(call, request, origin));
    return outcomeOf(call, run);
  },

  get({ runs, id }, from) {
    runs.tick(); // After a jump of the clock, a run that is overdue should not be shown as waiting.
    const run = runs.find(id);
    if (run === undefined) return null;
    const status = runs.store.status(run);
    const steps: StepRecord[] = [];
    let bytes = 0;
    for (const step of runs.store.steps(run, from)) {
      if (steps.length === pageSteps || bytes >= pageBytes) {
        return structuredClone({ run, steps, status, next: step.index });
      }
      steps.push(step);
      bytes += stepBytes(step);
    }
    // The originals may change before the answer is sent.
    return structuredClone({ run, steps, status });
  },

  cancel(call, force) {
    const { runs, id, receipt } = call;
    if (force) authorizeHost(call, runs.workflow.name);
    const run = existing(call);
    if (force ? isFinished(run) : hasEnded(run)) return false;
    if (!force) checkReplayable(call, run);
    return runs.store.atomically(() => {
      if (hasEnded(run) && run.ending!.isSettled) {
        // It only waits for its parent, which may already have the outcome.
        run.ending!.isDetached = true;
        runs.store.save(run);
        return true;
      }
      if (force) runs.evict(id, new CallError("cancelled", `${labelOf(call)} was cancelled`));
      run.ending = { state: "cancelled", isSettled: force };
      runs.active(id)?.end(run.ending);
      runs.wake(run);
      runs.changes.changed(id);
      return true;
    }, receipt);
  },

  retry(call) {
    authorizeMethod(call, "retry");
    const run = existing(call);
    if (!["failed", "cancelled", "stuck", "blocked"].includes(run.state)) return false;
    if (run.hasLostSteps && run.state === "stuck") {
      return resume(call, run, { hasLostSteps: undefined });
    }
    checkHasAllSteps(call, run);
    if (!isSetAside(run)) return resume(call, run, prepareRetry(call.runs.store, run));
    const changes = run.state === "stuck" ? {} : prepareRetry(call.runs.store, run);
    return resume(call, run, { ...changes, losses: lossLimits.alone });
  },

  skip(call) {
    authorizeMethod(call, "skip");
    const run = existing(call);
    if (run.state !== "stuck") return false;
    checkReplayable(call, run);
    skipStuck(call.runs.store, run);
    return resume(call, run, {});
  },

  delete: (call) => deleteRun(call, call.receipt),

  bulk: (call, request) =>
    changePage(call, request, (id) => {
      const one = { ...call, id, receipt: undefined };
      if (request.action === "count") return false;
      if (request.action === "cancel") return requests.cancel(one, false) as boolean;
      return requests[request.action](one, null) as boolean;
    }),

  async startChild(call, { parent, isCancelled, requestId, ...request }) {
    authorizeHost(call, parent.name);
    let run = call.runs.find(call.id);
    const ending = isCancelled ? { state: "cancelled" } as const : undefined;
    if (run === undefined || wasUndone(run, parent)) {
      run = startRun(call, newRun(call, request, { parent, ending, requestId }), run);
    }
    if (run.parent?.key !== parent.key) {
      throw new CallError("already_exists", `${labelOf(call)} already exists`, {
        remedy: "Give each child its own id.",
      });
    }
    const isRetry = run.parent.retries < parent.retries;
    // A child that its parent cancels again only reports its end again.
    if (isRetry && !(isCancelled && isFinished(run))) retryChild(call.runs, run, parent);
    // A parent that was restored from a backup has not heard of it either.
    else if (isFinished(run)) await notifyParent(call.runs, isRetry ? { ...run, parent } : run);
    return null;
  },

  childEnded(call, { parent, outcome }) {
    const { runs, runs: { store }, id } = call;
    const run = runs.find(id);
    const step = run && runs.findStep(run, parent.step);
    if (!step?.target || step.endedAt !== undefined) return null;
    // A late repeat from before a retry must not fail the step again.
    if (idempotencyKeyOf(run!, step) !== parent.key || parent.retries < (step.retries ?? 0)) {
      return null;
    }
    authorizeHost(call, step.target.name);
    return store.atomically(() => {
      step.reply ??= { ...outcome, at: store.time };
      store.saveStep(run!, step);
      runs.notify(run!);
      return null;
    });
  },

  list(call, { state, after, limit }) {
    authorizeMethod(call, "list");
    const { runs } = call;
    return runs.store.list(state, after, limit).map(([at, id]) => [at, headerOf(runs.find(id)!)]);
  },

  status(call) {
    if (call.id === anyShardKey) return { counts: noCounts(), versions: {}, bound: 0 };
    authorizeCall(senderOf(call), { method: "status" });
    const { meta } = call.runs.store;
    return { counts: { ...meta.counts }, versions: { ...meta.versions }, bound: meta.number };
  },
};

/** True if the step that started a child was undone, and now needs a new child under the same id. */
function wasUndone(child: RunRecord, { name, id, step, key, retries }: Parent): boolean {
  const { parent } = child;
  const isSameStep = parent?.name === name && parent.id === id && parent.step === step;
  if (!isSameStep || parent.key === key || parent.retries >= retries) return false;
  if (isFinished(child)) return true;
  if (child.ending?.isSettled) throw notOwner("the child is just ending", false);
  return false;
}

/** The parent's step runs again. A child that has completed meanwhile only reports that again. */
function retryChild(runs: ShardRuns, run: RunRecord, parent: Parent): void {
  if (run.ending?.isSettled && !isFinished(run)) throw notOwner("the child is just ending", false);
  const hasFailed = isFinished(run) && run.state !== "completed";
  Object.assign(run, hasFailed && prepareRetry(runs.store, run), { parent });
  runs.wake(run);
  runs.store.save(run);
}

function resume({ runs, receipt }: ShardCall, run: RunRecord, changes: Partial<RunRecord>): true {
  return runs.store.atomically(() => (runs.wake(Object.assign(run, changes)), true), receipt);
}

/** Returns a run's state once it has finished or is stuck, or after a while. */
async function outcomeOf(
  call: Call,
  found: RunRecord,
): Promise<ReturnType<Requests["wait"]>> {
  const hasRested = isFinished(found) || found.state === "stuck";
  const { state, reason, ending } = hasRested ? found : await rested(call) ?? existing(call);
  return { state, reason, value: ending?.value, error: ending?.error };
}

/** Returns the run once it has finished or is stuck, or undefined after a while. */
async function rested(
  { runs: { waiters, shard }, held, context, id }: Call,
): Promise<RunRecord | undefined> {
  const { promise, resolve } = Promise.withResolvers<RunRecord | undefined>();
  const own = waiters.get(id) ?? new Set();
  own.add(resolve);
  waiters.set(id, own);
  using _held = held.hold(context, longPollMs, () => resolve(undefined));
  const run = await promise;
  own.delete(resolve);
  if (own.size === 0) waiters.delete(id);
  shard.signal.throwIfAborted();
  return run;
}

/** @throws `conflict` for a run whose body keeps killing its host. */
function checkReplayable(call: Call, run: RunRecord): void {
  checkHasAllSteps(call, run);
  if (run.state !== "stuck" || !isSetAside(run)) return;
  throw new CallError(
    "conflict",
    `${labelOf(call)} is stuck in its body, so nothing can be undone`,
    {
      remedy: "Fix the body and retry the run, or cancel it with force.",
    },
  );
}

/** @throws `conflict` for a run whose replay would repeat a step that nobody has decided on. */
function checkHasAllSteps(call: Call, run: RunRecord): void {
  if (!run.hasLostSteps) return;
  const remedy = isFinished(run)
    ? "Start a new run."
    : "Retry the run, which runs that step again, or cancel it with force.";
  throw new CallError("conflict", `${labelOf(call)} has lost the record of a step`, { remedy });
}
