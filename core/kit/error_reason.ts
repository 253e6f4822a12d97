/** Tells apart errors that share a code, so that no caller has to read a message. */
import { codeOf, partsOf } from "../kernel/errors.ts";

const reasons = [
  "no_route",
  "leave_blocked",
  "unknown_method",
  "not_connected",
  "process_lost",
  "memory_short",
  "newer_state",
  "type_retired",
] as const;

/** The value of an error's `details.reason`. */
export type ErrorReason = (typeof reasons)[number];

/** Nodes of release 3 and earlier send no reason, and are recognized by code and message. */
const olderMessages: readonly (readonly [ErrorReason, code: string, message: RegExp])[] = [
  ["no_route", "not_found", /^nothing is served/],
  ["leave_blocked", "unavailable", /cannot leave/],
  ["unknown_method", "not_found", / has no method /],
];

/**
 * Returns the error's reason, if it is one of the runtime's. An application's own details are not
 * returned, so the result is safe to show to any client.
 */
export function statedReason(error: unknown): ErrorReason | undefined {
  const { reason } = partsOf(partsOf(error, "details").details, "reason");
  return reasons.find((it) => it === reason);
}

/** Returns the reason of an error from this node or from a node of any release. */
export function errorReason(error: unknown): ErrorReason | undefined {
  const { message } = partsOf(error, "message");
  return statedReason(error) ??
    olderMessages.find(([, code, pattern]) =>
      code === codeOf(error) && typeof message === "string" && pattern.test(message)
    )?.[0];
}
