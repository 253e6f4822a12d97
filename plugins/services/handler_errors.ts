/** Decides how much of a handler's error is revealed to the caller. */
import { textOf } from "@mycnet/protocols/text";
import { codeOf, type ErrorCode, errorCodes, partsOf } from "../../core/kernel/errors.ts";
import type { Failure } from "../../core/kit/failure.ts";
import { isNotOwner } from "../../core/kit/session_call.ts";

/** What helps against an error that a service or its middleware made, unless it says so itself. */
const serviceSaysSo = "The service returned this error; see its message for the cause.";

const trueOfOuterCall: ReadonlySet<string> = new Set([
  "deadline_exceeded",
  "cancelled",
  "overloaded",
  "unavailable",
]);

/** What is no fault of the server and may pass, in words that name no lock and no node. */
const ofCoordination: Partial<Record<string, string>> = {
  lock_held: "a lock that the service needs is held",
  no_quorum: "the service cannot reach a quorum",
};

/**
 * What a caller learns of something that was thrown on the server.
 *
 * A `CallError` that a handler or a middleware made says what it means to say.
 * One that came out of a nested call says something about *that* call: only
 * what is as true of this one (too late, too much, nobody there) passes on; an
 * `invalid_argument` from below is this server's own fault. What helps against a
 * code of the runtime's is advice about the runtime ("present the token"), so an
 * error of the service's own says instead that it is one. `lock_held` and
 * `no_quorum` keep their code: as `internal` they would open the breaker of a
 * sound server. Everything else is
 * `internal` and its text stays here, since it may name what callers should
 * not know.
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
  const { name, message, method, details, remedy } = partsOf(
    error,
    "name",
    "message",
    "method",
    "details",
    "remedy",
  );
  const told = ofCoordination[code];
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
  };
  // A cycle of sessions is reported to the caller that started it.
  if (inChain && code === "too_deep") return failure;
  if (method !== undefined) return trueOfOuterCall.has(code) ? failure : undefined;
  const own = typeof remedy === "string" && remedy !== errorCodes[failure.code];
  return { ...failure, remedy: own ? remedy : serviceSaysSo };
}
