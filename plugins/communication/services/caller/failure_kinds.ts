/** Tells apart the failures of an attempt that a call retries in different ways. */
import { statedReason } from "../../../../core/mod.ts";
import type { AttemptFailure } from "./attempts.ts";

/** True if the node has run nothing, because it lacks the plugin that checks fencing tokens. */
export function isFenceRefusal(failure: AttemptFailure): boolean {
  return statedReason(failure) === "cannot_fence" && !failure.mayHaveRun;
}

/** True if a node works, but its version of the program or its plugins cannot answer the call. */
export function isIncompatibleNode(failure: AttemptFailure): boolean {
  const reason = statedReason(failure);
  return reason === "newer_state" || reason === "incompatible_field" || isFenceRefusal(failure);
}

/** True if the node has no quorum, and has not run the handler. */
export function isQuorumRefusal({ code, mayHaveRun }: AttemptFailure): boolean {
  return code === "no_quorum" && !mayHaveRun;
}

/** True if the node has failed this attempt, but still serves the method. */
export function isStillServing({ code, mayHaveRun }: AttemptFailure): boolean {
  return code === "overloaded" || (mayHaveRun && code !== "link_lost");
}
