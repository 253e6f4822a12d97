/**
 * Builds the cluster view from local membership data and the nodes' digests. Stateless, with no
 * I/O.
 */
import type {
  ClusterLink,
  ClusterNode,
  ClusterView,
  FailingCheck,
  PeerInfo,
  Reach,
} from "../../../../core/mod.ts";
import { maxListed } from "./limits.ts";
import type { Digest } from "./wire.ts";

/** The locally known facts about a node. */
export type NodeFacts =
  & Pick<
    PeerInfo,
    "id" | "type" | "state" | "version" | "release" | "datacenter" | "rack" | "addresses" | "vitals"
  >
  & {
    /**
     * Known only from other nodes, so it may be long gone. It is polled, but shown only once a node
     * has a link to it.
     */
    readonly isIndirect?: boolean;
  };

/** The result of polling a node. */
export interface NodeAnswers {
  latest?: Digest | undefined;
  /** The previous digest, for computing rates from counters. */
  earlier?: Digest | undefined;
  /** The error of the last poll, if it failed. */
  silence?: string | undefined;
  /** True if the node has answered that it does not run this plugin. */
  lacksViews?: boolean;
}

/** Builds the nodes, links and reachability of the cluster view. */
export function buildClusterView(
  members: readonly NodeFacts[],
  told: ReadonlyMap<string, NodeAnswers>,
): Omit<ClusterView, "at" | "cluster" | "seenFrom"> {
  const known = new Map(members.filter((it) => !it.isIndirect).map((it) => [it.id, it]));
  const reach = new Map<string, Reach>();
  const links = new Map<string, ClusterLink>();
  for (const [from, { latest, earlier, silence }] of told) {
    if (latest === undefined || silence !== undefined) continue;
    for (const it of latest.hyphae) {
      const here = known.get(it.id);
      if (here !== undefined && (here.type !== "hyphae" || here.state === "alive")) continue;
      known.set(it.id, { ...it, type: "hyphae", state: "alive", addresses: [] });
    }
    reach.set(from, reachOf(latest));
    const before = new Map(earlier?.links.map((it) => [it.to, it.bytes]));
    for (const { bytes, ...link } of latest.links) {
      if (links.has(`${link.to} ${from}`)) continue;
      const byteRate = Math.round(rate(bytes, before.get(link.to), latest, earlier));
      links.set(`${from} ${link.to}`, { from, ...link, byteRate });
    }
  }
  const linked = new Set([...links.values()].map(({ to }) => to));
  for (const it of members) if (!known.has(it.id) && linked.has(it.id)) known.set(it.id, it);
  const apart = indirectPairs(reach, known);
  const nodes = [...known.values()].sort((a, b) => a.id < b.id ? -1 : 1)
    .map((it) => nodeOf(it, told.get(it.id) ?? {}, apart.get(it.id)));
  return {
    nodes,
    links: [...links.values()].filter(({ to }) => known.has(to)),
    reach: Object.fromEntries(reach),
    halfConnected: nodes.filter(({ id }) => apart.has(id))
      .map(({ id }) => ({ id, apart: [...apart.get(id)!].sort() })),
  };
}

function rate(now: number, before: number | undefined, latest: Digest, earlier?: Digest): number {
  if (before === undefined || earlier === undefined || latest.at <= earlier.at) return 0;
  return Math.round(Math.max(0, now - before) * 1e5 / (latest.at - earlier.at)) / 100;
}

function reachOf({ links, misses }: Digest): Reach {
  const ids = (some: Digest["links"]) => some.map(({ to }) => to).sort();
  const working = links.filter(({ health }) => health !== "unhealthy");
  return {
    reaches: ids(working.filter(({ via }) => via === undefined)),
    relayed: ids(working.filter(({ via }) => via !== undefined)),
    misses: [...misses, ...ids(links.filter(({ health }) => health === "unhealthy"))].sort(),
  };
}

/**
 * Finds pairs of running nodes without a direct link. A node counts as running if it has responded,
 * or if a responding node reaches it.
 */
