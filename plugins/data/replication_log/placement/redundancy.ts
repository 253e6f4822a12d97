/**
 * Tells a shard that has temporarily lost its spare copy from one that never had any. A rolling
 * restart waits only for spares that can return.
 */
import {
  canCommit,
  type HostState,
  type PlacementView,
  requiredCopies,
  type ShardHost,
  type ShardRecord,
  wantedHosts,
} from "@mycnet/protocols/replication";
import type { LogConfig } from "../settings/config.ts";

/**
 * True if a shard has had a spare copy, and could do without this node once its hosts are back.
 * @param isRetired true for a host that is not expected back.
 */
export function canRegainSpare(
  view: PlacementView,
  record: ShardRecord,
  isRetired: (node: string) => boolean,
): boolean {
  // `peak` is the most members that the shard has ever had.
  const hasHadSpare = record.peak > requiredCopies(record, view.minCopies);
  if (!hasHadSpare) return false;
  // Place the shard as if every host that is expected back were up. `wanted` caches the real result.
  const stateOf = (node: string): HostState => isRetired(node) ? "gone" : "up";
  const { wanted: _cached, ...uncached } = view;
  const others = wantedHosts({ ...uncached, stateOf }).filter((it) => it !== view.self);
  return canCommit(view, record, others);
}

/** True if `host` is needed so that one of the `others` can stop without the shards stopping. */
export function isLastSpare(
  host: ShardHost,
  others: readonly ShardHost[],
  config: LogConfig,
): boolean {
  const { copies, minCopies, minDatacenters } = config;
  if (copies <= minCopies) return false;
  const suffice = (hosts: readonly ShardHost[]): boolean => {
    if (hosts.length < minCopies) return false;
    if (minDatacenters <= 1) return true;
    return new Set(hosts.flatMap((it) => it.datacenter ?? [])).size >= minDatacenters;
  };
  return others.some((stopped) => {
    const rest = others.filter((it) => it !== stopped);
    return !suffice(rest) && suffice([...rest, host]);
  });
}
