/**
 * Answers a table's `get` from this node's own copy, as a function call: with no message and no
 * encoding.
 *
 * It does so only when nothing could tell the difference. A call with middleware, a trace, a rate limit
 * or a gateway's user takes the usual path, and so does one that has to wait.
 */
import {
  type DirectRecord,
  isCancelled,
  type PeerLink,
  storedKeyOf,
} from "../../../../core/mod.ts";
import type { CallArguments, CallPlan } from "../caller/attempts.ts";
import type { MiddlewareChain } from "../middleware.ts";
import type { SessionCallDependencies } from "./outgoing_session_call.ts";
import type { SessionTarget } from "./session_target.ts";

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
    ): DirectRecord | undefined;
  };
}

/** Returns the whole record, or undefined if the call has to take the usual path. */
export function getDirectly(
  { chain, tracing, parking, server, counts, sessions }: DirectGetDependencies,
  { target, signal, timeoutMs, plainMetadata, ambient }: CallPlan,
  args: CallArguments,
): DirectRecord | undefined {
  const session = target.session!;
  if (session.table === undefined || !session.anyCopy) return undefined;
  const { key, transaction } = args.session!;
  if (transaction !== undefined || storedKeyOf(key) !== key) return undefined;
  if (signal?.aborted || timeoutMs <= 0 || parking.closed) return undefined;
  if (ambient !== undefined && isCancelled(ambient)) return undefined;
  if (ambient === undefined && plainMetadata?.client !== undefined) return undefined;
  if (chain.wraps(target.service) || !tracing.idle(undefined)) return undefined;
  const { ownLink } = sessions;
  const found = ownLink && server.getAtOnce(target.route, key, session, ownLink);
  if (found !== undefined) counts.made++;
  return found;
}
