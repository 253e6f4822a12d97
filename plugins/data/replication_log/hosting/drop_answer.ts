/** A host's side of the protocol in drop.ts. */
import type { LogRecords } from "../records/records.ts";

/**
 * Does a host's part for a drop record that has a phase, or an older generation than the host's.
 * @returns true if the host has to go back to the recorded generation.
 */
export async function answerDrop(
  records: LogRecords,
  own: { readonly node: string; readonly generation: number },
  signal: AbortSignal,
): Promise<boolean> {
  const { phase, vetoedBy: _, ...settled } = records.drop;
  if (phase === "deleting") await records.finishDrop(signal);
  else if (phase === "proposed") {
    await records.writeDrop({ ...settled, vetoedBy: own.node }, signal);
  } else if (!records.hasConfirmed) {
    // A restore of the coordination store has undone the drop, so it is repeated.
    await records.writeDrop({ generation: own.generation, phase: "deleting" }, signal);
  } else {
    // The restored shards may have new data. The write proves that this view is not just stale.
    return await records.writeDrop(settled, signal);
  }
  return false;
}
