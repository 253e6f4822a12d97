/** Tells redundancy that a shard can regain from redundancy that it never had. */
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
  if (record.peak <= requiredCopies(record, view.minCopies)) return false;
  const stateOf = (node: string): HostState => isRetired(node) ? "gone" : "up";
  const { wanted: _stored, ...usual } = view;
  const others = wantedHosts({ ...usual, stateOf }).filter((it) => it !== view.self);
  return canCommit(view, record, others);
}

/** True if one of the `others` can be spared only with the help of `host`. */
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
