/**
 * Routing: finds the nodes that are eligible for a call, and ranks them for the balancer.
 *
 * A node, including this one, is eligible if its directory record lists the service in the client's
 * version or higher, and it has not left. Routing rules may narrow these to a group
 * (rules/method_routes.ts). The balancer chooses within the best non-empty rank:
 * - Linked and healthy. The loopback link always is.
 * - Held back: its latest ping is unanswered, or the service is draining.
 * - Not linked, with no reason against dialling.
 * - Unhealthy according to the service's own health check.
 * - Avoided: silent, circuit breaker open, weight 0, recently failed a dial, or reported dead. Only
 *   a dial can confirm a death, and gossip is often wrong where it is blocked.
 * - Lacks the method, as during a rolling update. Called only if all nodes lack it or the caller
 *   names one, so that the caller gets a clear error.
 *
 * A degraded node keeps its rank at half weight. It still gets calls, so its recovery is noticed,
 * and nothing changes if all nodes are degraded.
 *
 * With many servers, each node uses its own subset, so that all servers get work and no node links
 * to all of them. Unlinked servers of the subset are dialled in the background, a few at a time.
 * Failed and dead ones are redialled one at a time with backoff, because nothing else may report
 * their return. A new incarnation resets the backoff. Other datacenters are used once this one is
 * full. A balancer with affinity chooses among all reachable nodes, linked or not.
 *
 * A ranking is cached for 100 ms, or until the directory, a link or a circuit breaker changes.
 */
import { BreakerGroup, cheaperOfTwo, subset } from "@mycnet/protocols/balancing";
import type { NodeRef } from "@mycnet/protocols/frame";
import { shareOf } from "@mycnet/protocols/health";
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  asPromise,
  backoffMs,
  type Balancer,
  codeOf,
  errorFields,
  FairShareQuota,
  type Host,
  MycnetError,
  type PeerLink,
  type Peers,
  RateLimitedLogger,
  type RouteExplanation,
  type Selection,
  textOf,
  withoutCallContext,
} from "../../../../core/mod.ts";
import type { RelayedPeers } from "../../../shared/network/reachability.ts";
import { adaptiveExponents } from "../../../shared/calls/balancing.ts";
import { worse } from "../../../../core/node/control.ts";
import type { Offer, Offers } from "../directory/offers.ts";
import {
  assumeLatencies,
  avoidedRank,
  balanced,
  bestOf,
  bestRank,
  heldBackRank,
  lackingRank,
  nearest,
  nearestForRetry,
  type RankedNode,
  type Reach,
  reachableOf,
  type RoutingTarget,
  unhealthyRank,
  unlinkedRank,
  weighByCapacity,
  worstRanks,
} from "./ranking.ts";
import type { RouteRules } from "./route_rules.ts";
import { explainServer } from "./explain.ts";
import {
  MethodServers,
  otherDatacenterDistance,
  type RoutingCounts,
  ServerConnectionState,
  ServerNode,
  ServiceUsage,
} from "./server_node.ts";
import { isWarming, warmEnough } from "./slow_start.ts";
import { isRuntimeService } from "../runtime_services.ts";

/** How long a balancer's failure degrades health, in ms. */
const balancerFailureMs = 60_000;

/** The routing state of one service. */
interface ServiceNodes {
  /** By method. Choices that name no method use the key undefined. */
  readonly methods: Map<string | undefined, MethodServers>;
  /** By node. */
  readonly usages: Map<string, ServiceUsage>;
  /** The counters for its calls. The runtime's own services have separate ones. */
  readonly counts: RoutingCounts;
}

/** The constraints on the choice of a node. */
export interface Choice {
  readonly balancer: Balancer;
  /** The balancer's input. Default: the target's. */
  readonly selection?: Selection;
  /** The only node that may be chosen. */
  readonly only?: string;
  /** Nodes that must not be chosen. */
  readonly excluded?: ReadonlySet<string>;
}

/**
 * The maximum number of calls per service that wait for a server. The total for all services is
 * twice this.
 */
