/** Computes the admin endpoint's network summaries from the node's current state. Stateless. */
import type { NodeCapacity } from "@mycnet/protocols/identity";
import {
  type ClusterView,
  type Delivery,
  type HealthStatus,
  type LinkInfo,
  MycnetError,
  type NodeControl,
  type NodeHealth,
  type PeerInfo,
  type Peers,
  type Services,
  type Settings,
  type Views,
} from "../../../core/mod.ts";
import type { StallSummary } from "../../shared/node/loop_stalls.ts";
import { nodesInOutage, refusesWrites } from "../../shared/node/outage.ts";
import { isReady } from "../../shared/node/readiness.ts";
import { currentRelease } from "../../shared/node/release.ts";
import { ReportedHealth } from "./reported_health.ts";
import type { StateKeyReport } from "./state_keys.ts";

/**
 * The node state that the routes read. Plugins can be replaced, so they are looked up on each use.
 */
export interface NodeView {
  readonly settings: Settings;
  readonly control: NodeControl;
  /** Wall-clock time in ms. */
  wallTime(): number;
  /** True if the node's files are encrypted at rest. */
  encrypted(): boolean;
  /** True if the key is not used for journals, Raft files and spores. */
  secretsOnly(): boolean;
  peers(): Peers | undefined;
  services(): Services | undefined;
  /** Where this node can be dialled. */
  addresses(): readonly string[];
  /** Measures this node's CPUs, memory and disk. */
  resources?(): NodeCapacity | undefined;
  /** The recent stalls of this node's event loop, if they are measured. */
  stalls?(): StallSummary | undefined;
}

/** The additional state that only the admin endpoint reads. */
export interface EndpointView extends NodeView {
  delivery(): Delivery | undefined;
  views(): Views | undefined;
  /** Reads which state keys the node's data needs. */
  stateKeys(): Promise<StateKeyReport>;
  /**
   * Resolves once membership knows a newly linked node, and through it the others, or after two
   * seconds.
   */
  introduced(id: string): Promise<void>;
}

/** The most nodes that the report of a partition names. */
const maxNamedNodes = 10;

/** The health of the network as this node sees it. */
export interface NetworkHealth {
  /**
   * Unhealthy while the cluster refuses writes. Otherwise this node's own status, and degraded at
   * best while a member is not alive and healthy.
   */
  readonly status: HealthStatus;
  /** The nodes that find that the cluster refuses writes. Absent if there is none. */
  readonly writesRefusedOn?: readonly string[];
  readonly reasons: readonly string[];
  readonly node: NodeHealth & {
    readonly id: string;
    /** True once the node has started, until it drains. `/readyz` also needs it not unhealthy. */
    readonly ready: boolean;
  };
  /** Members by health, this node included. */
  readonly members: Readonly<Record<HealthStatus, number>>;
  readonly unhealthyNodes: readonly string[];
}

/**
 * True for a node known only from other nodes' reports. It may have left before this node started.
 */
export function isKnownOnlyIndirectly({ state, links, lastSeen }: PeerInfo): boolean {
  return state === "joining" && links.length === 0 && lastSeen === 0;
}

/** True if a peer is failing. A peer that left gracefully is not. */
function isFailing(peer: PeerInfo): boolean {
  return peer.state !== "left" && (peer.state !== "alive" || peer.health !== "healthy");
}

function problemOf({ state, health, vitals }: PeerInfo): string {
  if (state !== "alive") return state;
  return vitals?.reason === undefined ? health : `${health}, ${vitals.reason}`;
}

/**
 * Returns the nodes on the other side of a partition: those out of reach, if they include a whole
 * datacenter or half of the full nodes. They may be down as well, but that is less likely.
 */
