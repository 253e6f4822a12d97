/**
 * The fast path of a table's `get`: a plain function call on this node's own copy, with no message
 * and no encoding.
 *
 * It is taken only if the program cannot observe the difference. A call takes the usual path if it
 * has middleware, a trace, a rate limit or a gateway's user, or if it has to read from disk.
 */
import { type DirectRead, isCancelled, type PeerLink, storedKeyOf } from "../../../../core/mod.ts";
import type { CallArguments, CallPlan } from "../caller/attempts.ts";
import type { MiddlewareChain } from "../middleware.ts";
import { isGatewayCall } from "./host_checks.ts";
import type { SessionCallDependencies } from "./session_router.ts";
import type { SessionTarget } from "./session_target.ts";

/**
 * The least timeout with which a direct read may wait for a lagging copy, in ms. A direct read has
 * no timer, and relies on the copy to catch up or decline within a second.
 */
const minWaitingTimeoutMs = 2000;

/** The versions of the caller's definition of a table. */
export type CallerVersions = Pick<SessionTarget, "version" | "stateVersion">;

/** The dependencies of {@linkcode getDirectly}. */
export interface DirectGetDependencies extends SessionCallDependencies {
  readonly chain: MiddlewareChain;
  readonly server: {
    /** Reads a key from this node's copy if it can, and counts the call as served. */
    getAtOnce(
      route: string,
      key: string,
      caller: CallerVersions,
      link: PeerLink,
      mayWait: boolean,
    ): DirectRead;
  };
}

/** Returns the whole record, or undefined if the call has to take the usual path. */
export function getDirectly(
  { chain, tracing, parking, server, sessions }: DirectGetDependencies,
  plan: CallPlan,
  args: CallArguments,
): DirectRead {
  const { target, signal, timeoutMs, ambient } = plan;
  const session = target.session!;
  if (session.table === undefined || !session.anyCopy) return undefined;
  const { key, transaction, batch } = args.session!;
  // The usual path handles transactions, and keys that are stored in another form.
  if (transaction !== undefined || storedKeyOf(key) !== key) return undefined;
  // It also makes the error of a call that is over. `ambient` is the call that makes this one.
  if (signal?.aborted || timeoutMs <= 0 || parking.closed) return undefined;
  if (ambient !== undefined && isCancelled(ambient)) return undefined;
  if (isGatewayCall(plan)) return undefined;
  const isObserved = chain.wraps(target.service) || !tracing.idle(undefined);
  if (isObserved) return undefined;
  const { ownLink } = sessions;
  // The reads of a batch share one request, which they would miss by waiting.
  const mayWait = batch === undefined && signal === undefined && timeoutMs >= minWaitingTimeoutMs;
  return ownLink && server.getAtOnce(target.route, key, session, ownLink, mayWait);
}
