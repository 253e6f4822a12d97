/**
 * A running host's reaction to a drop of its log.
 *
 * A drop deletes a log by starting its next generation, which is empty. The log's drop record names
 * the current generation, and passes through the phases "proposed" and "deleting". Restoring the
 * coordination store from a backup can undo a drop: the record then names an older generation than
 * the one that this host has open.
 */
import type { LogRecords } from "../records/records.ts";

/**
 * Reacts to a drop record that has a phase, or that names an older generation than the host's.
 * @returns whether the host keeps its own generation, or abandons it for the recorded one.
 */
export async function answerDrop(
  records: LogRecords,
  own: { readonly node: string; readonly generation: number },
  signal: AbortSignal,
): Promise<"keep" | "abandon"> {
  const { phase, vetoedBy: _, ...withoutPhase } = records.drop;
  if (phase === "deleting") {
    await records.finishDrop(signal);
    return "keep";
  }
  if (phase === "proposed") {
    // A log that is still hosted must not be dropped.
    await records.writeDrop({ ...withoutPhase, vetoedBy: own.node }, signal);
    return "keep";
  }
  // A restore has undone a drop. If no shard of the older generation has served since, repeat it.
  if (!records.hasConfirmed) {
    await records.writeDrop({ generation: own.generation, phase: "deleting" }, signal);
    return "keep";
  }
  // The older generation is in use again and may have new data, so it wins. But this node's view
  // may merely be stale. A compare-and-set that changes nothing rules that out.
  const isViewCurrent = await records.writeDrop(withoutPhase, signal);
  return isViewCurrent ? "abandon" : "keep";
}