function partitionedOff(self: Settings, peers: readonly PeerInfo[]): PeerInfo[] {
  const servers = peers.filter((it) => it.type !== "hyphae");
  const isLost = (it: PeerInfo): boolean => it.state === "dead" || it.state === "suspect";
  const lost = servers.filter(isLost);
  if (lost.length < 2) return [];
  const fullNodesIn = (nodes: readonly Pick<PeerInfo, "type">[]): number =>
    nodes.filter((it) => it.type === "sclerotia").length;
  const lacksMajority = 2 * fullNodesIn(lost) >= Math.max(1, fullNodesIn([self, ...servers]));
  const reached = [self, ...servers.filter((it) => !isLost(it))].map((it) => it.datacenter);
  const lacksDatacenter = lost.some((it) => it.datacenter && !reached.includes(it.datacenter));
  return lacksMajority || lacksDatacenter ? peers.filter(isLost) : [];
}

function describePartition(lost: readonly PeerInfo[]): string {
  const ids = lost.map((it) => it.id).sort();
  const names = ids.slice(0, maxNamedNodes).join(", ") + (ids.length > maxNamedNodes ? ", …" : "");
  return `the network seems partitioned: ${ids.length} nodes are out of reach (${names}), and may ` +
    "still be running; check them and the network before you change a setting or remove a node";
}

/** Lists the service problems that live nodes report about themselves. */
function serviceProblems({ services }: NodeView, nodes: readonly PeerInfo[]): string[] {
  const isThere = (id: string) => nodes.some((it) => it.id === id && it.state === "alive");
  return (services()?.records() ?? []).flatMap(({ node, troubles = {} }) =>
    Object.entries(troubles)
      .filter(() => isThere(node))
      .map(([service, { status, reason }]) => `${node}: ${service} is ${status}, ${reason}`)
  );
}

/** Returns a peer's worst reported problem. All nodes may share one, so the rest are only counted. */
function reportedProblem(peer: PeerInfo, reported: ReportedHealth): string | undefined {
  const reasons = reported.reasonsOf(peer);
  if (reasons.length === 0) return undefined;
  const more = reasons.length > 1 ? ` (and ${reasons.length - 1} more)` : "";
  return `${peer.id}: ${reported.statusOf(peer)}, ${reasons[0]}${more}`;
}

/** See {@linkcode NetworkHealth}. Without `cluster`, peers are judged by links and gossip alone. */
export function networkHealth(view: NodeView, cluster?: ClusterView): NetworkHealth {
  const reported = new ReportedHealth(cluster);
  const { settings, control, peers } = view;
  const own = control.health();
  const list = peers()?.list().filter((it) => it.state !== "left" && !isKnownOnlyIndirectly(it)) ??
    [];
  const members: Record<HealthStatus, number> = { healthy: 0, degraded: 0, unhealthy: 0 };
  members[own.status]++;
  for (const peer of list) members[reported.statusOf(peer)]++;
  const cutOff = partitionedOff(settings, list);
  const partition = cutOff.length > 0 ? [describePartition(cutOff)] : [];
  const failing = list.filter((it) => isFailing(it) && !cutOff.includes(it));
  const troubles = [
    ...failing.map((peer) => `${peer.id}: ${problemOf(peer)}`),
    ...list.flatMap((peer) => reportedProblem(peer, reported) ?? []),
    ...serviceProblems(view, list),
  ];
  const refusing = nodesInOutage(cluster).filter((id) => id !== settings.id);
  if (Object.values(own.reports).some(refusesWrites)) refusing.unshift(settings.id);
  const reasons = [...partition, ...own.reasons, ...troubles];
  const usual = own.status === "healthy" && reasons.length > 0 ? "degraded" : own.status;
  return {
    status: refusing.length > 0 ? "unhealthy" : usual,
    ...refusing.length > 0 && { writesRefusedOn: refusing },
    reasons,
    node: { id: settings.id, ready: isReady(control), ...own },
    members,
    unhealthyNodes: [
      ...(own.status === "unhealthy" ? [settings.id] : []),
      ...list.filter((it) => reported.statusOf(it) === "unhealthy").map(({ id }) => id),
    ],
  };
}

/** The health of one node: this one's reports, or what is known of a peer. */
export async function nodeHealth(view: EndpointView, id: string) {
  const { settings, control } = view;
  if (id === settings.id) {
    return { id, state: "alive" as const, ready: isReady(control), ...control.health() };
  }
  const peer = peerNamed(view, id);
  const { state, vitals, lastSeen, links } = peer;
  const reported = new ReportedHealth(await view.views()?.cluster());
  return {
    id,
    state,
    status: reported.statusOf(peer),
    reasons: state === "alive"
      ? [vitals?.reason, ...reported.reasonsOf(peer)].filter((it) => it !== undefined)
      : [`the node is ${state}`],
    vitals,
    lastSeen,
    links: links.map((it) => ({ id: it.id, health: it.health, roundTripMs: it.roundTripMs })),
  };
}