const maxWaiting = 10_000;
/** The number of services with routing state, served or not, above which idle state is dropped. */
const maxServices = 1000;
/** Methods of one service with latencies and breakers of their own. Further ones share theirs. */
const maxMethods = 128;
const rankingLastsMs = 100;
/** The maximum number of concurrent background dials. */
const dialsAtOnce = 4;
/** The same limit for failed or dead nodes. Each such dial may take its whole timeout. */
const revivalsAtOnce = 1;
/** The backoff during which a node is avoided after a failed dial. */
const avoidance = { initial: 250, cap: 30_000, least: 0.5 };
/** Ranks the nodes that can serve a call, and lets a balancer choose within the best rank. */
export class Routing {
  readonly counts: RoutingCounts = { routed: 0, near: 0, stranded: 0, rebalanced: 0, hotSpots: 0 };
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  #balancerFailure: { balancer: string; error: unknown; atMs: number } | undefined;
  readonly #peers: RelayedPeers;
  readonly #view: Offers;
  readonly #left: (id: string) => boolean;
  readonly #self: NodeLocation;
  readonly #rules: RouteRules;
  readonly #connectionStates = new Map<string, ServerConnectionState>();
  readonly #services = new Map<string, ServiceNodes>();
  /** The callbacks of calls that wait for a server, each with its service. */
  readonly #waiting = new Map<() => void, string>();
  readonly #waits = new FairShareQuota(2 * maxWaiting);
  #linkRevision = 0;
  #dials = 0;

  /** @param deps `left` returns true for nodes that have said goodbye, and must not be dialled. */
  constructor(
    deps: {
      host: Host;
      peers: Peers;
      view: Offers;
      self: NodeLocation;
      rules: RouteRules;
      left?: (id: string) => boolean;
    },
  ) {
    this.#host = deps.host;
    this.#log = new RateLimitedLogger(deps.host);
    this.#peers = deps.peers;
    this.#view = deps.view;
    this.#self = deps.self;
    this.#rules = deps.rules;
    this.#left = deps.left ?? (() => false);
  }

  /** Invalidates the rankings after a link has come up or gone down. */
  linksChanged(): void {
    this.#linkRevision++;
  }

