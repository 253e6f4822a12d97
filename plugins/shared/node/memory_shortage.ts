/** How plugins take part in keeping a node within its memory limit. */
import { partsOf } from "../../../core/kernel/errors.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { type Slot, slot } from "../../../core/kernel/plugin.ts";
import { statedReason } from "../../../core/kit/error_reason.ts";

/** Each function returns true while this node is short of memory. */
export const memoryShortages: Slot<() => boolean> = slot("mycnet.memory_shortages");

/** Each function returns the bytes of live data that a plugin holds outside JavaScript's heap. */
export const nativeMemory: Slot<() => number> = slot("mycnet.native_memory");

/** How long accepted work waits after a refusal for memory or disk space, in ms. */
export const shortageRetryMs = 5000;

const maxCauses = 10;
const maxWaits = 10 * 60_000 / shortageRetryMs;
const maxWaitingWork = 1000;

/**
 * True if an error, or one of its causes, says that a call was refused for memory or disk space.
 * Accepted work that fails with it uses up no attempt, so that a shortage only delays that work.
 */
export function isShortage(error: unknown): boolean {
  let cause = error;
  for (let depth = 0; depth < maxCauses && cause !== undefined; depth++) {
    if (statesShortage(cause)) return true;
    cause = partsOf(cause, "cause").cause;
  }
  return false;
}

/** Like {@linkcode isShortage}, without the causes. */
export function statesShortage(error: unknown): boolean {
  const reason = statedReason(error);
  return reason === "memory_short" || reason === "disk_short";
}

/** How often each job or step has waited out a shortage on a node. */
const waits = new WeakMap<Host, Map<string, number>>();

/**
 * Counts a wait. Returns false once the work has waited for ten minutes on this node,
 * since it may be the cause of the shortage.
 */
export function mayWaitOutShortage(host: Host, work: string): boolean {
  const counts = waits.getOrInsertComputed(host, () => new Map());
  const count = (counts.get(work) ?? 0) + 1;
  // The work that has waited most recently comes last.
  counts.delete(work);
  counts.set(work, count);
  if (counts.size > maxWaitingWork) counts.delete(counts.keys().next().value!);
  return count <= maxWaits;
}
