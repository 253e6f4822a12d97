/** What metrics, traces and events learn of an outgoing call. */
import type { TraceContext } from "@mycnet/protocols/frame";
import {
  type CallError,
  callRetried,
  changesMethod,
  controlMethod,
  type ErrorCode,
  type Span,
  tookOver,
} from "../../../../core/mod.ts";
import type { CallDependencies, CallPlan } from "./attempts.ts";
import type { AwaitedCall } from "./awaited_calls.ts";
import type { MethodOutcomes } from "./outcomes.ts";

/** Reports one call. Create it in the caller's async context, because attempts may start in another. */
export class CallReport {
  /** The trace context to send. */
  readonly trace: TraceContext | undefined;
  readonly #deps: CallDependencies;
  readonly #target: CallPlan["target"];
  /** Undefined for the runtime's own calls. */
  readonly #counts: CallDependencies["counts"] | undefined;
  /** Undefined too for a part of a hedged call, which counts as a whole. */
  readonly #outcomes: MethodOutcomes | undefined;
  readonly #awaited: AwaitedCall | undefined;
  #span: Span | undefined;
  #isOpen = true;

  constructor(deps: CallDependencies, plan: CallPlan, isCounted: boolean) {
    const { target, node, hedge } = plan;
    const { tracing, counts } = deps;
    this.#deps = deps;
    this.#target = target;
    if (isCounted) {
      this.#counts = counts;
      counts.made++;
      counts.open++;
    }
    this.#awaited = deps.awaitedCalls.add(plan);
    const isHidden = target.method === controlMethod || target.method === changesMethod;
    if (target.isCounted && hedge === undefined && !isHidden) {
      this.#outcomes = deps.outcomes.of(target);
    }
    if (tracing.active) {
      const { service, method } = target;
      this.#span = tracing.begin({ kind: "client", service, method, peer: node });
    }
    this.trace = tracing.outgoingCall(this.#span);
  }

  /** An attempt has failed, and another follows. */
  retried(node: string, code: ErrorCode, attempt: number): void {
    const { service, method } = this.#target;
    if (this.#counts !== undefined) this.#counts.retried++;
    this.#span?.event("attempt failed", {
      "mycnet.peer.id": node,
      "error.type": code,
      "mycnet.attempt": attempt,
    });
    this.#deps.host.emit(callRetried, { service, method, node, code });
  }

  /** The next attempt goes to another node. */
  moved(from: string, to: string): void {
    const name = this.#target.service;
    this.#deps.host.emit(tookOver, { from, kind: "calls", name, to, tentative: true });
  }

  failed(code: string): void {
    if (this.#counts !== undefined) this.#counts.failed++;
    if (this.#target.isLongPoll && code === "deadline_exceeded") return;
    this.#outcomes?.addError(code);
  }

  /** The call makes no more attempts. */
  closed(): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    if (this.#counts !== undefined) this.#counts.open--;
    if (this.#awaited !== undefined) this.#deps.awaitedCalls.delete(this.#awaited);
    if (this.#outcomes !== undefined) this.#outcomes.calls++;
  }

  /** Ends the span, once. */
  endSpan(node: string | undefined, attempts: number, error?: CallError): void {
    const span = this.#span;
    if (span === undefined) return;
    this.#span = undefined;
    if (node !== undefined) span.set({ "mycnet.peer.id": node });
    if (attempts > 1) span.set({ "mycnet.attempts": attempts });
    span.end(error);
  }
}
