/** What the error of a guaranteed message's handler says about another attempt. */
import { codeOf, type DeliveredFields, hasTrait, statedReason } from "../../../../core/mod.ts";
import { isShortage } from "../../../shared/node/memory_shortage.ts";

/** The delay before the first retry of a handler. */
export const firstRetryMs = 100;

/** Returns true for the error of a call that was given up because it keeps killing its hosts. */
export function hasKilledOthers(error: unknown): boolean {
  return statedReason(error) === "process_lost";
}

/**
 * Returns true if the error would hit any message, so that it does not count as an attempt. A
 * timeout does count, as it does for a job: one large message can time out for ever.
 */
export function isOutage(error: unknown): boolean {
  if (hasTrait(error, "timeout", "deadline_exceeded")) return false;
  return hasTrait(error, "transient", "closed") || isShortage(error);
}

/** Returns true if no attempt can succeed: the message is malformed, or its fencing token stale. */
export function isInvalid(error: unknown, { fencingEpoch }: DeliveredFields): boolean {
  const code = codeOf(error);
  return code === "invalid_argument" || code === "lease_lost" && fencingEpoch !== undefined;
}
