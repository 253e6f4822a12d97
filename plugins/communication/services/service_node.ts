/** The implementation of the `Services` capability, and the state that survives its reloads. */
import { isDeepStrictEqual } from "node:util";
import { RetryAllowance } from "@mycnet/protocols/balancing";
import { messageTypes } from "@mycnet/protocols/frame";
import {
  type AdminRoutes,
  type Balancer,
  bindMethods,
  CachedClock,
  type Client,
  type ClientOptions,
  Deadlines,
  describeService,
  type ErrorSchemas,
  type GossipTag,
  type Handlers,
  type HealthReport,
  type Host,
  type Identity,
  isSessionType,
  linkDown,
  linkUp,
  type LiveList,
  type Member,
  memberEvent,
  type Methods,
  type MethodStatistics,
  type MetricFamily,
  type Middleware,
  MycnetError,
  type NodeState,
  peerDown,
  type Peers,
  type Policy,
  policyChanged,
  raceTimeout,
  type ReadinessProbe,
  type ReplicationLog,
  type RestartWait,
  type RouteExplanation,
  type RouteOptions,
  type RouteRule,
  type RoutingRule,
  type ServeOptions,
  type ServiceDefinition,
  type ServiceDescription,
  type ServiceRecord,
  type Services,
  sporeChanged,
  type Spores,
  textOf,
  type WorkList,
} from "../../../core/mod.ts";
import { ReloadGates } from "../../shared/node/reload_gate.ts";
import { guardOwner } from "../../shared/node/owner_guard.ts";
import { relayFound } from "../../shared/network/reachability.ts";
import { defaultResultLimits, KeyedRequests } from "../../shared/calls/keyed.ts";
import type { KeyClaims } from "../../shared/calls/key_claims.ts";
import { LruCache } from "../../shared/collections/lru_cache.ts";
import { KeyPins, type PinnedNode } from "./caller/key_pins.ts";
import type { RecordedTopics } from "../../shared/calls/topic_record.ts";
import { Tracing } from "../../shared/calls/tracing.ts";
import {
  type CallCounts,
  type CallDependencies,
  type OpenStream,
  ParkingLot,
} from "./caller/attempts.ts";
import {
  Caller,
  makeClient,
  type NamedOptions,
  noBalancer,
  type StreamOptions,
} from "./caller/client.ts";
import { type AppearanceOptions, appears, CallsByName } from "./caller/calls_by_name.ts";
import { ServiceCheck } from "./server/check.ts";
import { PolicyDrift } from "./directory/policy_drift.ts";
import type { DirectoryRecord } from "../../shared/calls/service_record.ts";
import { Directory, offerKindOf } from "./directory/directory.ts";
import { PublicationPacer } from "./directory/publication_pacer.ts";
import { assertFits, needsParts, type RecordContent } from "./directory/record_bodies.ts";
import type { DirectoryExchange } from "./directory/directory_exchange.ts";
import { DirectoryGossip } from "./directory/directory_gossip.ts";
import { QuiesceState } from "../../shared/node/running_work.ts";
import { AwaitedCalls } from "./caller/awaited_calls.ts";
import { PlaceQueues } from "./caller/place_queue.ts";
import { isRuntimeService } from "./runtime_services.ts";
import { RelatedCalls } from "./caller/failover.ts";
import { hedgeAllowance } from "./caller/hedged_call.ts";
import type { MemoryGuard } from "./server/memory_guard.ts";
import { MiddlewareChain } from "./middleware.ts";
import { RouteRules } from "./routing/route_rules.ts";
import { Routing } from "./routing/routing.ts";
import { routingRoutes } from "./rules/admin_routes.ts";
import { ClusterRules } from "./rules/cluster_rules.ts";
import { servedMethodsChanged } from "../../shared/calls/served_methods.ts";
import { nameClash } from "./directory/name_clash.ts";
import { CallOutcomes } from "./caller/outcomes.ts";
import { RuleCounts } from "./rules/counts.ts";
import { RuleRouter } from "./rules/method_routes.ts";
import { checkedRules } from "./rules/schema.ts";
import { UnknownMethodWarnings } from "./rules/unknown_methods.ts";
import { FinishingWork } from "./server/finishing_work.ts";
import { ServiceServer } from "./server/server.ts";
import { SessionRouter } from "./sessions/session_router.ts";
import type { LayerSettings } from "./config.ts";
import { AuthorizingServers } from "./authorization/authorizing_servers.ts";
import { MethodDeployCheck } from "./fields/deploy_check.ts";
import { HostFields } from "./fields/host_fields.ts";

/**
 * The longest wait for linked nodes to confirm that services are withdrawn. Healthy ones need one
 * round trip.
 */
