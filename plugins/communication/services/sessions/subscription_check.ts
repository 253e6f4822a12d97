/**
 * Asks a session's owner whether the client of a gateway's subscription is still allowed to read.
 *
 * A subscription can outlast the permission that let it start. So the gateway repeats the
 * `subscribe` call from time to time, in a form that runs only the type's `authorize` function.
 */
import { type CallError, partsOf } from "../../../../core/mod.ts";
import { recheckTimeoutMs } from "../../../shared/calls/recheck.ts";
import type { CallArguments, CallPlan } from "../caller/attempts.ts";
import { encodeMetadata } from "../wire.ts";
import { OutgoingSessionCall } from "./outgoing_session_call.ts";
import type { SessionCallDependencies } from "./session_router.ts";
import { encodeSessionCall } from "./session_wire.ts";

const recheckTerms = { isRequired: true, isRecheck: true };

/**
 * Returns the function that checks a subscription. It takes the position of the last event, and
 * rejects if the client may no longer read. It returns undefined if there is nothing to check.
 *
 * The subscription's plan has the metadata as middleware has left it, so none needs to run again.
 */
export function subscriptionCheck(
  deps: SessionCallDependencies,
  subscription: CallPlan,
  { session, input: requested }: CallArguments,
): (after: number) => Promise<void> | undefined {
  const { service } = subscription.target;
  const plan: CallPlan = {
    ...subscription,
    signal: undefined,
    timeoutMs: recheckTimeoutMs,
    needsAuthorize: true,
    metadata: encodeMetadata(subscription.plainMetadata, 0, undefined, recheckTerms),
  };
  // Once `authorize` has applied to a subscription, the checks go on. A rollback to code without
  // that function then pauses the subscription, instead of leaving it unchecked.
  let wasAuthorized = subscription.needsAuthorize;
  return (after) => {
    wasAuthorized ||= deps.authorizing.existFor(service);
    if (!wasAuthorized) return undefined;
    const refusal = deps.authorizing.refusal(service);
    if (refusal !== undefined) return Promise.reject(refusal);
    // `authorize` may allow new events and refuse old ones, so it sees a position only if the
    // client asked for one.
    const input = partsOf(requested, "after").after === undefined ? requested : { after };
    return new SubscriptionCheck(deps, plan, { input, session }).outcome.promise;
  };
}

/** A `subscribe` call that ends after `authorize`. */
class SubscriptionCheck extends OutgoingSessionCall {
  readonly outcome: PromiseWithResolvers<void> = Promise.withResolvers();

  constructor(deps: SessionCallDependencies, plan: CallPlan, args: CallArguments) {
    super(deps, plan, args);
    this.begin();
  }

  protected override body(): Uint8Array {
    return encodeSessionCall(this.subscribeCall(), this.args.input);
  }

  protected override answered(): void {
    this.outcome.resolve();
  }

  protected override failed(error: CallError): void {
    this.outcome.reject(error);
  }
}
