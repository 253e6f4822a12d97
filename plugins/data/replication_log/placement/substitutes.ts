/**
 * Keeps up a shard's number of copies while a host that should get one has no disk space for it.
 * While one of them lacks the space, the next host in the ranking gets a copy as a _substitute_.
 *
 * Only the primary knows the substitutes. The ranking stays the same on all hosts, and ordinary
 * placement drops a substitute once the wanted host has caught up.
 */
import {
  type HostState,
  type PlacementView,
  type ShardRecord,
  spansDatacenters,
  wantedHosts,
} from "@mycnet/protocols/replication";
import type { Replicator } from "../replication/replicator.ts";
import type { Shard } from "../shard/shard.ts";

/** True if the shard needs a new copy to commit, counting only the members that are staying. */
export function needsCopy(view: PlacementView, record: ShardRecord): boolean {
  const staying = stayingMembers(view, record);
  return staying.length < view.minCopies || !spansDatacenters(view, staying);
}

/** Returns the hosts that should stand in for the wanted hosts that lack disk space. */
export function substituteHosts(
  view: PlacementView,
  shard: Shard,
  replicator: Replicator,
): string[] {
  const wanted = wantedHosts(view);
  const lackingRoom = wanted.filter((it) => replicator.snapshots.waitsForRoom(shard, it));
  if (lackingRoom.length === 0) return [];
  const members = stayingMembers(view, shard.record!);
  // The hosts that have a copy, or will get one without any substitute.
  const holders = new Set([...members, ...wanted.filter((it) => !lackingRoom.includes(it))]);
  // Rank again as if the hosts without space were gone, unless their copies have begun.
  const stateOf = (node: string): HostState => {
    const hasBegun = holders.has(node) || shard.snapshots.has(node) ||
      Boolean(shard.leader?.progressOf(node)?.copy);
    return hasBegun || !replicator.isDiskShort(node) ? view.stateOf(node) : "gone";
  };
  const { wanted: _cached, ...uncached } = view;
  const candidates = wantedHosts({ ...uncached, stateOf }).filter((it) => !holders.has(it));
  const missingCopies = Math.max(0, view.copies - holders.size);
  return candidates.slice(0, missingCopies);
}

function stayingMembers(view: PlacementView, { members }: ShardRecord): string[] {
  const intact = members.filter((it) => !it.lost).map((it) => it.node);
  return intact.filter((it) => ["up", "unknown"].includes(view.stateOf(it)));
}