const maxConfirmMs = 1000;
/** A Raft member serves until its node stops: it may be the only voter. */
const servedWhileDrained = "mycnet.coordination";
/** Callers of every release use a server with this report only if they have no other one. */
const quiescingReport: HealthReport = {
  status: "unhealthy",
  reason: "the node is finishing its work before it restarts or leaves",
};

interface ServiceNodeDependencies {
  readonly host: Host;
  readonly peers: Peers;
  readonly identity: Identity;
  /** Decides which nodes may serve which services. */
  readonly policy: Policy;
  readonly spores: Spores;
  readonly exchange: DirectoryExchange;
  readonly balancers: LiveList<Balancer>;
  /** Read at each use, so that the settings can be reloaded. */
  readonly settings: () => LayerSettings;
  /** A node's state according to membership, if known. */
  readonly stateOf?: (id: string) => NodeState | undefined;
  /** Default: idempotency keys hold only at the server that has taken them. */
  readonly keyClaims?: Iterable<KeyClaims>;
  /** The state kept across reloads. Default: empty. */
  readonly memory?: ServiceMemory;
  /** Default: the node has no memory limit. */
  readonly memoryGuard?: MemoryGuard;
  /** Default: no tracer. */
  readonly tracing?: Tracing;
}

/**
 * The service layer of a node: connects the server, the caller and the directory.
 *
 * It stops in an order that fails no call, not even one that cannot be retried:
 * - The services are withdrawn from the directory.
 * - All linked nodes confirm that, so no further call of theirs can arrive.
 * - In-flight calls drain.
 * - The directory and the deadline timers stop.
 */
export class ServiceNode implements Services, AsyncDisposable {
  static {
    bindMethods(this);
  }

  readonly #deps: ServiceNodeDependencies;
  readonly #deadlines: Deadlines;
  readonly #chain: MiddlewareChain;
  readonly #memory: ServiceMemory;
  readonly #server: ServiceServer;
  readonly #routing: Routing;
  readonly #rules: RouteRules;
  readonly #clusterRules: ClusterRules;
  readonly #unknownMethods = new UnknownMethodWarnings();
  readonly #directory: Directory;
  readonly #deployCheck: MethodDeployCheck;
  readonly #gossip: DirectoryGossip;
  readonly #caller: Caller;
  readonly #sessions: SessionRouter;
  readonly #byName: CallsByName;
  readonly #calls: CallCounts = { made: 0, open: 0, failed: 0, retried: 0, hedged: 0 };
  readonly #parking = new ParkingLot();
  readonly #awaitedCalls = new AwaitedCalls({ now: () => this.#deps.host.now() });
  readonly #quiescing = new QuiesceState();
  readonly #descriptions = new Map<string, ServiceDescription>();
  /** The health checks of the services that have one. */
  readonly #checks = new Map<string, ServiceCheck>();
  readonly #hints = new Map<string, { readonly addresses: string; readonly hint: Disposable }>();
  readonly #stop = new DisposableStack();
  /** The drain timeouts of individual services, where set. */
  readonly #drainMs = new Map<string, number | undefined>();
  /**
   * Withdrawn services that stay for the node's other work. Disposing of one does not wait for that
   * work, so that a program can pass its region on while shards are still moving.
   */
  readonly #lingering = new Set<string>();
  /** The drains in progress. */
  readonly #leaving = new Set<Promise<void>>();
  #finishing: FinishingWork | undefined;
  #stopping: Promise<void> | undefined;
  #loggedClash: string | undefined;
  #isPublishDue = false;
  /** True while a publication waits for the end of this turn. */
  #isTurnPending = false;
  /** Only a node with a large record has one. */
  #pacer: PublicationPacer | undefined;
  readonly #openStreams = new Set<OpenStream>();
  /** Only full nodes compare policies. */
  readonly #drift: PolicyDrift | undefined;

