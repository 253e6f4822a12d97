/** Asks a session's owner whether the client of a gateway's subscription is still allowed. */
import { type CallError, partsOf } from "../../../../core/mod.ts";
import { recheckTimeoutMs } from "../../../shared/calls/recheck.ts";
import type { CallArguments, CallPlan } from "../caller/attempts.ts";
import { encodeMetadata } from "../wire.ts";
import { OutgoingSessionCall, type SessionCallDependencies } from "./outgoing_session_call.ts";
import { encodeSessionCall } from "./session_wire.ts";

const terms = { isRequired: true, isRecheck: true };

/**
 * Returns the function that `Services.stream` gives to `recheckable`. The subscription's plan has
 * the metadata as middleware has left it, so that no middleware needs to run again.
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
    metadata: encodeMetadata(subscription.plainMetadata, 0, undefined, terms),
  };
  // Once a function has applied to a subscription, a rollback pauses it.
  let wasAuthorized = subscription.needsAuthorize;
  return (after) => {
    wasAuthorized ||= deps.authorizing.existFor(service);
    if (!wasAuthorized) return undefined;
    const refusal = deps.authorizing.refusal(service);
    if (refusal !== undefined) return Promise.reject(refusal);
    // A rule may allow new events and refuse the history.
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
