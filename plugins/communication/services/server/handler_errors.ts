/** Decides how much of a handler's error is revealed to the caller. */
import {
  codeOf,
  type ErrorCode,
  errorCodes,
  type Failure,
  isNotOwner,
  ownRemedy,
  partsOf,
  statedReason,
  textOf,
} from "../../../../core/mod.ts";
import { wasNeverSent } from "../../../shared/calls/unsent.ts";

/** The runtime's advice for a code does not apply to an error that a service has created. */
const serviceErrorRemedy = "";

const propagatedCodes: ReadonlySet<string> = new Set([
  "deadline_exceeded",
  "cancelled",
  "overloaded",
  "unavailable",
]);

/**
 * The runtime's errors that are no fault of the handler, so they keep their code. These messages
 * replace the original ones, which name keys, locks and nodes.
 */
const publicMessages: Partial<Record<ErrorCode, string>> = {
  unique_violation: "a value that must be unique is taken",
  conflict: "the request conflicts with the stored data",
  too_large: "a value exceeds a size limit",
  lock_held: "a lock that the service needs is held",
  lease_lost: "the service has lost a lock",
  no_quorum: "the service cannot reach a quorum",
  state_lost: "data that the service needs is lost",
  transaction_aborted: "a transaction was aborted",
  transaction_unknown: "the outcome of a transaction is unknown",
  transaction_incomplete: "a transaction has committed, but is not applied everywhere yet",
  signal_refused: "a workflow has refused a signal",
  job_failed: "a job has failed",
  run_failed: "a workflow run has failed",
  run_stuck: "a workflow run is stuck",
  rate_limited: "the service has reached a rate limit",
  overloaded: "something that the service needs is overloaded",
  unavailable: "something that the service needs is unavailable",
  deadline_exceeded: "the service has timed out waiting for a result",
};

/** The codes that say enough without the original message. */
const routineCodes: ReadonlySet<string> = new Set(["unique_violation", "lock_held", "no_quorum"]);

const badCursor = {
  code: "invalid_argument",
  message: "the paging cursor is invalid",
  remedy: "Pass the cursor that came with the previous page, or none for the first page.",
  details: { reason: "bad_cursor" },
} as const;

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
 * - The errors in `publicMessages` keep their code. `internal` would tell the caller to retry, and
 *   open the circuit breaker of a healthy server.
 * - Work that the handler could not send is an outage, and no fault of the handler.
 * - A read that needs newer code keeps its reason, so that the caller tries another server.
 * - A bad paging cursor is the caller's error. Handlers pass cursors on, and no schema can check one.
 */
export function meantForCaller(
  error: unknown,
  started: boolean,
  inChain: boolean,
): Failure | undefined {
  if (wasNeverSent(error)) {
    return { code: "unavailable", message: publicMessages.unavailable!, mayHaveRun: started };
  }
  const code = codeOf(error);
  if (code === undefined || code === "application" || !Object.hasOwn(errorCodes, code)) {
    return undefined;
  }
  if (statedReason(error) === "newer_state") return { ...needsNewerServer, mayHaveRun: started };
  if (statedReason(error) === "bad_cursor") return { ...badCursor, mayHaveRun: started };
  const { name, message, method, details } = partsOf(error, "name", "message", "method", "details");
  if (name !== "CallError") return publicFailure(error, started);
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
  if (method === undefined) return { remedy: serviceErrorRemedy, ...failure };
  return propagatedCodes.has(code) ? failure : publicFailure(error, started);
}

/** True if the caller does not learn the cause of a failure, so that the server must log it. */
export function hidesCause({ code, message }: Failure): boolean {
  return message === publicMessages[code] && !routineCodes.has(code);
}

function publicFailure(error: unknown, mayHaveRun: boolean): Failure | undefined {
  const thrown = codeOf(error) as ErrorCode;
  // `closed` would tell the caller that its own node is stopping.
  const code = thrown === "closed" ? "unavailable" : thrown;
  const message = publicMessages[code];
  if (message === undefined) return undefined;
  const hasPublicDetails = code === "unique_violation" || code === "rate_limited";
  const details = hasPublicDetails ? partsOf(error, "details").details : undefined;
  return { code, message, mayHaveRun, details };
}
