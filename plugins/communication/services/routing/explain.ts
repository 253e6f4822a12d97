/** Describes a ranked server for `Services.explain`. */
import type { HealthStatistics, RouteCandidate } from "../../../../core/mod.ts";
import { avoidedRank, lackingRank, type RankedNode, rankLabels } from "./ranking.ts";
import { isWarming } from "./slow_start.ts";

/** What routing knows of a server besides its rank. */
interface RoutingFacts {
  /** True if the balancer may choose it. */
  readonly isOffered: boolean;
  readonly givenWeight: number | undefined;
  readonly cost: number | undefined;
  readonly predictedMs: number | undefined;
  readonly vitals: HealthStatistics | undefined;
}

/** Returns a server's status, and the reasons against it. */
export function explainServer(
  { node, rank, offer: { leaving, trouble } }: RankedNode,
  { isOffered, givenWeight, cost, predictedMs, vitals }: RoutingFacts,
): RouteCandidate {
  const { id, inFlight, latencyMs, load, distance, bandwidth, weight, capacityWeight } = node;
  const breakers = node.breakerNotes();
  const { reason, quality } = vitals ?? {};
  const overdue = node.link !== undefined && node.link.info.health !== "healthy";
  const why = [
    reason,
    trouble?.reason,
    overdue ? "its latest ping is still unanswered" : undefined,
    leaving ? "it is draining" : undefined,
    givenWeight === 0 ? "its weight is 0" : undefined,
    ...breakers,
    isWarming(node) ? "it is in its slow start" : undefined,
    node.connectionState.hotSpot.hot ? "it is a hot spot" : undefined,
    node.connectionState.failures === 0
      ? undefined
      : `${node.connectionState.failures} consecutive dials failed`,
  ].filter((it) => it !== undefined).join(", ") || undefined;
  const standing = isOffered && rank !== lackingRank
    ? "candidate"
    : rank === avoidedRank && breakers.length > 0
    ? "failing"
    : rankLabels[rank];
  const facts = { inFlight, latencyMs, load, distance, bandwidth, weight, capacityWeight };
  const { health, usage: { asks: calls } } = node;
  const prediction = Number.isFinite(predictedMs) && { predictedMs };
  return { node: id, standing, why, health, quality, calls, cost, ...prediction, ...facts };
}
