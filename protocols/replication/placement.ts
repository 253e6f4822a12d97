/**
 * Decides which nodes hold a shard.
 *
 * Rendezvous hashing proposes the hosts, and the shard's record decides. The functions here return
 * the next record, which the caller writes by compare-and-set. Views of who is up may be wrong or
 * differ between nodes: that costs availability, never safety.
 */
import { hashText, score } from "../balancing/rendezvous.ts";
import {
  conflicts,
  datacenterConflicts,
  type ShardHost,
  sharesMachine,
} from "./failure_domains.ts";

/** An in-sync copy of a shard. */
export interface ShardMember {
  /** The id of the node that holds it. */
  readonly node: string;
  /** The copy's id. A node that lost its data does not have this copy any more. */
  readonly copy: number;
  /** True while the node reports that it does not have this copy. */
  readonly lost?: boolean | undefined;
}

/** What the coordination store holds for each shard. */
export interface ShardRecord {
  /** Rises with each change, and above the revision of each recovery of the store. */
  readonly version: number;
  /** Rises with each start of a primary. */
  readonly epoch: number;
  /** What a restore has added to the epoch that programs see. */
  readonly epochOffset?: number | undefined;
  /** The id of the shard's history. It changes only when a loss is accepted. */
  readonly lineage: number;
  /** The in-sync copies. The first one is the primary. */
  readonly members: readonly ShardMember[];
  /** The most members that this history has had. */
  readonly peak: number;
  /** The number of shards of the log. */
  readonly shards: number;
  /** Where the log's entries are stored. */
  readonly durability: "disk" | "memory";
  /** True if the log places keys by their first segment. */
  readonly partitioned?: boolean | undefined;
  /** The latest epoch that began with a planned handover. */
  readonly handover?: number | undefined;
  /** The host that comes first for this shard, because the shard's work needs its newer code. */
  readonly preferred?: string | undefined;
  /** On shard 0, while one host should lead all shards. See {@linkcode rankHostsInTurn}. */
  readonly leaderTurn?: number | undefined;
  /** True if a host put the record back after the store lost it. A later one may exist. */
  readonly restored?: boolean | undefined;
  /** True while the primary has restarted, and waits to compare its log with another member's. */
  readonly unverified?: boolean | undefined;
  /** True while another host asks whether any member still runs. One that does clears it. */
  readonly doubted?: boolean | undefined;
  /** True while a new shard waits for its first backups, and has answered nothing. */
  readonly unused?: boolean | undefined;
  /** True if it only stands in for a record that a restored store may have lost. */
  readonly unrecorded?: boolean | undefined;
  /** True if an operator has given up the members. */
  readonly abandoned?: boolean | undefined;
}

/**
 * A host's state, as another one sees it.
 * - `up`, or `unknown` if it has not been heard yet.
 * - `stopping`: it hands its shards over and is expected back. `leaving`: it is not.
 * - `away`: down, but its copies are not replaced yet. `gone`: down for longer than that.
 */
export type HostState = "up" | "unknown" | "stopping" | "leaving" | "away" | "gone";

/** What a host knows when it plans a shard. */
export interface PlacementView {
  /** This node's id. */
  readonly self: string;
  /** The log's hosts, in the order of {@linkcode rankHostsEvenly}. */
  readonly ranked: readonly ShardHost[];
  /** The number of copies that a shard should have. */
  readonly copies: number;
  /** The fewest copies with which a shard commits, once it has had that many. */
  readonly minCopies: number;
  /** The fewest datacenters that a shard's in-sync copies must span for it to commit. Default 1. */
  readonly minDatacenters?: number;
  /** The result of {@linkcode wantedHosts}, if {@linkcode withWantedHosts} has stored it. */
  readonly wanted?: string[];
  /** Returns a host's state. It is called only for hosts that matter to this shard. */
  stateOf(node: string): HostState;
}

/** The number of ranks that are spread evenly. All hosts must agree on it. */
const evenRanks = 5;

/** A host's score for a shard. */
interface Bid {
  readonly shard: number;
  readonly host: ShardHost;
  readonly score: number;
}

/**
 * Orders the hosts for each shard of a log, so that primaries and copies are spread evenly.
 *
 * This is rendezvous hashing with bounded loads. All shards get their first host, then their second,
 * and so on. Each time the highest scores win, among the hosts that do not have their share yet. The
 * hosts after the fifth follow in the order of their scores.
 *
 * The order depends on no setting, since hosts that rank differently hand shards back and forth.
 */
