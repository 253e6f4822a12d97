/** Ranks of servers, and the calculations on a ranked list that routing.ts chooses from. */
import type { Selection } from "../../../../core/mod.ts";
import type { Offer } from "../directory/offers.ts";
import { otherDatacenterDistance, type ServerNode } from "./server_node.ts";

/** An eligible node and its rank. Rank 0 is the best. */
export interface RankedNode {
  readonly node: ServerNode;
  readonly rank: number;
  /** The configured weight, halved if the node's health is bad. */
  readonly weight: number;
  readonly offer: Offer;
}

/** A service as a client requests it, with its cached ranking. */
export interface RoutingTarget {
  readonly service: string;
  /** The lowest acceptable version. */
  readonly version: number;
  /** The method to call; undefined for any method. */
  readonly method: string | undefined;
  readonly selection: Selection;
  /** True if only nodes with an `authorize` function are eligible. */
  readonly needsAuthorize?: boolean | undefined;
  /** Set for a group of a routing rule: returns the eligible nodes that belong to it. */
  readonly narrow?: (able: readonly RankedNode[]) => RankedNode[];
  /** All eligible nodes, ordered by id. */
  able: readonly RankedNode[];
  /** The nodes that the balancer chooses from. */
  best: readonly ServerNode[];
  /** The nodes that are linked or worth dialling. */
  reachable: readonly ServerNode[];
  /** True if a reachable node is linked, or has not failed its last dial. */
  isUsable: boolean;
  /** True if one of `best` is in its slow start. */
  hasWarming: boolean;
  rankedAt: number;
  revision: number;
}

/** Creates a target that has not been ranked yet. */
export function routingTarget(service: string, version: number, method?: string): RoutingTarget {
  const selection = { subject: service, method };
  const unranked = {
    able: [],
    best: [],
    reachable: [],
    isUsable: false,
    hasWarming: false,
    rankedAt: -Infinity,
    revision: -1,
  };
  return { service, version, method, selection, ...unranked };
}

/** The minimum capacity weight of a node, relative to the largest. */
const leastCapacityWeight = 0.01;
/** Ranks after 0, which is that of a healthy, linked node. */
export const heldBackRank = 1;
export const unlinkedRank = 2;
export const unhealthyRank = 3;
export const avoidedRank = 4;
export const lackingRank = 5;
/** How far a call looks for another node: to linked ones, those worth dialling, or any. */
export type Reach = "linked" | "reachable" | "any";
/** The worst rank within each reach. */
export const worstRanks: Readonly<Record<Reach, number>> = {
  linked: heldBackRank,
  reachable: unlinkedRank,
  any: avoidedRank,
};
/** The label of each rank in an explanation, for nodes that are not candidates. */
export const rankLabels: readonly string[] = [
  "spared", // There are enough other nodes, or nearer ones with spare capacity.
  "held back",
  "not linked",
  "unhealthy",
  "avoided",
  "lacks the method",
];
/** The mean load at which this datacenter's servers count as full. */
const fullFrom = 0.8;

/** The lowest rank; Infinity without nodes. */
export function bestRank(able: readonly RankedNode[]): number {
  return able.reduce((best, { rank }) => Math.min(best, rank), Infinity);
}

/** The nodes of the lowest rank. */
export function bestOf(able: readonly RankedNode[]): ServerNode[] {
  const best = bestRank(able);
  return able.filter((it) => it.rank === best).map((it) => it.node);
}

/** The nodes that are linked or worth dialling. */
export function reachableOf(able: readonly RankedNode[]): ServerNode[] {
  return able.filter(({ rank }) => rank <= unlinkedRank).map(({ node }) => node);
}

/**
 * Returns the nodes of this datacenter while they have capacity, or else all nodes. If there are
 * other datacenters, nodes that refuse calls are left out: they respond so fast that a balancer
 * would prefer them.
 */
export function nearest(nodes: readonly ServerNode[]): readonly ServerNode[] {
  const near = nodes.filter(({ distance }) => distance < otherDatacenterDistance);
  if (near.length === 0 || near.length === nodes.length) return nodes;
  const load = near.reduce((sum, it) => sum + (it.isRefusing ? 1 : it.load), 0);
  const offered = load < fullFrom * near.length ? near : nodes;
  const willing = offered.filter((it) => !it.isRefusing);
  return willing.length > 0 ? willing : offered;
}

/**
 * Like `nearest`, for a retry. A call that two nodes have refused has one attempt left, and goes to
 * another datacenter.
 */
export function nearestForRetry(
  nodes: readonly ServerNode[],
  tried: readonly RankedNode[],
): readonly ServerNode[] {
  if (tried.filter(({ node }) => node.isRefusing).length < 2) return nearest(nodes);
  const far = nodes.filter((it) => it.distance >= otherDatacenterDistance && !it.isRefusing);
  return far.length > 0 ? far : nodes;
}

/**
 * Normalizes the weights to that of the heaviest reachable node. Returns true if any weight
 * changed.
 */
export function balanced(able: readonly RankedNode[]): boolean {
  const best = bestRank(able);
  let heaviest = 0;
  for (const { rank, weight } of able) {
    if (rank <= Math.max(best, unlinkedRank)) heaviest = Math.max(heaviest, weight);
  }
  let changed = false;
  for (const { node, rank, weight } of able) {
    const part = Math.min(1, weight / heaviest);
    // A node that lacks one method does not change the service's weights.
    if (rank !== lackingRank) {
      changed ||= part !== node.usage.weight;
      node.usage.weight = part;
    }
    node.weight = part;
  }
  return changed;
}

/** Sets `capacityWeight`. A node that declares no CPUs counts as the mean of those that do. */
export function weighByCapacity(able: readonly RankedNode[], isUnweighted: boolean): void {
  for (const { node } of able) node.capacityWeight = node.weight;
  if (!isUnweighted || !able.some(({ node }) => node.cpus > 0)) return;
  const declared = able.filter(({ node }) => node.cpus > 0);
  const mean = declared.reduce((sum, { node }) => sum + node.cpus / declared.length, 0);
  const sizeOf = ({ node }: RankedNode) => node.weight * (node.cpus || mean);
  const worst = Math.max(bestRank(able), unlinkedRank);
  const largest = able.reduce((most, it) => it.rank > worst ? most : Math.max(most, sizeOf(it)), 0);
  for (const it of able) {
    it.node.capacityWeight = Math.min(1, Math.max(leastCapacityWeight, sizeOf(it) / largest || 1));
  }
}

/**
 * Assigns the mean latency to servers that have calls in flight but no measurement yet. Otherwise
 * such a server would get no more calls until one finishes, which a stream may never do.
 */
export function assumeLatencies(able: readonly RankedNode[]): void {
  let sum = 0;
  let known = 0;
  for (const { node: { latencyMs } } of able) {
    if (latencyMs === 0) continue;
    sum += latencyMs;
    known++;
  }
  if (known === 0) return;
  for (const { node } of able) {
    if (node.latencyMs === 0 && node.inFlight > 0) node.latencyMs = sum / known;
  }
}
