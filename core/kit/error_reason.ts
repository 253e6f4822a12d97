/** Tells apart errors that share a code, so that no caller has to read a message. */
import { partsOf } from "../kernel/errors.ts";

const reasons = [
  "no_route",
  "leave_blocked",
  "unknown_method",
  "not_connected",
  "process_lost",
  "memory_short",
  "disk_short",
  "newer_state",
  "incompatible_field",
  "type_retired",
  "not_hosted",
  "awaits_newer_host",
  "resharded",
  "restart_waits",
  "cannot_fence",
  "is_folder",
  "bad_cursor",
  "events_missed",
] as const;

/** The value of an error's `details.reason`. */
export type ErrorReason = (typeof reasons)[number];

/**
 * Returns the error's reason, if it is one of the runtime's. An application's own details are not
 * returned, so the result is safe to show to any client.
 */
export function statedReason(error: unknown): ErrorReason | undefined {
  const { reason } = partsOf(partsOf(error, "details").details, "reason");
  return reasons.find((it) => it === reason);
}
