/**
 * Hedged calls: a slow call is sent to a second server (Dean and Barroso, "The tail at scale",
 * 2013).
 *
 * By default the hedge is sent after the method's 95th percentile latency. The first response wins,
 * and the other call is cancelled. At most one call in twenty is hedged, because hedges would only
 * add load when all servers are slow.
 */
import { LatencyQuantile, RetryAllowance } from "@mycnet/protocols/balancing";
import type { CallArguments, CallDependencies, CallPlan } from "./attempts.ts";
import { startUnaryCall } from "./observed_call.ts";
import type { UnaryCall } from "./unary_call.ts";

/** The number of responses that earn one hedge. */
const answersPerHedge = 20;
/** The maximum burst of hedges. */
const burst = 10;

/** Creates the budget for hedged calls. */
export function hedgeAllowance(): RetryAllowance {
  return new RetryAllowance(answersPerHedge, burst);
}

/** Makes a call whose plan has a `hedge`. */
export function hedgedCall(
  deps: CallDependencies,
  plan: CallPlan,
  args: CallArguments,
  body: Uint8Array,
): Promise<unknown> {
  const { clock, deadlines, hedges, counts } = deps;
  const { target, timeoutMs } = plan;
  const usual = target.usualTime ??= new LatencyQuantile();
  const beganMs = clock.now();
  const first = startUnaryCall(deps, plan, args, body);
  const hedgeMs = plan.hedge === "usual" ? usual.ms : plan.hedge;
  // Related calls must stay on one node.
  const afterMs = plan.related === undefined ? hedgeMs : undefined;
  const { promise, resolve, reject } = Promise.withResolvers<unknown>();
  const outcomes = target.isCounted ? deps.outcomes.of(target) : undefined;
  const calls = new Set([first]);
  const follow = (call: UnaryCall) =>
    call.result.then((answer) => {
      usual.record(clock.now() - beganMs);
      hedges.answered(target.service);
      timer?.cancel();
      calls.delete(call);
      for (const other of calls) other.drop();
      if (outcomes !== undefined) outcomes.calls++;
      resolve(answer);
    }, (error) => {
      calls.delete(call);
      if (calls.size > 0) return;
      timer?.cancel();
      if (outcomes !== undefined) outcomes.calls++;
      outcomes?.addError(error.code);
      reject(error);
    });
  const timer = afterMs === undefined ? undefined : deadlines.add(afterMs, () => {
    const { server } = first;
    const leftMs = timeoutMs - (clock.now() - beganMs);
    if (server === undefined || leftMs <= 0) return;
    const asked = new Set([server]);
    if (!first.offered(asked, "linked") || !hedges.spend(target.service)) return;
    if (target.isCounted) counts.hedged++;
    const again = { ...plan, timeoutMs: leftMs, attempts: 1, takeOver: undefined };
    const second = startUnaryCall(deps, again, args, body, { asked, route: first.route });
    calls.add(second);
    void follow(second);
  });
  void follow(first);
  return promise;
}