export function rankHostsEvenly(
  hosts: readonly ShardHost[],
  log: string,
  shards: number,
): ShardHost[][] {
  const byName = hosts.toSorted((a, b) => a.node < b.node ? -1 : 1);
  const hashes = byName.map((it) => hashText(it.node));
  const chosen = Array.from({ length: shards }, (): ShardHost[] => []);
  const bids = chosen.flatMap((_, shard) => {
    const own = hashText(`${log}/${shard}`);
    return byName.map((host, at): Bid => ({ shard, host, score: score(own, hashes[at]) }));
  }).sort((a, b) => b.score - a.score);
  const loads = new Map(hosts.map((it) => [it, 0]));
  // Every host gets its share of primaries. Copies cost more to move, so theirs is only a limit.
  const primaryShare = Math.floor(shards / hosts.length);
  for (let rank = 0; rank < Math.min(evenRanks, hosts.length); rank++) {
    const copyShare = Math.ceil((rank + 1) * shards / hosts.length);
    const candidates = chosen.map((it) => new Set(farthestHosts(hosts, it)));
    let open = bids.filter((it) => candidates[it.shard].has(it.host));
    const firstShare = rank === 0 ? primaryShare : copyShare;
    for (let share = firstShare; open.length > 0; share++) {
      for (const { shard, host } of open) {
        if (chosen[shard].length > rank || loads.get(host)! >= share) continue;
        chosen[shard].push(host);
        loads.set(host, loads.get(host)! + 1);
      }
      open = open.filter((it) => chosen[it.shard].length === rank);
    }
  }
  const rankings = chosen.map((it) => new Set(it));
  for (const { shard, host } of bids) rankings[shard].add(host);
  return rankings.map((it) => [...it]);
}

/**
 * The most hosts among which one leads all shards: the default number of copies. It is not the
 * setting, on which hosts may disagree.
 */
export const maxGatheredHosts = 3;

/** True if these hosts all hold every shard and are in one datacenter, so that any can lead all. */
export function canGather(hosts: readonly ShardHost[]): boolean {
  const datacenters = new Set(hosts.flatMap((it) => it.datacenter ?? []));
  return hosts.length <= maxGatheredHosts && datacenters.size <= 1;
}

/**
 * Orders the hosts for all shards of a log alike. Consecutive turns put each host first equally
 * often, and the logs of a host that fails are shared evenly by the others.
 */
export function rankHostsInTurn(hosts: readonly ShardHost[], turn: number): ShardHost[] {
  const left = hosts.toSorted((a, b) => a.node < b.node ? -1 : 1);
  const ranked: ShardHost[] = [];
  let rest = turn;
  for (let count = left.length; count > 0; count--) {
    ranked.push(...left.splice(rest % count, 1));
    rest = Math.floor(rest / count);
  }
  return ranked;
}

/** Returns the hosts that share the fewest failure domains with the chosen ones. */
function farthestHosts(hosts: readonly ShardHost[], chosen: readonly ShardHost[]): ShardHost[] {
  for (const conflict of conflicts) {
    const apart = hosts.filter((host) => !chosen.some((it) => conflict(it, host)));
    if (apart.length > 0) return apart;
  }
  return [];
}

/** Returns the number of members below which a shard commits nothing. */
export function requiredCopies({ peak }: ShardRecord, minCopies: number): number {
  return Math.min(peak, minCopies);
}

/** Returns the number of datacenters that these hosts are in. A host without one is in none. */
export function datacenterCount(view: PlacementView, nodes: readonly string[]): number {
  const hosts = view.ranked.filter((it) => nodes.includes(it.node));
  return new Set(hosts.flatMap((it) => it.datacenter ?? [])).size;
}

/** True if copies on these hosts span as many datacenters as a commit needs. */
export function spansDatacenters(view: PlacementView, nodes: readonly string[]): boolean {
  const { minDatacenters = 1 } = view;
  return minDatacenters <= 1 || datacenterCount(view, nodes) >= minDatacenters;
}

/** True if a shard can commit with copies on these hosts. */
export function canCommit(
  view: PlacementView,
  record: ShardRecord,
  nodes: readonly string[],
): boolean {
  return nodes.length >= requiredCopies(record, view.minCopies) && spansDatacenters(view, nodes);
}

/** True for a host that is running, or not known to be down. */
export function isRunning(state: HostState): boolean {
  return state !== "away" && state !== "gone";
}

function isStaying(state: HostState): boolean {
  return state === "up" || state === "unknown";
}

/**
 * Returns the hosts that should hold a shard, the preferred primary first. They are in different
 * datacenters, racks and machines where possible. A host that is expected back keeps its place, unless
 * that would leave fewer than two running copies, too few datacenters, or needlessly only one machine.
 */
export function wantedHosts(view: PlacementView): string[] {
  if (view.wanted !== undefined) return view.wanted;
  const patient = spread(view, (state) => state !== "gone" && state !== "leaving");
  const staying = patient.filter((node) => isStaying(view.stateOf(node)));
  const isEnough = staying.length >= Math.min(patient.length, Math.max(2, view.minCopies));
  if (!isEnough || !spansDatacenters(view, staying)) return spread(view, isStaying);
  if (staying.length === patient.length || spansMachines(view, staying)) return patient;
  const replaced = spread(view, isStaying);
  return spansMachines(view, replaced) ? replaced : patient;
}

