/** How plugins take part in keeping a node within its memory limit. */
import { type Host, partsOf, type Slot, slot, statedReason } from "../../../core/mod.ts";

/** Each function returns true while this node is short of memory. */
export const memoryShortages: Slot<() => boolean> = slot("mycnet.memory_shortages");

/** Each function returns the bytes of live data that a plugin holds outside JavaScript's heap. */
export const nativeMemory: Slot<() => number> = slot("mycnet.native_memory");

/** How long accepted work waits after a refusal for memory or disk space, in ms. */
export const shortageRetryMs = 5000;

/** The same after ten minutes without disk space. Each try runs the handler again. */
const lastingRetryMs = 60_000;
const maxCauses = 10;
const maxWaits = 10 * 60_000 / shortageRetryMs;
const maxWaitingWork = 1000;

/**
 * True if an error, or one of its causes, says that a call was refused for memory or disk space.
 * Accepted work that fails with it uses up no attempt, so that a shortage only delays that work.
 */
export function isShortage(error: unknown): boolean {
  return shortageIn(error) !== undefined;
}

/** Returns the reason of the first such refusal. */
function shortageIn(error: unknown): string | undefined {
  let cause = error;
  for (let depth = 0; depth < maxCauses && cause !== undefined; depth++) {
    if (statesShortage(cause)) return statedReason(cause);
    cause = partsOf(cause, "cause").cause;
  }
  return undefined;
}

/** Like {@linkcode isShortage}, without the causes. */
export function statesShortage(error: unknown): boolean {
  const reason = statedReason(error);
  return reason === "memory_short" || reason === "disk_short";
}

/** How often each job or step has waited out a shortage on a node. */
const waits = new WeakMap<Host, Map<string, number>>();

/**
 * Counts a wait for a shortage, and returns its length. Returns undefined for another error, and
 * after ten minutes without memory on this node, since the work may be the cause. A disk stays full
 * until an operator acts, so that wait has no limit.
 */
export function shortageDelayMs(host: Host, work: string, error: unknown): number | undefined {
  const reason = shortageIn(error);
  if (reason === undefined) return undefined;
  const counts = waits.getOrInsertComputed(host, () => new Map());
  const count = (counts.get(work) ?? 0) + 1;
  // The work that has waited most recently comes last.
  counts.delete(work);
  counts.set(work, count);
  if (counts.size > maxWaitingWork) counts.delete(counts.keys().next().value!);
  if (count <= maxWaits) return shortageRetryMs;
  return reason === "disk_short" ? lastingRetryMs : undefined;
}
