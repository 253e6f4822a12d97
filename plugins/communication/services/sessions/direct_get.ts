/**
 * Answers a table's `get` from this node's own copy, as a function call: with no message and no
 * encoding.
 *
 * It does so only when nothing could tell the difference. A call with middleware, a trace, a rate limit
 * or a gateway's user takes the usual path, and so does one that waits for the disk.
 */
import { type DirectRead, isCancelled, type PeerLink, storedKeyOf } from "../../../../core/mod.ts";
import type { CallArguments, CallPlan } from "../caller/attempts.ts";
import type { MiddlewareChain } from "../middleware.ts";
import type { SessionCallDependencies } from "./outgoing_session_call.ts";
import type { SessionTarget } from "./session_target.ts";

/** A copy catches up or declines within a second. A call with less time needs its timer, in ms. */
const minWaitingTimeoutMs = 2000;

/** The code that a caller has of a table. */
export type CallerVersions = Pick<SessionTarget, "version" | "stateVersion">;

/** The dependencies of {@linkcode getDirectly}. */
export interface DirectGetDependencies extends SessionCallDependencies {
  readonly chain: MiddlewareChain;
  readonly server: {
    /** Like `SessionAdmission.getAtOnce`, and counts the call as served. */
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
  { target, signal, timeoutMs, plainMetadata, ambient }: CallPlan,
  args: CallArguments,
): DirectRead {
  const session = target.session!;
  if (session.table === undefined || !session.anyCopy) return undefined;
  const { key, transaction, batch } = args.session!;
  if (transaction !== undefined || storedKeyOf(key) !== key) return undefined;
  if (signal?.aborted || timeoutMs <= 0 || parking.closed) return undefined;
  if (ambient !== undefined && isCancelled(ambient)) return undefined;
  if (ambient === undefined && plainMetadata?.client !== undefined) return undefined;
  if (chain.wraps(target.service) || !tracing.idle(undefined)) return undefined;
  const { ownLink } = sessions;
  // The reads of a batch share one request, which they would miss by waiting.
  const mayWait = batch === undefined && signal === undefined && timeoutMs >= minWaitingTimeoutMs;
  return ownLink && server.getAtOnce(target.route, key, session, ownLink, mayWait);
}
