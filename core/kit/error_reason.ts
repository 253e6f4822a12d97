/** Tells apart errors that share a code, so that no caller has to read a message. */
import { codeOf, partsOf } from "../kernel/errors.ts";

const reasons = [
  "no_route",
  "leave_blocked",
  "unknown_method",
  "not_connected",
  "process_lost",
  "memory_short",
  "disk_short",
  "newer_state",
  "type_retired",
  "not_hosted",
  "awaits_newer_host",
] as const;

/** The value of an error's `details.reason`. */
export type ErrorReason = (typeof reasons)[number];

/** Release 5 does not send these reasons, so they are recognized by code and message. */
const olderMessages: readonly (readonly [ErrorReason, code: string, message: RegExp])[] = [
  ["not_hosted", "unavailable", /that node does not host the type$/],
  ["awaits_newer_host", "unavailable", /the shard moves to a newer host/],
];

/**
 * Returns the error's reason, if it is one of the runtime's. An application's own details are not
 * returned, so the result is safe to show to any client.
 */
export function statedReason(error: unknown): ErrorReason | undefined {
  const { reason } = partsOf(partsOf(error, "details").details, "reason");
  return reasons.find((it) => it === reason);
}

/** Returns the reason of an error from this node or from a node of the previous release. */
export function errorReason(error: unknown): ErrorReason | undefined {
  const { message } = partsOf(error, "message");
  return statedReason(error) ??
    olderMessages.find(([, code, pattern]) =>
      code === codeOf(error) && typeof message === "string" && pattern.test(message)
    )?.[0];
}
