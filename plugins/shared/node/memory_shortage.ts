/** How plugins take part in keeping a node within its memory limit. */
import { partsOf } from "../../../core/kernel/errors.ts";
import { type Slot, slot } from "../../../core/kernel/plugin.ts";
import { statedReason } from "../../../core/kit/error_reason.ts";

/** Each function returns true while this node is short of memory. */
export const memoryShortages: Slot<() => boolean> = slot("mycnet.memory_shortages");

/** Each function returns the bytes of live data that a plugin holds outside JavaScript's heap. */
export const nativeMemory: Slot<() => number> = slot("mycnet.native_memory");

/** How long accepted work waits after a refusal for memory, in ms. */
export const memoryRetryMs = 5000;

const maxCauses = 10;

/**
 * True if an error, or one of its causes, says that a node was too short of memory to start a call.
 * Accepted work that fails with it uses up no attempt, so that a shortage only delays that work.
 */
export function isMemoryRefusal(error: unknown): boolean {
  let cause = error;
  for (let depth = 0; depth < maxCauses && cause !== undefined; depth++) {
    if (statedReason(cause) === "memory_short") return true;
    cause = partsOf(cause, "cause").cause;
  }
  return false;
}