function indirectPairs(
  reach: ReadonlyMap<string, Reach>,
  known: ReadonlyMap<string, NodeFacts>,
): Map<string, Set<string>> {
  const running = new Set([...reach].flatMap(([id, it]) => [id, ...it.reaches, ...it.relayed]));
  const apart = new Map<string, Set<string>>();
  const add = (a: string, b: string) => apart.set(a, (apart.get(a) ?? new Set<string>()).add(b));
  for (const [id, { relayed, misses }] of reach) {
    for (const other of [...relayed, ...misses]) {
      if (!running.has(other) || (known.get(other)?.type ?? "hyphae") === "hyphae") continue;
      add(id, other);
      add(other, id);
    }
  }
  return apart;
}

function nodeOf(
  known: NodeFacts,
  told: NodeAnswers,
  apart: ReadonlySet<string> | undefined,
): ClusterNode {
  const { id, type, version, release, datacenter, rack, addresses: [address] } = known;
  const latest = told.silence === undefined ? told.latest : undefined;
  const state = drainStateOf(latest) ?? known.state;
  const failing = state === "left"
    ? []
    : [...seenFailing(known, told, apart), ...latest?.failing ?? []]
      .sort((a, b) => gravityOf(b) - gravityOf(a));
  const health = failing[0]?.status ?? "healthy";
  const own = latest && ownOf(latest, told.earlier);
  const node = { id, type, state, health, failing, address, datacenter, rack, version, release };
  return told.lacksViews ? { ...node, own, lacksViews: true } : { ...node, own };
}

function drainStateOf(digest: Digest | undefined): "draining" | "drained" | undefined {
  if (!digest?.draining) return undefined;
  return digest.drained ? "drained" : "draining";
}

/** Summaries show only a node's first check, so an outage comes before other degraded ones. */
function gravityOf({ status, refusesWrites }: FailingCheck): number {
  if (status === "unhealthy") return 2;
  return refusesWrites ? 1 : 0;
}

/** Yields a node's failing checks as observed by other nodes. */
function* seenFailing(
  { state, vitals }: NodeFacts,
  { silence }: NodeAnswers,
  apart: ReadonlySet<string> | undefined,
): Iterable<FailingCheck> {
  if (state === "dead") {
    yield {
      check: "membership",
      status: "unhealthy",
      reason: "the node is dead or unreachable: it did not leave gracefully",
    };
  } else if (silence !== undefined) {
    yield {
      check: "answer",
      status: "unhealthy",
      reason: `the node is not responding: ${silence}`,
    };
  } else if (state !== "alive") {
    yield { check: "membership", status: "degraded", reason: `the node is ${state}` };
  } else if (vitals !== undefined && vitals.health !== "healthy") {
    yield { check: "links", status: vitals.health, reason: vitals.reason ?? vitals.health };
  }
  if (apart === undefined) return;
  const names = [...apart].sort().slice(0, 5).join(", ") + (apart.size > 5 ? " and others" : "");
  yield { check: "reach", status: "degraded", reason: `the node has no direct link to ${names}` };
}

function ownOf(latest: Digest, earlier: Digest | undefined): ClusterNode["own"] {
  const { at, startedAt, supervised, logLevel } = latest;
  const before = new Map(earlier?.methods.map((it) => [`${it.service}/${it.method}`, it]));
  // A digest omits methods without calls. If its list is full, it may have omitted others too.
  const isComplete = earlier !== undefined && earlier.methods.length < maxListed;
  const zero = { calls: 0, errors: 0 };
  const methods = latest.methods.map((it) => {
    const last = before.get(`${it.service}/${it.method}`);
    const startedAtZero = last === undefined ? isComplete : it.calls < last.calls;
    const was = startedAtZero ? zero : last;
    const callRate = rate(it.calls, was?.calls, latest, earlier);
    return { ...it, callRate, errorRate: rate(it.errors, was?.errors, latest, earlier) };
  });
  const cpu = Math.round(rate(latest.processorMs, earlier?.processorMs, latest, earlier)) / 1000;
  return { at, startedAt, supervised, logLevel, cpu, methods };
}
