/** Decides how much of a handler's error is revealed to the caller. */
import { textOf } from "@mycnet/protocols/text";
import { codeOf, type ErrorCode, errorCodes, partsOf } from "../../../core/kernel/errors.ts";
import { statedReason } from "../../../core/kit/error_reason.ts";
import { type Failure, ownRemedy } from "../../../core/kit/failure.ts";
import { isNotOwner } from "../../../core/kit/session_call.ts";

/** The default remedy for an error that a service or its middleware created. */
const serviceErrorRemedy = "The service returned this error; see its message for the cause.";

const propagatedCodes: ReadonlySet<string> = new Set([
  "deadline_exceeded",
  "cancelled",
  "overloaded",
  "unavailable",
]);

/**
 * Coordination errors that are not the server's fault, with messages that name no lock and no node.
 */
const coordinationMessages: Partial<Record<string, string>> = {
  lock_held: "a lock that the service needs is held",
  no_quorum: "the service cannot reach a quorum",
};

/** The original message names a session. */
const needsNewerServer = {
  code: "unavailable",
  message: "the server's code is older than the data that it has read",
  remedy: "Try again. If it lasts, finish the deploy.",
  details: { reason: "newer_state" },
} as const;

/**
 * Returns the failure that a caller may see for an error thrown on the server. Undefined means
 * `internal`: the text stays on the server, because it may be confidential.
 *
 * - A `CallError` that a handler or middleware created is passed on. The default remedy of its code
 *   is about the runtime ("present the token"), so it is replaced.
 * - A `CallError` from a nested call is about that call. It is passed on only if its code also
 *   applies to this one: a deadline, a cancellation, overload or unavailability. A nested
 *   `invalid_argument` is this server's own fault.
 * - `lock_held` and `no_quorum` keep their code, because `internal` would open the circuit breaker
 *   of a healthy server.
 * - A read that needs newer code keeps its reason, so that the caller tries another server.
 */
export function meantForCaller(
  error: unknown,
  started: boolean,
  inChain: boolean,
): Failure | undefined {
  const code = codeOf(error);
  if (code === undefined || code === "application" || !Object.hasOwn(errorCodes, code)) {
    return undefined;
  }
  if (statedReason(error) === "newer_state") return { ...needsNewerServer, mayHaveRun: started };
  const { name, message, method, details } = partsOf(error, "name", "message", "method", "details");
  const told = coordinationMessages[code];
  if (told !== undefined && (name !== "CallError" || method !== undefined)) {
    return { code: code as ErrorCode, message: told, mayHaveRun: started };
  }
  if (name !== "CallError") return undefined;
  const failure = {
    code: code as ErrorCode,
    message: textOf(message),
    // A session's host knows whether it ran the handler before it lost the shard.
    mayHaveRun: isNotOwner(details) ? partsOf(error, "mayHaveRun").mayHaveRun !== false : started,
    details,
    ...ownRemedy(error, code as ErrorCode),
  };
  // A cycle of sessions is reported to the caller that started it.
  if (inChain && code === "too_deep") return failure;
  if (method !== undefined) return propagatedCodes.has(code) ? failure : undefined;
  return { remedy: serviceErrorRemedy, ...failure };
}