/** True if one of these hosts survives the loss of any machine. */
function spansMachines(view: PlacementView, nodes: readonly string[]): boolean {
  const hosts = view.ranked.filter((it) => nodes.includes(it.node));
  return hosts.some((it) => !sharesMachine(hosts[0], it));
}

/** Returns a view that has its {@linkcode wantedHosts} ready, for as long as no state changes. */
export function withWantedHosts(view: PlacementView): PlacementView {
  const { self, ranked, copies, minCopies, minDatacenters = 1, stateOf } = view;
  return { self, ranked, copies, minCopies, minDatacenters, stateOf, wanted: wantedHosts(view) };
}

function spread(view: PlacementView, qualifies: (state: HostState) => boolean): string[] {
  const chosen: ShardHost[] = [];
  for (const conflict of conflicts) {
    const needsName = (view.minDatacenters ?? 1) > 1 && datacenterConflicts.includes(conflict);
    for (const host of view.ranked) {
      if (chosen.length >= view.copies) break;
      if (chosen.some((it) => conflict(it, host))) continue;
      if (needsName && host.datacenter === undefined) continue;
      if (qualifies(view.stateOf(host.node))) chosen.push(host);
    }
  }
  return chosen.map((it) => it.node);
}

/**
 * Returns the members that a primary should have, itself first.
 * @param backups its present backups; those whose data is known to be gone are marked `lost`.
 * @param caughtUp learners that have every committed entry.
 */
export function nextShardMembers(
  view: PlacementView,
  record: ShardRecord,
  primary: ShardMember,
  backups: readonly ShardMember[],
  caughtUp: readonly ShardMember[],
): ShardMember[] {
  const wanted = wantedHosts(view);
  const required = requiredCopies(record, view.minCopies);
  const intact = backups.filter((it) => !it.lost && !caughtUp.some(({ node }) => node === it.node));
  const running = [...intact, ...caughtUp].filter((it) => isRunning(view.stateOf(it.node)));
  // A node that reaches too few others may be the one that is cut off, so it drops nobody.
  if (!canCommit(view, record, nodesOf([primary, ...running]))) {
    return [primary, ...intact, ...caughtUp];
  }
  const staying = running.filter((it) => isStaying(view.stateOf(it.node)));
  const members = [primary, ...staying.filter((it) => wanted.includes(it.node))];
  for (const it of [...staying, ...running]) {
    const nodes = nodesOf(members);
    if (spansDatacenters(view, nodes)) break;
    if (datacenterCount(view, [...nodes, it.node]) > datacenterCount(view, nodes)) members.push(it);
  }
  // While copies move, the last one on another machine stays until its replacement has caught up.
  if (members.length < view.copies && !spansMachines(view, nodesOf(members))) {
    const remote = staying.find((it) => spansMachines(view, [primary.node, it.node]));
    if (remote !== undefined) members.push(remote);
  }
  for (const it of staying) {
    if (members.length < view.copies && !members.includes(it)) members.push(it);
  }
  for (const it of running) {
    if (members.length < required && !members.includes(it)) members.push(it);
  }
  return members;
}

function nodesOf(members: readonly ShardMember[]): string[] {
  return members.map((it) => it.node);
}

/** Returns the backup to which a primary should hand a shard over, if any. */
export function successorOf(view: PlacementView, record: ShardRecord): ShardMember | undefined {
  const able = record.members.filter((it) => !it.lost && view.stateOf(it.node) === "up");
  const best = wantedHosts(view).flatMap((node) => able.filter((it) => it.node === node))[0] ??
    able[0];
  return best?.node === view.self ? undefined : best;
}

/**
 * Returns this backup's place among those that should replace a failed primary, from 0. Undefined
 * if the primary has not failed, or if this node reaches too few hosts to commit anything.
 */
export function takeoverRank(view: PlacementView, record: ShardRecord): number | undefined {
  const [primary, ...backups] = record.members;
  if (!primary.lost && isRunning(view.stateOf(primary.node))) return undefined;
  const able = backups.filter((it) => !it.lost && isRunning(view.stateOf(it.node)))
    .map((it) => it.node);
  const wanted = wantedHosts(view);
  const reached = new Set([...able, ...wanted.filter((it) => view.stateOf(it) === "up")]);
  if (!canCommit(view, record, [...reached])) return undefined;
  const order = new Set([...wanted.filter((it) => able.includes(it)), ...able]);
  const rank = [...order].indexOf(view.self);
  return rank < 0 ? undefined : rank;
}
