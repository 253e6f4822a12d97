/**
 * Tracks the outgoing calls that may outlast a drain. An operator's restart waits for them, because
 * a stop would cancel their handlers on other nodes. It also lets the calls through that they await.
 */
import type { Host, ParentCall, WorkList } from "../../../../core/mod.ts";
import { ChurnSet } from "../../../shared/collections/churn_set.ts";

/** What is needed of a `CallPlan`. */
interface CallPlan {
  readonly target: {
    readonly route: string;
    readonly streaming: boolean;
    readonly uploads: boolean;
    readonly isCounted: boolean;
    readonly isLongPoll: boolean;
  };
  readonly timeoutMs: number;
  readonly idempotencyKey: string | undefined;
  readonly ambient: ParentCall | undefined;
  readonly plainMetadata: Readonly<Record<string, string>> | undefined;
}

/** An open call. */
export class AwaitedCall {
  readonly plan: CallPlan;
  readonly sinceMs: number;

  constructor(plan: CallPlan, sinceMs: number) {
    this.plan = plan;
    this.sinceMs = sinceMs;
  }
}

/** The long calls of one node. A short one costs no allocation. */
export class AwaitedCalls {
  /** The drain's timeout, in ms. */
  drainMs = 0;
  readonly #host: Pick<Host, "now">;
  readonly #open = new ChurnSet<AwaitedCall>();

  constructor(host: Pick<Host, "now">) {
    this.#host = host;
  }

  /** Tracks a call until it is deleted, if its handler may outlast a drain. */
  add(plan: CallPlan): AwaitedCall | undefined {
    const { target, timeoutMs, idempotencyKey } = plan;
    const mayLast = timeoutMs > this.drainMs || idempotencyKey !== undefined ||
      target.streaming || target.uploads;
    if (!mayLast || !target.isCounted || target.isLongPoll) return undefined;
    const call = new AwaitedCall(plan, this.#host.now());
    this.#open.add(call);
    return call;
  }

  delete(call: AwaitedCall): void {
    this.#open.delete(call);
  }

  /**
   * Returns a function that lists the calls that are open now, until they have ended. Later ones
   * keep coming, as from the gateway, and a stream may never end.
   */
  watch(): WorkList {
    const earlier = [...this.#open].filter(({ plan }) => !plan.target.streaming);
    return () =>
      earlier.filter((it) => this.#open.has(it)).map(({ plan, sinceMs }) => ({
        kind: "outgoing call",
        leftMs: plan.target.uploads ? Infinity : sinceMs + plan.timeoutMs - this.#host.now(),
      }));
  }

  /** True if an incoming call may be one that this node's code has made, or be nested in one. */
  mayAwait(route: string, depth: number, isOwn: boolean): boolean {
    if (depth === 0 && !isOwn) return false;
    return this.#open.values().some(({ plan: { target, ambient, plainMetadata } }) => {
      const isOfGateway = ambient === undefined && plainMetadata?.client !== undefined;
      if (isOfGateway) return false;
      const ownDepth = ambient === undefined ? 0 : ambient.depth + 1;
      if (isOwn && depth === ownDepth) return route === target.route;
      return depth > ownDepth && !target.streaming;
    });
  }
}
