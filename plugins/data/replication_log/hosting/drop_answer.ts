/** A running host's reaction to a drop of its log. commands/drop.ts describes the protocol. */
import type { LogRecords } from "../records/records.ts";

/**
 * Reacts to a drop record that has a phase, or that names an older generation than the host's. The
 * host vetoes a proposed drop, and helps to finish one that is deleting.
 * @returns true if the host has to go back to the recorded generation.
 */
export async function answerDrop(
  records: LogRecords,
  own: { readonly node: string; readonly generation: number },
  signal: AbortSignal,
): Promise<boolean> {
  const { phase, vetoedBy: _, ...settled } = records.drop;
  if (phase === "deleting") {
    await records.finishDrop(signal);
  } else if (phase === "proposed") {
    await records.writeDrop({ ...settled, vetoedBy: own.node }, signal);
  } else if (!records.hasConfirmed) {
    // A restore of the coordination store has undone the drop, so it is repeated.
    await records.writeDrop({ generation: own.generation, phase: "deleting" }, signal);
  } else {
    // A restore has undone the drop, but the older generation is in use again and may have new
    // data. Rewriting the record unchanged proves that this node's view is not merely stale.
    return await records.writeDrop(settled, signal);
  }
  return false;
}
