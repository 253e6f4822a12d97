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
import type { LogConfig } from "./config.ts";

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

/** True if a log would have no host or no datacenter to spare without this host. */
export function isLastSpare(node: string, hosts: readonly ShardHost[], config: LogConfig): boolean {
  const { copies, minCopies, minDatacenters } = config;
  if (copies <= minCopies) return false;
  if (hosts.length === minCopies + 1) return true;
  const datacenters = (of: readonly ShardHost[]) =>
    new Set(of.flatMap((it) => it.datacenter ?? [])).size;
  const others = hosts.filter((it) => it.node !== node);
  return minDatacenters > 1 && datacenters(hosts) > minDatacenters &&
    datacenters(others) === minDatacenters;
}