/** One peer. @throws `unknown_peer`. */
export function peerNamed({ peers }: NodeView, id: string): PeerInfo {
  const peer = peers()?.get(id);
  if (peer === undefined) throw new MycnetError("unknown_peer", `unknown peer ${id}`);
  return peer;
}

/** One edge of the topology. */
function edge(from: string, to: string, link: LinkInfo) {
  return {
    id: link.id,
    from: link.direction === "dialled" ? from : to,
    to: link.direction === "dialled" ? to : from,
    transport: link.transport,
    via: link.via,
    state: link.state,
    health: link.health,
    roundTripMs: link.roundTripMs,
    profile: link.profile.wanted.name,
    inForce: link.profile.inForce,
  };
}

/** Counts the alive and suspect members, including this node. */
export function clusterSize(view: NodeView): number {
  const others = view.peers()?.list() ?? [];
  return 1 + others.filter(({ state }) => state === "alive" || state === "suspect").length;
}

/** Returns the members, this node's links to them, and reachability across the cluster. */
export async function topology(view: EndpointView) {
  const cluster = await view.views()?.cluster();
  const { reach = {}, halfConnected = [], links = [] } = cluster ?? {};
  const reported = new ReportedHealth(cluster);
  const { settings, control } = view;
  const list = view.peers()?.list() ?? [];
  const members = [
    {
      id: settings.id,
      type: settings.type,
      address: settings.advertiseAddress ?? view.addresses()[0] ?? null,
      state: control.ready || control.draining ? "alive" : "joining",
      health: control.health().status,
      datacenter: settings.datacenter,
      rack: settings.rack,
    },
    ...list.map((peer) => ({
      id: peer.id,
      type: peer.type,
      address: peer.addresses[0] ?? null,
      state: peer.state,
      health: reported.statusOf(peer),
      datacenter: peer.datacenter,
      rack: peer.rack,
    })),
  ];
  return {
    localNode: settings.id,
    cluster: settings.cluster,
    clusterSize: clusterSize(view),
    members,
    links: list.flatMap((peer) => peer.links.map((it) => edge(settings.id, peer.id, it))),
    reach,
    halfConnected,
    relayed: links.flatMap(({ from, to, via }) => via === undefined ? [] : { from, to, via }),
  };
}

/** Counters and gauges of the node, and sums over its links. */
export function stats(view: NodeView) {
  const { settings, control } = view;
  const links = view.peers()?.list().flatMap((it) => it.links) ?? [];
  const sum = (of: (link: LinkInfo) => number) => links.reduce((total, it) => total + of(it), 0);
  const trips = links.flatMap((it) => it.roundTripMs ?? []);
  const eventLoop = view.stalls?.();
  return {
    node: settings.id,
    type: settings.type,
    cluster: settings.cluster,
    version: control.runtimeVersion,
    release: currentRelease,
    startedAt: control.startedAt,
    uptimeMs: Math.max(0, view.wallTime() - control.startedAt),
    addresses: view.addresses(),
    resources: view.resources?.(),
    capacity: settings.capacity,
    encryptedAtRest: view.encrypted(),
    recordsEncrypted: view.encrypted() && !view.secretsOnly(),
    links: {
      up: links.filter((it) => it.state === "up").length,
      exchanges: sum((it) => it.exchanges),
      bytesSent: sum((it) => it.bytesSent),
      bytesReceived: sum((it) => it.bytesReceived),
      messagesSent: sum((it) => it.messagesSent),
      messagesReceived: sum((it) => it.messagesReceived),
      averageRoundTripMs: trips.length === 0
        ? null
        : trips.reduce((total, it) => total + it, 0) / trips.length,
    },
    ...eventLoop && { eventLoop },
    metrics: control.metrics(),
  };
}