  /** Wakes the calls that wait for a server. */
  directoryChanged(): void {
    for (const look of [...this.#waiting.keys()]) look();
  }

  /**
   * Runs `look` at each change of the directory. Returns false if too many calls already wait for
   * this service.
   */
  wait(service: string, look: () => void): boolean {
    if (!this.#waits.take(service)) return false;
    this.#waiting.set(look, service);
    return true;
  }

  /** Counts a call that failed because no server was found. */
  foundNoServer(service: string): void {
    if (!isRuntimeService(service)) this.counts.stranded++;
  }

  /** Ends {@linkcode Routing.wait}. */
  stopWaiting(look: () => void): void {
    const service = this.#waiting.get(look);
    if (service === undefined) return;
    this.#waiting.delete(look);
    this.#waits.give(service);
  }

  /** Returns a node to try, or undefined if there is none. `now` is the host's time. */
  choose(target: RoutingTarget, now: number, choice: Choice): ServerNode | undefined {
    this.refresh(target, now);
    const chosen = this.#chooseFrom(target, choice);
    // A link can become unusable without an event. Rank again if the chosen one has.
    if (chosen?.link === undefined || chosen.link.usable) return chosen;
    this.#rank(target, now, target.revision);
    return this.#chooseFrom(target, choice);
  }

  /** Ranks a target's nodes again if its ranking is out of date. */
  refresh(target: RoutingTarget, now: number): void {
    const revision = this.#view.revision + this.#linkRevision + this.#rules.revision;
    if (target.revision !== revision || now - target.rankedAt >= rankingLastsMs) {
      this.#rank(target, now, revision);
    }
  }

  /**
   * True if a server says that the cluster has rules for the service which have not arrived here.
   * A node that has just started would otherwise make its first calls without them.
   */
  lacksRules(service: string, offer: Offer): boolean {
    return !this.#rules.cluster.has(service) && offer.details().ruled.includes(service);
  }

  /** Returns true if a node that is not excluded has the method, according to the last ranking. */
  offered({ able }: RoutingTarget, excluded: ReadonlySet<string>, reach: Reach): boolean {
    return able.some(({ node, rank }) => rank <= worstRanks[reach] && !excluded.has(node.id));
  }

  /**
   * Returns the nodes in a lost node's rack, which may have failed with it. Empty if no node
   * elsewhere is reachable.
   */
  rackOf(
    { able }: RoutingTarget,
    { datacenter, rack }: ServerNode,
    excluded: ReadonlySet<string>,
  ): readonly string[] {
    const isThere = ({ node }: RankedNode) => node.rack === rack && node.datacenter === datacenter;
    const isElsewhere = (it: RankedNode) =>
      it.rank <= unlinkedRank && !excluded.has(it.node.id) && !isThere(it);
    if (rack === undefined || !able.some(isElsewhere)) return [];
    return able.filter(isThere).map(({ node }) => node.id);
  }

  /** Explains the status of each node in the last ranking. */
  explain(
    { able, best, reachable, service }: RoutingTarget,
    balancer: Balancer,
    selection: Selection,
  ): RouteExplanation["nodes"] {
    const offered = this.#isAmongAll(balancer, selection) ? reachable : best;
    const weights = this.#rules.weights(service);
    return able.map((it) =>
      explainServer(it, {
        isOffered: offered.includes(it.node),
        givenWeight: weights[it.node.id],
        cost: this.#ask(balancer, () => balancer.cost?.(it.node, selection)),
        predictedMs: this.#ask(balancer, () => balancer.predictLatency?.(it.node, selection)),
        vitals: this.#peers.healthStatistics(it.node.id),
      })
    );
  }

  #chooseFrom(target: RoutingTarget, choice: Choice): ServerNode | undefined {
    const { balancer, only, excluded, selection = target.selection } = choice;
    const everywhere = this.#isAmongAll(balancer, selection);
    if (only === undefined && excluded === undefined) {
      if (everywhere && target.reachable.length > 0) {
        return this.#selectAmongAll(balancer, target.reachable, selection);
      }
      const nodes = target.hasWarming && selection.affinity === undefined
        ? warmEnough(target.best, this.#host.random())
        : target.best;
      return this.#select(balancer, nodes, selection);
    }
    const left = target.able.filter(({ node }) =>
      (only === undefined || node.id === only) && !excluded?.has(node.id)
    );
    const lacking = left.every(({ rank }) => rank === lackingRank);
    if (lacking && only === undefined && this.offered(target, new Set(), "any")) return undefined;
    const reachable = everywhere && only === undefined ? reachableOf(left) : [];
    if (reachable.length > 0) return this.#selectAmongAll(balancer, reachable, selection);
    const tried = target.able.filter(({ node }) => excluded?.has(node.id));
    return this.#select(balancer, nearestForRetry(bestOf(left), tried), selection);
  }

  #select(
    balancer: Balancer,
    nodes: readonly ServerNode[],
    selection: Selection,
  ): ServerNode | undefined {
    return nodes.length <= 1 ? nodes[0] : this.#askBalancer(balancer, nodes, selection);
  }

  /** A balancer that remembers affinity keys must also see those that go to a sole server. */
  #selectAmongAll(
    balancer: Balancer,
    nodes: readonly ServerNode[],
    selection: Selection,
  ): ServerNode | undefined {
    if (selection.affinity === undefined) return this.#select(balancer, nodes, selection);
    return this.#askBalancer(balancer, nodes, selection);
  }

  #askBalancer(balancer: Balancer, nodes: readonly ServerNode[], selection: Selection): ServerNode {
    try {
      const index = balancer.select(nodes, selection);
      const chosen = nodes[index];
      if (chosen !== undefined) return chosen;
      // An async balancer returns a promise, whose unhandled rejection would end the process.
      asPromise<unknown>(index)?.catch(() => {});
      this.balancerFailed(
        balancer,
        new TypeError(`the balancer returned the invalid index ${index} for ${nodes.length} nodes`),
      );
    } catch (error) {
      this.balancerFailed(balancer, error);
    }
    return nodes[cheaperOfTwo(nodes, adaptiveExponents, () => this.#host.random())];
  }

  #isAmongAll(balancer: Balancer, selection: Selection): boolean {
    try {
      return balancer.among?.(selection) === "all";
    } catch (error) {
      this.balancerFailed(balancer, error);
      return false;
    }
  }

  #ask(balancer: Balancer, read: () => number | undefined): number | undefined {
    try {
      return read();
    } catch (error) {
      this.balancerFailed(balancer, error);
      return undefined;
    }
  }

  /** Describes a balancer's failure within the last minute, for health. */
  get balancerProblem(): string | undefined {
    const failure = this.#balancerFailure;
    if (failure === undefined || this.#host.now() - failure.atMs >= balancerFailureMs) {
      return undefined;
    }
    return `the balancer "${failure.balancer}" has failed, so the affected calls use adaptive ` +
      `balancing: ${textOf(failure.error)}`;
  }

