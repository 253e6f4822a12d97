/**
 * A new shard does not answer from one copy while its first backups are on their way.
 *
 * Its record says `unused` meanwhile, and the primary clears that before it answers. So if that one
 * copy is lost or down, the others know that no data was, and create the shard again without an operator.
 */
import {
  isRunning,
  type PlacementView,
  type ShardRecord,
  wantedHosts,
} from "@mycnet/protocols/replication";

/** True unless a new shard must wait for backups before it answers. */
export function hasFirstBackups(
  view: PlacementView,
  { epoch, peak, unused }: Pick<ShardRecord, "epoch" | "peak" | "unused">,
): boolean {
  if (epoch > 1 && !unused) return true;
  const expected = wantedHosts(view).filter((node) => isRunning(view.stateOf(node)));
  return peak >= Math.min(view.minCopies, expected.length);
}
