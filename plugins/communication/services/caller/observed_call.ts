/**
 * Reports the outcomes of a call's attempts to a balancer that has `observeAttempt`. This is a
 * subclass, so that calls with other balancers carry no state for it.
 */
import type { MessageFields } from "@mycnet/protocols/frame";
import {
  asPromise,
  type AttemptOutcome,
  type Balancer,
  type CallError,
  type Candidate,
  decodeFailure,
  defaultTimeoutMs,
  type Selection,
} from "../../../../core/mod.ts";
import {
  type CallArguments,
  type CallDependencies,
  type CallPlan,
  type ExchangeEnd,
  failureOfReset,
} from "./attempts.ts";
import type { FirstAttempt } from "./candidates.ts";
import { serverFailures } from "../routing/server_node.ts";
import { UnaryCall } from "./unary_call.ts";

/** Starts a call with a single response. */
export function startUnaryCall(
  deps: CallDependencies,
  plan: CallPlan,
  args: CallArguments,
  body: Uint8Array,
  first?: FirstAttempt,
): UnaryCall {
  if (plan.balancer.observeAttempt === undefined || plan.target.uploads) {
    return new UnaryCall(deps, plan, args, body, first);
  }
  const selection = { inputBytes: body.length, ...plan.selection ?? plan.target.routing.selection };
  const balancer = new AttemptObserver(deps, plan);
  return new ObservedCall(deps, { ...plan, balancer, selection }, args, body, first);
}

/** Wraps the balancer for one call, and times the attempt that follows each of its choices. */
class AttemptObserver implements Balancer {
  readonly id: string;
  readonly #deps: CallDependencies;
  readonly #plan: CallPlan;
  #report: ((outcome: AttemptOutcome) => void) | undefined;
  #server: string | undefined;
  #chosenAt = 0;

  constructor(deps: CallDependencies, plan: CallPlan) {
    this.id = plan.balancer.id;
    this.#deps = deps;
    this.#plan = plan;
  }

  among(selection: Selection): "all" | "linked" {
    return this.#plan.balancer.among?.(selection) ?? "linked";
  }

  select(candidates: readonly Candidate[], selection: Selection): number {
    this.end(undefined);
    const { balancer } = this.#plan;
    const index = balancer.select(candidates, selection);
    const chosen = candidates[index];
    if (chosen === undefined || candidates.length === 1) return index;
    this.#server = chosen.id;
    this.#chosenAt = this.#deps.clock.now();
    this.#report = balancer.observeAttempt?.(chosen, selection);
    this.#catch(this.#report);
    return index;
  }

  /**
   * Reports the pending attempt, if any.
   * @param server The node that the call ended on. It is not the chosen one if that had no link.
   * @param code The error code; undefined for a response.
   */
  end(server: string | undefined, code?: string): void {
    const report = this.#report;
    if (report === undefined) return;
    this.#report = undefined;
    const status = server === this.#server ? this.#statusOf(code) : "inconclusive";
    try {
      this.#catch(report({ status, tookMs: this.#deps.clock.now() - this.#chosenAt }));
    } catch (error) {
      this.#deps.routing.balancerFailed(this, error);
    }
  }

  #statusOf(code: string | undefined): AttemptOutcome["status"] {
    if (code === undefined) return "answered";
    const { timeoutMs, target } = this.#plan;
    const isImpatient = timeoutMs < (target.timeoutMs ?? defaultTimeoutMs);
    if (code === "deadline_exceeded" && isImpatient) return "inconclusive";
    return serverFailures.has(code) || code === "rate_limited" ? "failed" : "inconclusive";
  }

  /** An async function's unhandled rejection would end the process. */
  #catch(result: unknown): void {
    asPromise(result)?.catch((error) => this.#deps.routing.balancerFailed(this, error));
  }
}

/** Its state is in the plan, because the base class starts the call in its constructor. */
class ObservedCall extends UnaryCall {
  declare protected readonly plan: CallPlan & { readonly balancer: AttemptObserver };

  override response(fields: MessageFields, body: Uint8Array): void {
    this.plan.balancer.end(this.server);
    super.response(fields, body);
  }

  override failure(fields: MessageFields, body: Uint8Array): void {
    this.plan.balancer.end(this.server, decodeFailure(body).code);
    super.failure(fields, body);
  }

  override closed(reason: ExchangeEnd): void {
    if (!this.over) this.plan.balancer.end(this.server, failureOfReset(reason).code);
    super.closed(reason);
  }

  override drop(): void {
    this.plan.balancer.end(undefined);
    super.drop();
  }

  protected override failed(error: CallError): void {
    this.plan.balancer.end(error.node, error.code);
    super.failed(error);
  }
}