  /** Reports an error that a balancer threw. */
  balancerFailed({ id: balancer }: Balancer, error: unknown): void {
    this.#balancerFailure = { balancer, error, atMs: this.#host.now() };
    const message = "Balancer failed; the affected calls use adaptive balancing.";
    this.#log.say("error", message, { balancer, ...errorFields(error) }, balancer);
  }

  /**
   * Returns a replacement for a full link: another link with free capacity, or the same one once it
   * is writable. If all links are at their stream limit, dials another.
   * @param streaming True if the link must accept a stream. Rejects with `overloaded` if none does.
   */
  writableLink(
    node: ServerNode,
    lacking: PeerLink,
    streaming: boolean,
  ): PeerLink | Promise<PeerLink> {
    const use = streaming ? "stream" : "spread";
    const link = this.#peers.link(node.id, use);
    if (link !== undefined && !link.full && !(streaming && link.crowded)) return node.link = link;
    if (!streaming || !lacking.crowded) return lacking.writable().then(() => lacking);
    return withoutCallContext(() => this.#peers.connect(node.id, { use })).then((another) => {
      if (!another.crowded) return another;
      const message = "every link to the node has reached its stream limit";
      throw new MycnetError("overloaded", message);
    });
  }

  /** Returns true if this incarnation of a node has a usable link. */
  hasUsableLink({ id, generation }: NodeRef): boolean {
    const link = this.#peers.link(id);
    return link?.usable === true && link.peer.generation === generation;
  }

  /**
   * Returns true if this incarnation of a node would not run a gateway's request unchecked. A ranking
   * may still have the offer of its previous incarnation.
   */
  upholdsAuthorize({ id, generation }: NodeRef, service: string): boolean {
    if (id === this.#self.id) return true;
    const isIt = (offer: Offer): boolean => offer.node === id && offer.generation === generation;
    const offer = this.#view.serving(service).find(isIt);
    if (offer !== undefined) return offer.authorizes === true;
    return this.#peers.get(id)?.generation === generation;
  }

  /** True if a node has announced a `concurrency` for a method. See `MethodDescription.limited`. */
  isLimited(node: string, service: string, method: string): boolean {
    const offer = this.#view.serving(service).find((it) => it.node === node);
    return offer?.described?.find((it) => it.name === method)?.limited === true;
  }

  /** Returns a usable link to a node, dialling if necessary. */
  connect(node: ServerNode): Promise<PeerLink> {
    return node.connectionState.dialling ??= this.#dial(node.connectionState);
  }

  /** The nodes that serve some version of a service, for error messages. */
  versions(service: string): readonly Offer[] {
    return this.#view.serving(service);
  }

  /** Returns some of the nodes that offer a service but are denied by policy. */
  denied(service: string): readonly string[] {
    return this.#view.denied(service);
  }

  /** Returns advice on relays for an unreachable node, as the end of a message. It may be empty. */
  relayAdvice(id: string): string {
    const advice = this.#peers.relayAdvice?.(id);
    return advice === undefined ? "" : `; ${advice}`;
  }

  async #dial(node: ServerConnectionState): Promise<PeerLink> {
    this.#dials++;
    try {
      // The link outlives the call, and must not inherit its context.
      const link = await withoutCallContext(() => this.#peers.connect(node.id));
      node.failures = 0;
      node.avoidUntil = 0;
      return link;
    } catch (error) {
      const avoidMs = backoffMs(avoidance, node.failures, this.#host.random());
      // A local limit is not the other node's failure.
      if (codeOf(error) !== "overloaded") node.failures++;
      node.avoidUntil = this.#host.now() + avoidMs;
      throw error;
    } finally {
      this.#dials--;
      node.dialling = undefined;
      this.#linkRevision++;
    }
  }

  #rank(target: RoutingTarget, now: number, revision: number): void {
    if (
      this.#connectionStates.size > this.#view.size * 2 + 64 || this.#services.size > maxServices
    ) {
      this.#forget();
    }
    const all = this.#rankServers(target, this.#service(target.service), now);
    const able = target.narrow?.(all) ?? all;
    const reachable = reachableOf(able);
    const used = subset(reachable, this.#rules.subset);
    target.able = able;
    target.reachable = reachable;
    target.best = this.#sharing(able, reachable, used);
    target.hasWarming = target.best.some(isWarming);
    target.isUsable = reachable.some(({ connectionState }) =>
      connectionState.link !== undefined || connectionState.failures === 0
    );
    target.rankedAt = now;
    target.revision = revision;
    this.#warm(target, used, now);
  }

  /** Returns the nodes that the balancer chooses from. */
  #sharing(
    able: readonly RankedNode[],
    reachable: readonly ServerNode[],
    used: readonly ServerNode[],
  ): readonly ServerNode[] {
    const best = bestOf(able);
    if (used === reachable) return nearest(best);
    const own = new Set(used);
    const ours = best.filter((it) => own.has(it));
    // Until a quarter of the subset is linked, use any node of the best rank.
    return nearest(4 * ours.length >= used.length ? ours : best);
  }

  /** Dials unlinked nodes of the subset in the background. */
  #warm({ able, narrow }: RoutingTarget, used: readonly ServerNode[], now: number): void {
    const idle = able.filter(({ node: { connectionState }, rank }) =>
      rank >= unlinkedRank && rank !== lackingRank && connectionState.link === undefined &&
      connectionState.dialling === undefined && !connectionState.left &&
      now >= connectionState.avoidUntil
    );
    const best = bestRank(able);
    // If no node is linked, the calls themselves dial, unless a routing rule lets them go
    // elsewhere.
    const callsDial = narrow === undefined && (best === unlinkedRank || best >= avoidedRank);
    if (idle.length === 0 || callsDial) return;
    // Also redial the nodes that would be in the subset if they were reachable.
    const hoped = subset(able.map(({ node }) => node), this.#rules.subset);
    for (const { node, rank } of idle) {
      const gone = rank !== unlinkedRank;
      if (!(gone ? hoped : used).includes(node)) continue;
      if (this.#dials >= (gone ? revivalsAtOnce : dialsAtOnce)) continue;
      this.connect(node).catch((error) =>
        this.#host.log.debug("Failed to dial a server.", {
          node: node.id,
          error: textOf(error),
        })
      );
    }
  }

  #service(name: string): ServiceNodes {
    let service = this.#services.get(name);
    if (service === undefined) {
      const counts = isRuntimeService(name) ? { ...this.counts } : this.counts;
      this.#services.set(name, service = { methods: new Map(), usages: new Map(), counts });
    }
    return service;
  }

  /**
   * Methods that no node serves get no entry of their own, so that they cannot use up the limit.
   */
  #method(
    { methods }: ServiceNodes,
    name: string | undefined,
    offers: readonly Offer[],
  ): MethodServers {
    const isOwn = name !== undefined && (methods.has(name) ||
      (methods.size < maxMethods && offers.some((it) => it.methods.has(name))));
    const key = isOwn ? name : undefined;
    let group = methods.get(key);
    if (group === undefined) {
      methods.set(key, group = new MethodServers(key, new BreakerGroup(() => this.#rules.breaker)));
    }
    return group;
  }

  #rankServers(target: RoutingTarget, service: ServiceNodes, now: number): RankedNode[] {
    const offers = this.#view.serving(target.service);
    const weights = this.#rules.weights(target.service);
    const group = this.#method(service, target.method, offers);
    const { hotSpotAbove, slowStartMs } = this.#rules;
    const able: RankedNode[] = [];
    const present: ServerNode[] = [];
    for (const offer of offers) {
      const { node: id, generation, version, methods, dialable, leaving, trouble } = offer;
      const node = this.#node(service, group, id);
      node.trust = offer.trust;
      const { connectionState } = node;
      if (generation > connectionState.generation) {
        connectionState.generation = generation;
        connectionState.failures = 0;
        connectionState.avoidUntil = 0;
      }
      if (connectionState.hotSpot.sample(hotSpotAbove, now)) this.counts.hotSpots++;
      let rank = this.#linkRank(node, dialable, now);
      if (rank !== undefined && rank < avoidedRank) present.push(node);
      if (rank === undefined || version < target.version) continue;
      if (this.lacksRules(target.service, offer)) continue;
      if (target.needsAuthorize && !offer.authorizes) continue;
      if (leaving) rank = Math.max(rank, heldBackRank);
      if (trouble !== undefined) node.health = worse(node.health, trouble.status);
      if (trouble?.status === "unhealthy") rank = Math.max(rank, unhealthyRank);
      node.refresh(generation, now);
      const given = weights[id] ?? 1;
      const weight = (given || 1) * shareOf(node.health);
      if (given === 0 || !node.admits(now)) rank = avoidedRank;
      if (rank <= unlinkedRank) node.usage.slowStart.update(generation, slowStartMs, now);
      const lacks = target.method !== undefined && !methods.has(target.method);
      able.push({ node, rank: lacks ? lackingRank : rank, weight, offer });
    }
    group.setPresent(present);
    assumeLatencies(able);
    if (balanced(able)) this.counts.rebalanced++;
    weighByCapacity(able, Object.keys(weights).length === 0);
    return able.sort((a, b) => a.node.id < b.node.id ? -1 : 1);
  }

  #node({ usages, counts }: ServiceNodes, group: MethodServers, id: string): ServerNode {
    let node = group.nodes.get(id);
    if (node !== undefined) return node;
    let connectionState = this.#connectionStates.get(id);
    if (connectionState === undefined) {
      this.#connectionStates.set(id, connectionState = new ServerConnectionState(id));
    }
    const changed = () => void this.#linkRevision++;
    let usage = usages.get(id);
    if (usage === undefined) usages.set(id, usage = new ServiceUsage());
    node = new ServerNode(connectionState, this.#self.id, usage, group, counts, changed);
    group.nodes.set(id, node);
    return node;
  }

  /**
   * Returns a node's rank according to its links and peer state; undefined if it is unreachable.
   */
  #linkRank(node: ServerNode, dialable: boolean, now: number): number | undefined {
    const { connectionState } = node;
    const link = this.#peers.link(node.id, "spread");
    if (link !== undefined && link.usable) {
      connectionState.link = link;
      const { health, latencyMs, bandwidth } = this.#peers.healthStatistics(node.id)!;
      node.health = health;
      node.roundTripMs = latencyMs;
      node.bandwidth = bandwidth;
      this.#setLocation(node, link.peer);
      return link.info.health === "healthy" ? 0 : heldBackRank;
    }
    connectionState.link = undefined;
    node.roundTripMs = undefined;
    if (this.#left(node.id)) return undefined;
    const peer = this.#peers.get(node.id);
    const hasAddress = dialable || (peer?.addresses.length ?? 0) > 0;
    if (!hasAddress && !this.#peers.hasRelayTo?.(node.id)) return undefined;
    node.health = peer?.health ?? "healthy";
    if (peer !== undefined) this.#setLocation(node, peer);
    // Ignore the state of an earlier incarnation.
    const known = peer !== undefined && peer.generation >= connectionState.generation
      ? peer
      : undefined;
    connectionState.left = known?.state === "left";
    // A link that is up but not usable means that the node is busy or dead.
    const silent = known?.links.some(({ state }) => state === "up") === true;
    // It does not answer this node's gossip probes, though it may answer others.
    const deaf = known?.state === "alive" && known.health === "unhealthy";
    const lost = known?.state === "dead" || connectionState.left || silent || deaf;
    return lost || now < connectionState.avoidUntil ? avoidedRank : unlinkedRank;
  }

  #setLocation(node: ServerNode, { datacenter, rack, capacity }: Partial<NodeLocation>): void {
    node.cpus = capacity?.cpus ?? 0;
    const self = this.#self;
    node.datacenter = datacenter;
    node.rack = rack;
    if (datacenter === undefined || self.datacenter === undefined) node.distance = 1;
    else if (datacenter !== self.datacenter) node.distance = otherDatacenterDistance;
    else {node.distance = rack === undefined || self.rack === undefined || rack === self.rack
        ? 1
        : 2;}
  }

  /** Drops the state of idle nodes. The next ranking recreates it for those that still serve. */
  #forget(): void {
    const busy = new Set<string>();
    for (const [name, { methods, usages }] of this.#services) {
      for (const [id, { methods: nodes }] of usages) {
        if (nodes.some((it) => it.inFlight > 0 || it.connectionState.dialling !== undefined)) {
          busy.add(id);
        } else {
          for (const node of nodes) node.breaker.close();
          for (const group of methods.values()) group.nodes.delete(id);
          usages.delete(id);
        }
      }
      if (usages.size === 0) this.#services.delete(name);
    }
    for (const id of this.#connectionStates.keys()) {
      if (!busy.has(id)) this.#connectionStates.delete(id);
    }
    this.#linkRevision++;
  }
}

type NodeLocation = Pick<NodeDescription, "id" | "datacenter" | "rack" | "capacity">;