  constructor(deps: ServiceNodeDependencies) {
    this.#deps = deps;
    this.#chain = new MiddlewareChain(new ReloadGates(deps.host, "requests"));
    const { host, peers, policy, balancers, settings, tracing = new Tracing() } = deps;
    const { spores, exchange, identity: { self } } = deps;
    const deadlines = this.#deadlines = new Deadlines(host);
    const clock = new CachedClock(host, () => this.#server.turnOver());
    const memory = this.#memory = deps.memory ?? new ServiceMemory(() => host.now());
    const { keys, places, allowance, outcomes } = memory;
    const rules = this.#rules = new RouteRules(settings, memory.routes, memory.clusterRules);
    places.limits = () => settings().results;
    const base = { host, clock, deadlines, chain: this.#chain, limits: settings, keys, tracing };
    const server = this.#server = new ServiceServer({
      ...base,
      policy,
      self: self.id,
      memoryGuard: deps.memoryGuard,
      clusterKeys: deps.keyClaims && { claims: deps.keyClaims, self },
    });
    const directory = this.#directory = new Directory({
      host,
      spores,
      self: self.id,
      addresses: peers.addresses,
      metadata: deps.identity.credentials ? undefined : this.#ruleFields([]).metadata,
      policy,
      changed: (record, gone) => this.#recordChanged(record, gone),
    });
    this.#deployCheck = new MethodDeployCheck(directory);
    this.#drift = this.#stop.use(this.#newPolicyDrift());
    const authorizing = new AuthorizingServers(host, directory, (id) => this.#gone(id));
    const routing = this.#routing = new Routing({
      host,
      peers,
      view: directory,
      self,
      rules,
      left: (id) => this.#stateOf(id) === "left",
    });
    this.#sessions = new SessionRouter({ host, peers, policy, directory, self: self.id, server });
    const shared = { deadlines, routing, authorizing, outcomes };
    const caller = this.#caller = new Caller({
      ...shared,
      host,
      clock,
      router: new RuleRouter({ host, routing, rules, counts: memory.ruleCounts }),
      hostFields: new HostFields(directory, (it) => this.#deployCheck.addCalled(it)),
      ...this.#openCalls(),
      sessions: this.#sessions,
      server,
      keyPins: new KeyPins(places, deps.keyClaims ?? []),
      placeQueues: new PlaceQueues(deadlines),
      allowance,
      related: new RelatedCalls(),
      hedges: hedgeAllowance(),
      tracing,
      chain: this.#chain,
      self,
      balancers,
      rules,
    });
    this.#byName = new CallsByName({ ...shared, caller, directory });
    this.#followEvents();
    this.#stop.use(peers.handle(messageTypes["service.call"], this.#server));
    this.#gossip = new DirectoryGossip({ host, peers, directory, exchange, cluster: self.cluster });
    for (const held of spores.table.tier("latent").values()) directory.sporeChanged(held, false);
    this.#clusterRules = this.#stop.use(this.#newClusterRules(rules));
    this.#publishPolicy();
  }

  /** What keeps track of the outgoing calls that have not ended. */
  #openCalls(): Pick<CallDependencies, "counts" | "parking" | "awaitedCalls" | "openStreams"> {
    this.#awaitedCalls.drainMs = this.drainTimeoutMs;
    return {
      counts: this.#calls,
      parking: this.#parking,
      awaitedCalls: this.#awaitedCalls,
      openStreams: this.#openStreams,
    };
  }

  #newClusterRules(rules: RouteRules): ClusterRules {
    const { host, spores, identity: { self } } = this.#deps;
    const changed = (service: string) => this.#clusterRulesChanged(service);
    return new ClusterRules({ host, spores, self, rules, changed });
  }

  #newPolicyDrift(): PolicyDrift | undefined {
    const { host, policy, identity: { self } } = this.#deps;
    if (self.type !== "sclerotia") return undefined;
    const isGone = (id: string) => id !== self.id && this.#gone(id);
    return new PolicyDrift({ host, policy, directory: this.#directory, isGone });
  }

  /** Puts the digest of this node's policy in its record, for others to compare. */
  #publishPolicy(): void {
    const { digest } = this.#deps.policy;
    const own: DirectoryRecord = this.#directory.own;
    if (digest !== own.policy) this.#directory.publish({ policy: digest });
  }

  #followEvents(): void {
    const { host } = this.#deps;
    const directory = this.#directory;
    const routing = this.#routing;
    this.#stop.use(host.on(sporeChanged, ({ held, gone }) => directory.sporeChanged(held, gone)));
    this.#stop.use(host.on(policyChanged, (policy) => {
      directory.reapplyPolicy();
      for (const it of this.#openStreams) it.reapplyPolicy(policy);
      this.#server.reapplyPolicy();
      this.#publishPolicy();
    }));
    this.#stop.use(host.on(linkUp, ({ peer }) => {
      directory.linked(peer.id, peer.generation);
      routing.linksChanged();
      routing.directoryChanged(); // The link may be to a node that membership had declared dead.
    }));
    this.#stop.use(host.on(servedMethodsChanged, (it) => this.#describeAgain(it)));
    this.#stop.use(host.on(linkDown, () => routing.linksChanged()));
    this.#stop.use(host.on(relayFound, () => {
      routing.linksChanged();
      routing.directoryChanged();
    }));
    this.#stop.use(host.on(peerDown, ({ peer, left }) => {
      if (left) directory.left(peer.id, peer.generation);
    }));
    this.#stop.use(host.on(memberEvent, ({ type, member }) => {
      if (type === "reaped") this.#gossip.forget(member.id);
      else this.#gossip.heard(member);
      routing.linksChanged();
      routing.directoryChanged(); // Wake the calls that wait for a server.
    }));
  }

  serve<M extends Methods, E extends ErrorSchemas>(
    definition: ServiceDefinition<M, E>,
    handlers: NoInfer<Handlers<ServiceDefinition<M, E>>>,
    options: ServeOptions = {},
  ): AsyncDisposable & ReadinessProbe {
    if (this.#stopping !== undefined) {
      throw new MycnetError("closed", "this node is stopping and cannot serve new services");
    }
    const { name } = definition;
    this.#server.add(definition, handlers as Readonly<Record<string, unknown>>, options);
    this.#descriptions.set(name, this.#describe(definition, Boolean(options.authorize)));
    this.#drainMs.set(name, options.drainTimeoutMs);
    const { check } = options;
    try {
      // A service with a check is published once that has passed, and must fit the record then.
      assertFits([...this.#descriptions.values()]);
      // A session type answers only once its shards are open, so many can share one new record.
      if (isSessionType(definition) && check === undefined) this.#publishSoon();
      else if (check === undefined) this.#publishChange();
    } catch (error) {
      this.#descriptions.delete(name);
      void this.#server.drain(name, 0);
      throw error;
    }
    if (check !== undefined) this.#checks.set(name, this.#checked(name, check));
    const denied = this.#denied(name);
    if (denied !== undefined) {
      this.#deps.host.log.warn(
        "Serving a service that the policy prevents other nodes from calling.",
        {
          service: name,
          reason: denied,
        },
      );
    }
    let left: Promise<void> | undefined;
    const leave = async () => {
      if (this.#descriptions.has(name) || this.#lingering.has(name)) await this.#leave([name]);
      else await Promise.all(this.#leaving);
    };
    const serving = {
      notReady: () => this.#notReady(name),
      [Symbol.asyncDispose]: () => left ??= leave(),
    };
    const isBusy = () => this.#server.hasLongCalls(this.drainTimeoutMs / 2, name);
    const holds = () => isBusy() ? `open calls or streams of "${name}"` : undefined;
    return guardOwner(serving, holds, (plugin) => this.#server.addOwner(name, plugin));
  }

  /** True if a restart of this plugin could fail one of the application's calls or streams. */
  get hasOpenCalls(): boolean {
    return this.#calls.open > 0 || this.#server.hasLongCalls(this.drainTimeoutMs / 2);
  }

  #describe(definition: ServiceDefinition, authorizes: boolean): ServiceDescription {
    const described = { ...describeService(definition), ...(authorizes && { authorizes }) };
    const isLimited = ({ name }: { readonly name: string }): boolean =>
      this.#server.hasPlaces(`${definition.name}/${name}`);
    if (!described.methods.some(isLimited)) return described;
    const methods = described.methods.map((it) => isLimited(it) ? { ...it, limited: true } : it);
    return { ...described, methods };
  }

  #describeAgain(definition: ServiceDefinition): void {
    const before = this.#descriptions.get(definition.name);
    const after = this.#describe(definition, before?.authorizes === true);
    if (before === undefined || isDeepStrictEqual(before, after)) return;
    const others = [...this.#descriptions.values()].filter((it) => it !== before);
    assertFits([...others, after]);
    this.#descriptions.set(definition.name, after);
    this.#publishChange();
  }

  client<M extends Methods, E extends ErrorSchemas>(
    definition: ServiceDefinition<M, E>,
    options?: ClientOptions,
  ): Client<ServiceDefinition<M, E>> {
    const client = makeClient(this.#caller, definition, options);
    this.#deployCheck.addClient(definition.name);
    return client;
  }

  get called(): readonly string[] {
    return [...this.#deployCheck.clients];
  }

  use(middleware: Middleware): Disposable {
    return this.#chain.use(middleware);
  }

  route(service: string, options?: RouteOptions): string | undefined {
    this.#publishIfDue();
    return this.#caller.route(service, options);
  }

  explain(service: string, options?: RouteOptions): RouteExplanation {
    this.#publishIfDue();
    return this.#caller.explain(service, options);
  }

  setRoute(service: string | undefined, rule: RouteRule): void {
    const { balancer } = rule;
    const { balancers } = this.#deps;
    if (balancer !== undefined && !hasBalancer(balancer, balancers)) {
      throw new MycnetError("not_found", `balancer is ${noBalancer(balancer, balancers)}`);
    }
    const rules = rule.rules === undefined ? undefined : checkedRules(service, rule.rules);
    this.#rules.set(service, { ...rule, rules });
    this.#routesChanged();
  }

  /** Returns the admin routes of routing rules. */
  routingRoutes(): AdminRoutes {
    return routingRoutes(this.#rules, this.#clusterRules, this.#directory, this.#deps.host.log);
  }

  /** Returns the metrics of this node's calls: by routing rule, and by outcome. */
  callerMetrics(): MetricFamily[] {
    const { id } = this.#deps.identity.self;
    return [this.#memory.ruleCounts.family(id), ...this.#memory.outcomes.families(id)];
  }

  /** The configuration has changed: calls that wait for a server may have another route now. */
  reconfigured(): void {
    this.#awaitedCalls.drainMs = this.drainTimeoutMs;
    this.#routesChanged();
  }

  /** The rules or the directory have changed. */
  #routesChanged(): void {
    this.#unknownMethods.check(this.#rules, this.#directory, this.#deps.host.log);
    this.#routing.directoryChanged();
  }

  list(): ReturnType<Services["list"]> {
    this.#publishIfDue();
    return this.#directory.services((id) => this.#gone(id));
  }

  readonly statistics = (): readonly MethodStatistics[] => this.#server.statistics();

  records(): readonly ServiceRecord[] {
    this.#publishIfDue();
    return this.#directory.records();
  }

  chains(): ReadonlyMap<string, readonly Uint8Array[]> {
    return this.#directory.chains();
  }

  appears(service: string, options: AppearanceOptions): Promise<boolean> {
    const serves = () => this.#isServed(service, options.method);
    const deps = { routing: this.#routing, deadlines: this.#deadlines };
    return appears(service, serves, deps, options);
  }

  #isServed(service: string, method: string | undefined): boolean {
    const listing = this.list().find((it) => it.service.name === service);
    if (listing === undefined || method === undefined) return listing !== undefined;
    return this.records()
      .filter((record) => listing.nodes.includes(record.node))
      .flatMap((record) => record.services.filter((it) => it.name === service))
      .some(({ methods }) => methods.some((it) => it.name === method));
  }

  call(
    service: string,
    method: string,
    input: unknown,
    options?: NamedOptions,
  ): Promise<unknown> {
    return this.#byName.call(service, method, input, options);
  }

  stream(
    service: string,
    method: string,
    input: unknown,
    options?: StreamOptions,
  ): AsyncIterable<unknown> {
    return this.#byName.stream(service, method, input, options);
  }

  /** Finds the owners of sessions in this log, until disposed. */
  routeSessionsBy(log: ReplicationLog): Disposable {
    return this.#sessions.use(log);
  }

  /** The gossip tag with the hash of this node's record. */
  get tag(): GossipTag {
    return this.#gossip;
  }

  /** Adds the members that were known before this layer started. */
  heardOf(members: readonly Member[]): void {
    for (const member of members) this.#gossip.heard(member);
  }

  /** Publishes this node's addresses in its record. */
  setAddresses(addresses: readonly string[]): void {
    const own = this.#directory.own.addresses;
    if (addresses.join(" ") !== own.join(" ")) this.#directory.publish({ addresses });
  }

  /** Publishes this node's topics in its record. @throws `too_large` if the record is full. */
  setTopics(topics: RecordedTopics): void {
    this.#directory.publish({ topics });
  }

  /** Reports methods that break running callers, and the first other problem. */
  health(): HealthReport {
    const report = this.#servingHealth();
    const broken = this.#deployCheck.problem((id) => this.#gone(id));
    if (broken === undefined) return report;
    const reason = report.reason === undefined ? broken : `${broken}; ${report.reason}`;
    const status = report.status === "healthy" ? "degraded" : report.status;
    return { status, reason, blocksDeploy: true };
  }

  /**
   * Reports degraded if a service is denied by policy, not ready or unhealthy, a configured
   * balancer is not running or fails, or the concurrency limit is nearly reached.
   */
  #servingHealth(): HealthReport {
    const ofMemory = this.#deps.memoryGuard?.health();
    if (ofMemory !== undefined && ofMemory.status !== "healthy") return ofMemory;
    const { problem } = this.#deps.exchange;
    if (problem !== undefined) return { status: "degraded", reason: problem };
    const denied = this.#descriptions.keys().map((name) => this.#denied(name))
      .find((it) => it !== undefined);
    if (denied !== undefined) return { status: "degraded", reason: denied };
    const drift = this.#drift?.problem;
    if (drift !== undefined) return { status: "degraded", reason: drift };
    const clash = this.#nameClash();
    if (clash !== undefined) return { status: "degraded", reason: clash };
    for (const name of this.#checks.keys()) {
      const why = this.#notReady(name);
      if (why !== undefined) {
        return { status: "degraded", reason: `"${name}" is not ready: ${why}` };
      }
    }
    const sick = Object.entries(this.#problems ?? {})[0];
    if (sick !== undefined) {
      return { status: "degraded", reason: `"${sick[0]}" is not healthy: ${sick[1].reason}` };
    }
    const { balancers } = this.#deps;
    const missing = this.#rules.named().find(({ balancer }) => !hasBalancer(balancer, balancers));
    if (missing !== undefined) {
      const reason =
        `${missing.where} is ${noBalancer(missing.balancer, balancers)}; its calls use ` +
        "adaptive balancing";
      return { status: "degraded", reason };
    }
    const reason = this.#routing.balancerProblem ?? this.#server.nearLimit;
    return reason === undefined ? { status: "healthy" } : { status: "degraded", reason };
  }

  /** Names the methods that keep failing. The cause may lie elsewhere, so this stops no deploy. */
  methodHealth(): HealthReport {
    const failing = this.#server.failingMethods.map((it) => `"${it}"`);
    if (failing.length === 0) return { status: "healthy" };
    const others = failing.length > 3 ? ` and ${failing.length - 3} more methods` : "";
    const reason = `the calls of ${failing.slice(0, 3).join(", ")}${others} keep failing with ` +
      "internal; this node's log has the error";
    return { status: "degraded", reason, allowsDeploy: true };
  }

  /** Counters by category. */
  metrics(
    category: "communication" | "failover" | "load_balancer",
  ): Readonly<Record<string, number>> {
    if (category === "failover") {
      return { calls_retried: this.#calls.retried, calls_hedged: this.#calls.hedged };
    }
    if (category === "load_balancer") {
      const { routed, near, stranded, rebalanced, hotSpots } = this.#routing.counts;
      return {
        queries_routed: routed,
        routing_failures: stranded,
        locality_hits: near,
        cross_dc_queries: routed - near,
        rebalance_operations: rebalanced,
        hotspots_detected: hotSpots,
      };
    }
    const { served, failed, refused } = this.#server.counts;
    const records = this.#directory.counts;
    return {
      calls_made: this.#calls.made,
      calls_failed: this.#calls.failed,
      calls_served: served,
      calls_served_failed: failed,
      calls_refused: refused,
      calls_being_served: this.#server.activeUserCalls,
      calls_waiting: this.#server.waiting,
      idempotency_keys: this.#server.keys,
      directory_records: this.#directory.size,
      directory_records_accepted: records.merged,
      directory_records_rejected: records.refused,
      directory_records_dropped: records.dropped,
      directory_records_fetched: this.#gossip.fetches,
    };
  }

  /** See `Holder.quiesce`. */
  async quiesce(signal: AbortSignal, wait: RestartWait): Promise<WorkList> {
    this.#quiescing.add(signal, wait);
    signal.addEventListener("abort", () => this.#publishSoon(), { once: true });
    this.#isPublishDue = true;
    this.#tryToPublish();
    await this.#deps.exchange.spread(maxConfirmMs);
    // Only now, since callers that had not heard would lose an upload that another server can take.
    this.#server.refuseLongCalls(signal, wait, this.#awaitedCalls);
    const outgoing = this.#awaitedCalls.watch();
    return () => [...this.#server.runningWork(), ...outgoing()];
  }

  /** True while a drain waits for the application's calls. */
  get hasFinishingWork(): boolean {
    return this.#finishing?.isRunning === true;
  }

  async drain(
    limitMs?: number,
    busy?: Promise<unknown>,
    needed?: Promise<unknown>,
    finishLast?: () => Promise<void>,
  ): Promise<void> {
    this.#memory.drains = true;
    const names = [...this.#descriptions.keys()].filter((it) => it !== servedWhileDrained);
    if (names.length > 0) this.#leave(names, { limitMs, busy, needed, finishLast });
    await Promise.all(this.#leaving);
  }

  get drainTimeoutMs(): number {
    return this.#deps.settings().drainTimeoutMs;
  }

  /** The longest drain timeout of a service, in ms. */
  get longestDrainMs(): number {
    return Math.max(this.drainTimeoutMs, ...this.#drainMs.values().map((it) => it ?? 0));
  }

  /** Drains all services, then stops. Outgoing calls that still wait fail with `closed`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.#stopping ??= this.#dispose();
  }

  async #dispose(): Promise<void> {
    const names = [...this.#descriptions.keys()];
    if (names.length > 0) this.#leave(names);
    await Promise.all(this.#leaving);
    this.#parking.close();
    this.#sessions[Symbol.dispose]();
    this.#gossip[Symbol.dispose]();
    this.#stop.dispose();
    for (const { hint } of this.#hints.values()) hint[Symbol.dispose]();
    this.#hints.clear();
    this.#server[Symbol.dispose]();
    this.#deadlines[Symbol.dispose]();
  }

  /** Stops serving the named services and drains their in-flight calls. */
  #leave(names: readonly string[], drain: NodeDrain = {}): Promise<void> {
    const left = this.#withdraw(names, drain).finally(() => this.#leaving.delete(left));
    this.#leaving.add(left);
    return left;
  }

  async #withdraw(
    names: readonly string[],
    { limitMs, busy, needed, finishLast }: NodeDrain,
  ): Promise<void> {
    const { host, settings } = this.#deps;
    const beganMs = host.now();
    const limits = names.map((name) =>
      limitMs ?? this.#drainMs.get(name) ?? settings().drainTimeoutMs
    );
    for (const name of names) {
      this.#checks.get(name)?.[Symbol.dispose]();
      this.#checks.delete(name);
      this.#descriptions.delete(name);
      if (busy === undefined) this.#drainMs.delete(name);
      else this.#lingering.add(name);
    }
    this.#isPublishDue = true;
    // The services that leave a large record in one turn share one publication.
    if (this.#isRecordLarge) await Promise.resolve();
    if (this.#isPublishDue) this.#publish();
    const longestMs = Math.max(...limits);
    const heard = this.#deps.exchange.spread(Math.min(longestMs, maxConfirmMs));
    const services = names.map((name, at) => ({ name, untilMs: beganMs + limits[at] }));
    const finishing = finishLast && new FinishingWork(host, this.#server, services);
    this.#finishing ??= finishing;
    await raceTimeout<unknown>(host, longestMs, Promise.all([heard, busy]), () => {});
    if (finishing !== undefined) await finishing.finish().then(finishLast);
    if (needed !== undefined) await needed;
    const tookMs = host.now() - beganMs;
    await Promise.all(names.map(async (name, at) => {
      this.#lingering.delete(name);
      await this.#server.drain(name, Math.max(0, limits[at] - tookMs));
      this.#directory.gone(name);
    }));
  }

  #notReady(name: string): string | undefined {
    const check = this.#checks.get(name);
    if (check === undefined || check.ready) return undefined;
    return check.trouble?.reason ?? "its health check has not passed yet";
  }

  /** Returns why nodes with this node's policy would not call a service here, if they would not. */
  #denied(name: string): string | undefined {
    const { policy, identity: { self } } = this.#deps;
    const reason = policy.refusal(self, offerKindOf(this.#descriptions.get(name)!), name);
    return reason &&
      `other nodes will not call "${name}" on this node: ${reason} (plugins.policy.allow)`;
  }

  /**
   * Returns a node's state: alive if it has a usable link, and otherwise according to membership.
   */
  #stateOf(id: string): NodeState | undefined {
    return this.#deps.peers.link(id)?.usable === true ? "alive" : this.#deps.stateOf?.(id);
  }

  /**
   * Returns true for a node that is left out of listings. One that is reported dead may still be
   * dialled.
   */
  #gone(id: string): boolean {
    const state = this.#stateOf(id);
    return state === "dead" || state === "left";
  }

  #publish(): void {
    this.#isPublishDue = false;
    const services = [...this.#descriptions.values()]
      .filter(({ name }) => this.#checks.get(name)?.ready !== false)
      .filter(({ name }) => !this.#memory.drains || name === servedWhileDrained);
    const broken = this.#deployCheck.brokenCalls;
    const brokenCalls = broken.length > 0 ? broken : undefined;
    const troubles = this.#quiescing.isActive ? this.#withQuiescing(services) : this.#problems;
    this.#directory.publish({ services, troubles, brokenCalls, ...this.#ruleFields(services) });
  }

  /** Returns the health reports that send callers to the other servers of these services. */
  #withQuiescing(services: readonly ServiceDescription[]): Record<string, HealthReport> {
    const movable = services.filter((it) => !it.session && !isRuntimeService(it.name));
    const reports = Object.fromEntries(movable.map(({ name }) => [name, quiescingReport]));
    return { ...this.#problems, ...reports };
  }

  get #isRecordLarge(): boolean {
    return needsParts(this.#descriptions.values());
  }

  /** Combines the changes of a large record, so that serving many services takes linear time. */
  #publishChange(): void {
    if (this.#isRecordLarge) this.#publishSoon();
    else this.#publish();
  }

  #publishIfDue(): void {
    if (this.#isPublishDue && this.#stopping === undefined) this.#publish();
  }

  /** Returns the fields of this node's record that its callers' routing rules use. */
  #ruleFields(services: readonly ServiceDescription[]): Pick<RecordContent, "metadata" | "ruled"> {
    const { metadata = {} } = this.#deps.identity.self;
    const ruled = services.map(({ name }) => name).filter((it) =>
      this.#rules.cluster.get(it)?.length
    );
    return {
      metadata: Object.keys(metadata).length > 0 ? metadata : undefined,
      ruled: ruled.length > 0 ? ruled : undefined,
    };
  }

  #clusterRulesChanged(service: string): void {
    this.#routesChanged();
    if (!this.#descriptions.has(service)) return;
    this.#publishAfterChange();
  }

  /** The table of spores must finish its change first, even if a listener lists the services. */
  #publishAfterChange(): void {
    void Promise.resolve().then(() => this.#publishSoon());
  }

  #publishSoon(): void {
    this.#isPublishDue = true;
    if (this.#isTurnPending) return;
    this.#isTurnPending = true;
    void Promise.resolve().then(() => {
      this.#isTurnPending = false;
      if (this.#isRecordLarge && this.#stopping === undefined) this.#publishPaced();
      else this.#tryToPublish();
    });
  }

  #publishPaced(): void {
    const { host } = this.#deps;
    this.#pacer ??= this.#stop.use(new PublicationPacer(host, () => this.#tryToPublish()));
    this.#pacer.request();
  }

  #tryToPublish(): void {
    try {
      this.#publishIfDue();
    } catch (error) {
      this.#deps.host.log.warn("Failed to update this node's directory record.", {
        error: textOf(error),
      });
    }
  }

  /** The health reports of this node's services that are not healthy. */
  get #problems(): Readonly<Record<string, HealthReport>> | undefined {
    const found = [...this.#checks].flatMap(([name, { ready, trouble }]) =>
      !ready || trouble === undefined ? [] : [[name, trouble] as const]
    );
    return found.length === 0 ? undefined : Object.fromEntries(found);
  }

  #checked(name: string, check: NonNullable<ServeOptions["check"]>): ServiceCheck {
    const { host, settings } = this.#deps;
    const it: ServiceCheck = new ServiceCheck({
      host,
      check,
      settings: () => settings().check,
      changed: () => {
        const { status = "healthy", reason } = it.trouble ?? {};
        if (!it.ready) {
          const message =
            "Service is not ready; it receives no calls until its health check passes.";
          return host.log.warn(message, { service: name, reason });
        }
        this.#server.markReady(name);
        const level = status === "healthy" ? "info" : "warn";
        host.log[level](`Service is ${status} on this node.`, { service: name, reason });
        this.#publishChange();
      },
    });
    return it;
  }

  /** Logs a clash of names once, when a record that has one of this node's names brings it. */
  #warnOfClash({ services }: ServiceRecord): void {
    if (!services.some((it) => this.#descriptions.has(it.name))) return;
    const reason = this.#nameClash();
    if (reason !== undefined && reason !== this.#loggedClash) {
      this.#deps.host.log.warn("Another node uses a name for a different purpose.", { reason });
    }
    this.#loggedClash = reason;
  }

  #nameClash(): string | undefined {
    return nameClash(this.#descriptions.values(), this.#directory, (id) => this.#gone(id));
  }

  #recordChanged(record: ServiceRecord, gone: boolean): void {
    this.#warnOfClash(record);
    this.#drift?.recordChanged(record);
    if (this.#deployCheck.updateBrokenCalls()) this.#publishAfterChange();
    if (record.node !== this.#deps.identity.self.id) this.#hint(record, gone);
    this.#gossip.recordChanged(record.node);
    this.#routesChanged();
  }

  /** Adds a record's addresses as a hint. The handshake still verifies the node that answers. */
  #hint({ node, type, addresses }: ServiceRecord, gone: boolean): void {
    const known = this.#hints.get(node);
    const wanted = gone ? "" : addresses.join(" ");
    if ((known?.addresses ?? "") === wanted) return;
    known?.hint[Symbol.dispose]();
    this.#hints.delete(node);
    if (wanted === "") return;
    const { host, peers } = this.#deps;
    try {
      const about = type === undefined ? {} : { type };
      const hint = peers.learn({ id: node, addresses, about, source: "directory", keep: false });
      this.#hints.set(node, { addresses: wanted, hint });
    } catch (error) {
      // The address book is full. The node's services are still known.
      host.log.debug("Failed to add a node from the service directory as a peer.", {
        node,
        error: textOf(error),
      });
    }
  }
}

/** The arguments of {@linkcode ServiceNode.drain}. */
interface NodeDrain {
  readonly limitMs?: number | undefined;
  readonly busy?: Promise<unknown> | undefined;
  readonly needed?: Promise<unknown> | undefined;
  /** Ends what handlers rely on, once the calls have ended. It limits its own wait. */
  readonly finishLast?: (() => Promise<void>) | undefined;
}

/** Returns true if a balancer is available. `adaptive` works without its plugin. */
function hasBalancer(name: string, balancers: LiveList<Balancer>): boolean {
  return name === "adaptive" || balancers.entries().some((it) => it.plugin === name);
}

/** The state of the service layer that survives a reload. */
export class ServiceMemory {
  /** The results of incoming calls with an idempotency key. */
  readonly keys: KeyedRequests;
  /**
   * The nodes that outgoing calls with an idempotency key went to. Has the same limits as `keys`.
   */
  readonly places: LruCache<PinnedNode> = new LruCache(() => defaultResultLimits);
  readonly allowance: RetryAllowance = new RetryAllowance();
  /** The load balancing settings made at run time. */
  readonly routes = new Map<string, RouteRule>();
  /** The last valid routing rules of the cluster, by service. */
  readonly clusterRules = new Map<string, readonly RoutingRule[]>();
  readonly ruleCounts: RuleCounts = new RuleCounts();
  readonly outcomes: CallOutcomes = new CallOutcomes();
  /** True once this node has started to drain. */
  drains = false;

  /** @param now Returns monotonic milliseconds. */
  constructor(now: () => number) {
    this.keys = new KeyedRequests({ now });
  }
}
