/**
 * Keeps a new shard from answering from a single copy while its first backups are being made.
 *
 * Meanwhile its record has the flag `unused`, which the primary clears before it first answers. If
 * the single copy is lost or down, the flag proves that it had no data, so the other hosts can
 * create the shard again without an operator.
 */
import {
  isRunning,
  type PlacementView,
  type ShardRecord,
  wantedHosts,
} from "@mycnet/protocols/replication";

/** True if a shard has been used before, or has had as many copies as it can get to start with. */
export function hasFirstBackups(
  view: PlacementView,
  { epoch, peak, unused }: Pick<ShardRecord, "epoch" | "peak" | "unused">,
): boolean {
  const wasUsed = epoch > 1 && !unused;
  if (wasUsed) return true;
  const expected = wantedHosts(view).filter((node) => isRunning(view.stateOf(node)));
  // `peak` is the most in-sync copies that the shard has ever had.
  return peak >= Math.min(view.minCopies, expected.length);
}
