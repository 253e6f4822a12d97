/**
 * Moves a shard to a host with newer code when its work needs that, and back afterwards.
 *
 * The primary names that host in the shard's record, which puts it first in every host's ranking.
 * Ordinary placement does the rest.
 */
import { type PlacementView, type ShardRecord, wantedHosts } from "@mycnet/protocols/replication";
import type { PlacementContext } from "./context.ts";

type Hosts = Pick<PlacementContext, "versionOf">;

/** Returns the view with the record's preferred host first. */
export function withPreference(view: PlacementView, record?: ShardRecord): PlacementView {
  const first = record?.preferred && view.ranked.find((it) => it.node === record.preferred);
  return first ? { ...view, ranked: [first, ...view.ranked.filter((it) => it !== first)] } : view;
}

/**
 * Returns the running host with the highest version, if that is above this node's. A member wins a
 * tie, since it needs no copy.
 */
export function newerHost(
  view: PlacementView,
  record: ShardRecord,
  hosts: Hosts,
): string | undefined {
  let best = view.self;
  for (const { node } of [...record.members, ...view.ranked]) {
    if (view.stateOf(node) === "up" && hosts.versionOf(node) > hosts.versionOf(best)) best = node;
  }
  return best === view.self ? undefined : best;
}

/**
 * True if the record should go on preferring its host. The preference ends when that host is down,
 * or when the shard's usual primary, the first in the ranking, is up with code that is as new.
 */
export function keepsPreference(view: PlacementView, record: ShardRecord, hosts: Hosts): boolean {
  const preferred = record.preferred!;
  const state = view.stateOf(preferred);
  if (state === "unknown") return true; // Not heard yet.
  const [usual] = wantedHosts(view);
  if (state !== "up" || usual === preferred) return false;
  return view.stateOf(usual) !== "up" || hosts.versionOf(usual) < hosts.versionOf(preferred);
}
