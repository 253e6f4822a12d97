/**
 * The plugin `services`: typed calls between nodes, and the directory of who serves what.
 */
import { defaultBreakerConfig, RetryAllowance } from "@mycnet/protocols/balancing";
import { messageTypes } from "@mycnet/protocols/frame";
import { defaultHealthLimits } from "@mycnet/protocols/health";
import { textOf } from "@mycnet/protocols/text";
import { z } from "zod";
import { type AdminRoutes, adminRoutes } from "../../core/contracts/admin.ts";
import {
  type Identity,
  identity,
  type Policy,
  policy,
  policyChanged,
} from "../../core/contracts/identity.ts";
import {
  type GossipTag,
  gossipTags,
  type Member,
  memberEvent,
  membership,
} from "../../core/contracts/membership.ts";
import {
  addressesChanged,
  linkDown,
  linkUp,
  memberState,
  memberStates,
  type NodeState,
  peerDown,
  type Peers,
  peers,
} from "../../core/contracts/peers.ts";
import { type ReplicationLog, replicationLog } from "../../core/contracts/replication_log.ts";
import {
  type Balancer,
  balancer,
  type Client,
  type ClientOptions,
  type ErrorSchemas,
  type Handlers,
  type Methods,
  type Middleware,
  type ReadinessProbe,
  type RouteExplanation,
  type RouteOptions,
  type RouteRule,
  type RoutingRule,
  type ServeOptions,
  type ServiceDefinition,
  type ServiceDescription,
  type ServiceRecord,
  type Services,
  services,
} from "../../core/contracts/services.ts";
import {
  type LatentExchange,
  latentExchange,
  sporeChanged,
  type Spores,
  spores,
} from "../../core/contracts/spores.ts";
import {
  type HealthReport,
  healthSources,
  metricFamilies,
  type MetricFamily,
  metricsSources,
  tracer,
} from "../../core/contracts/telemetry.ts";
import { transport } from "../../core/contracts/transport.ts";
import { duration } from "../../core/kernel/config.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import { atMost, type Host } from "../../core/kernel/host.ts";
import { definePlugin, live, type LiveList, type Plugin } from "../../core/kernel/plugin.ts";
import { freeMethods } from "../../core/kit/free_methods.ts";
import { defaultResultLimits, KeyedRequests } from "../shared/keyed.ts";
import { Recent } from "../shared/recent.ts";
import { Deadlines, TurnClock } from "../../core/kit/time.ts";
import { Tracing } from "../shared/tracing.ts";
import { type CallCounts, type KeyedPlace, ParkingLot } from "./attempts.ts";
import {
  type AppearanceOptions,
  appears,
  Caller,
  CallsByName,
  makeClient,
  type NamedOptions,
  noBalancer,
  type StreamOptions,
} from "./client.ts";
import { ServiceCheck } from "./check.ts";
import { describeService } from "../../core/kit/define_service.ts";
import { renamedServicesKeys, warnOfRenamedKeys } from "../../core/node/config/renamed_keys.ts";
import { Directory } from "./directory.ts";
import { DirectoryGossip } from "./directory_gossip.ts";
import { RelatedCalls } from "./failover.ts";
import { hedgeAllowance } from "./hedged_call.ts";
import { defaultHotSpotRate } from "./hot_spot.ts";
import { methodFamilies } from "./meter.ts";
import { MiddlewareChain } from "./middleware.ts";
import { RouteRules } from "./route_rules.ts";
import { Routing } from "./routing.ts";
import { routingRoutes } from "./rules/admin_routes.ts";
import { ClusterRules } from "./rules/cluster_rules.ts";
import { RuleCounts } from "./rules/counts.ts";
import { RuleRouter } from "./rules/method_routes.ts";
import { checkedRules, jsonRules, serviceProblem } from "./rules/schema.ts";
import { ServiceServer } from "./server.ts";
import { SessionRouter } from "./session_router.ts";

const weights = z.record(z.string(), z.number().min(0).max(1000)).default({});

const route = z.strictObject({
  balancer: z.string().min(1).optional(),
  weights,
  rules: jsonRules.optional().describe("Routing rules, tried in order."),
});

const config = z.strictObject({
  maxConcurrentCalls: z.int().min(1).max(1_000_000).default(10_000)
    .describe(
      "Maximum concurrent calls per caller; the total for all callers is twice this. Further " +
        "calls fail as overloaded.",
    ),
  balancer: z.string().min(1).default("adaptive")
    .describe(
      "The default load balancer, used when a client specifies none: the id of a balancer " +
        "under plugins.",
    ),
  weights: weights.describe(
    "Relative load balancing weights, by node id. Unlisted nodes have weight 1, and a node " +
      "with weight 0 is used only as a last resort. If no weights are set, `weighted` and " +
      "`adaptive` use each node's `capacity.cpus`.",
  ),
  routes: z.record(z.string(), route)
    .superRefine((routes, context) => {
      for (const [service, { rules }] of Object.entries(routes)) {
        const message = rules && serviceProblem(service);
        if (message) context.addIssue({ code: "custom", path: [service, "rules"], message });
      }
    })
    .default({})
    .describe("Routing rules, and balancer and weight overrides, by service name."),
  subset: z.int().min(12).max(10_000).default(48)
    .describe("Maximum number of servers per service that this node keeps links to (subsetting)."),
  hotSpotAbove: z.number().min(1).default(defaultHotSpotRate).describe(
    "Call rate from this node to one server above which that server counts as a hot spot, in " +
      "calls per second averaged over a minute.",
  ),
  breaker: z.strictObject({
    failureThreshold: z.int().min(1).default(defaultBreakerConfig.failureThreshold)
      .describe(
        "Number of consecutive failures of a method that open a server's circuit breaker for " +
          "that method.",
      ),
    successThreshold: z.int().min(1).default(defaultBreakerConfig.successThreshold)
      .describe("Number of consecutive successes that close the circuit breaker again."),
    timeout: duration(defaultBreakerConfig.timeoutMs, { minMs: 1 })
      .describe("How long the circuit breaker stays open before a trial call."),
    maxOpenShare: z.number().min(0).max(1).default(defaultBreakerConfig.maxOpenShare)
      .describe(
        "Maximum fraction of a service's servers whose circuit breakers may be open at once. 0 " +
          "means none.",
      ),
  }).prefault({ timeout: undefined }).describe("Circuit breaker settings for failing servers."),
  check: z.strictObject({
    interval: duration("1s", { minMs: 10 }).describe("Time between health checks of a service."),
    timeout: duration("500ms", { minMs: 1 }).describe("Timeout for one health check."),
    failureThreshold: z.int().min(1).default(defaultHealthLimits.failureThreshold)
      .describe(
        "Number of consecutive failed checks after which the service is unhealthy on this node.",
      ),
  }).prefault({ interval: undefined, timeout: undefined })
    .describe("Health checks of the services on this node (the `check` option of `serve`)."),
  rates: z.record(
    z.string(),
    z.strictObject({
      perSecond: z.number().min(0.001).max(1e6).describe("Sustained rate, in calls per second."),
      burst: z.number().min(1).max(1e6).optional()
        .describe("Maximum burst, in calls. Default: one second's worth."),
    }),
  ).default({}).describe(
    "Per-caller rate limits on this node, by service name. They override the limits set by " +
      "the application.",
  ),
  maxDepth: z.int().min(1).max(1000).default(32)
    .describe("Maximum depth of nested calls. This stops call cycles."),
  drainTimeout: duration("5s", { maxMs: 600_000 })
    .describe("How long to wait for in-flight calls when a service stops."),
  maxResults: z.int().min(1).max(1_000_000).default(defaultResultLimits.maxEntries)
    .describe(
      "Maximum idempotency keys remembered per caller, including those of in-flight calls. " +
        "The total for all callers is twice this.",
    ),
  maxResultBytes: z.int().min(0).max(1024 * 1024 * 1024).default(defaultResultLimits.maxBytes)
    .describe(
      "Maximum bytes of responses cached per caller for repeated calls. The total for all " +
        "callers is twice this.",
    ),
  resultTtl: duration("10m", { minMs: 1000 })
    .describe("How long a response stays cached for repeated calls after its last use."),
  ...renamedServicesKeys,
});

/** The configuration as the parts of the layer read it, times in milliseconds. */
export type LayerSettings = ReturnType<typeof settingsOf>;

function settingsOf(it: z.output<typeof config>) {
  const { timeout, ...breaker } = it.breaker;
  return {
    maxConcurrentCalls: it.maxConcurrentCalls,
    balancer: it.balancer,
    weights: it.weights,
    routes: it.routes,
    subset: it.subset,
    hotSpotAbove: it.hotSpotAbove,
    breaker: { ...breaker, timeoutMs: timeout },
    check: {
      intervalMs: it.check.interval,
      timeoutMs: it.check.timeout,
      failureThreshold: it.check.failureThreshold,
    },
    rates: new Map(Object.entries(it.rates)),
    maxDepth: it.maxDepth,
    drainTimeoutMs: it.drainTimeout,
    results: {
      maxEntries: it.maxResults,
      maxBytes: it.maxResultBytes,
      maxAgeMs: it.resultTtl,
    },
  };
}

/** The plugin. */
const plugin: Plugin<Services> = definePlugin({
  name: "services",
  summary: "Typed, load-balanced service calls and the service directory.",
  provides: services,
  needs: {
    peers,
    identity,
    policy,
    spores,
    latent: latentExchange,
    balancers: live(balancer),
    transports: live(transport),
    states: live(memberStates),
    tracers: live(tracer),
    memberships: live(membership),
    logs: live(replicationLog),
  },
  config: config.meta({
    "x-remote": [
      "maxConcurrentCalls",
      "balancer",
      "weights",
      "routes",
      "subset",
      "hotSpotAbove",
      "breaker",
      "check",
      "rates",
      "maxDepth",
      "drainTimeout",
      "maxResults",
      "maxResultBytes",
      "resultTtl",
      "directoryInterval",
      "recordTtl",
      "maxRecords",
      "maxDirectoryBytes",
    ],
  }),
  setup: (scope): Services => {
    const { peers, identity, policy, balancers, transports, states, memberships } = scope.needs;
    let settings = settingsOf(scope.config);
    const warned = scope.lasting("deprecated keys", () => new Set<string>());
    warnOfRenamedKeys(scope.config, warned, scope.host.log);
    const tracing = new Tracing();
    scope.own(tracing.follow(scope.needs.tracers));
    const node = scope.own(
      new ServiceNode({
        host: scope.host,
        peers,
        identity,
        policy,
        spores: scope.needs.spores,
        latent: scope.needs.latent,
        balancers,
        settings: () => settings,
        stateOf: (id) => memberState(states, id),
        memory: scope.lasting("memory", () => new ServiceMemory(() => scope.host.now())),
        tracing,
      }),
    );
    scope.onReconfigure((next) => {
      warnOfRenamedKeys(next, warned, scope.host.log);
      settings = settingsOf(next);
      node.reconfigured();
      return true;
    });
    const told = () => node.setAddresses(peers.addresses);
    scope.own(scope.host.on(addressesChanged, told));
    // The record outlives the node, and nodes that start later would take it for one that joins.
    scope.own({ [Symbol.dispose]: () => void (scope.closing.aborted && node.setAddresses([])) });
    scope.own(transports.each(() => {
      told();
      return { [Symbol.dispose]: told };
    }));
    scope.own(memberships.each((gossip) => node.heardOf(gossip.members())));
    scope.own(scope.needs.logs.each((log) => node.routeSessionsBy(log)));
    scope.contribute(adminRoutes, node.routingRoutes());
    scope.contribute(metricFamilies, node.ruleMetric());
    scope.contribute(gossipTags, node.tag);
    scope.contribute(healthSources, () => node.health());
    for (const category of ["communication", "failover", "load_balancer"] as const) {
      const gauges = [
        "calls_being_served",
        "calls_waiting",
        "directory_records",
        "idempotency_keys",
      ];
      scope.contribute(metricsSources, { category, gauges, read: () => node.metrics(category) });
    }
    for (const family of methodFamilies(identity.self.id, () => node.figures())) {
      scope.contribute(metricFamilies, family);
    }
    return node;
  },
});

export default plugin;

/** How long those who are linked may take to hear that services leave, in ms: they are a round trip away, or not well. */
const longestHearingMs = 1000;
/** A Raft member serves until its node stops: it may be the only voter. */
const servedWhileDrained = "mycnet.coordination";

/** What the layer needs. */
interface LayerParts {
  readonly host: Host;
  readonly peers: Peers;
  readonly identity: Identity;
  /** Who may serve what. */
  readonly policy: Policy;
  readonly spores: Spores;
  readonly latent: LatentExchange;
  readonly balancers: LiveList<Balancer>;
  /** Read when needed, so that they may be changed. */
  readonly settings: () => LayerSettings;
  /** What membership says of a node. Absent: nothing. */
  readonly stateOf?: (id: string) => NodeState | undefined;
  /** Of earlier layers of this node. Default: there were none. */
  readonly memory?: ServiceMemory;
  /** Default: no tracer. */
  readonly tracing?: Tracing;
}

/**
 * The service layer of a node: server, caller, directory and their links put together.
 *
 * It owns what must be stopped in an order. First the services leave the
 * directory, so that nobody chooses them any more; then all who are linked say
 * that they have heard, behind which no call of theirs can come; then what is
 * under way drains. So a service that leaves costs nobody a call, not even one
 * that may not be repeated. Last the directory goes quiet, and the deadlines.
 */
export class ServiceNode implements Services, AsyncDisposable {
  static {
    freeMethods(this);
  }

  readonly #parts: LayerParts;
  readonly #deadlines: Deadlines;
  readonly #chain = new MiddlewareChain();
  readonly #memory: ServiceMemory;
  readonly #server: ServiceServer;
  readonly #routing: Routing;
  readonly #rules: RouteRules;
  readonly #clusterRules: ClusterRules;
  readonly #directory: Directory;
  readonly #gossip: DirectoryGossip;
  readonly #caller: Caller;
  readonly #sessions: SessionRouter;
  readonly #byName: CallsByName;
  readonly #calls: CallCounts = { made: 0, failed: 0, retried: 0, hedged: 0 };
  readonly #parking = new ParkingLot();
  readonly #descriptions = new Map<string, ServiceDescription>();
  /** Of services that say how they do. */
  readonly #checks = new Map<string, ServiceCheck>();
  readonly #hints = new Map<string, { readonly addresses: string; readonly hint: Disposable }>();
  readonly #stop = new DisposableStack();
  /** How long calls of single services may take when they leave, in ms, where that was said. */
  readonly #drainMs = new Map<string, number | undefined>();
  /** Services on their way out. */
  readonly #leaving = new Set<Promise<void>>();
  #stopping: Promise<void> | undefined;

  constructor(parts: LayerParts) {
    this.#parts = parts;
    const { host, peers, policy, balancers, settings, tracing = new Tracing() } = parts;
    const { spores, latent, identity: { self } } = parts;
    const deadlines = this.#deadlines = new Deadlines(host);
    const chain = this.#chain;
    const clock = new TurnClock(host, () => this.#server.turnOver());
    const memory = this.#memory = parts.memory ?? new ServiceMemory(() => host.now());
    const { keys, places, allowance } = memory;
    const rules = this.#rules = new RouteRules(settings, memory.routes, memory.clusterRules);
    places.limits = () => settings().results;
    const limits = settings;
    const base = { host, clock, deadlines, chain, limits, keys, tracing };
    this.#server = new ServiceServer({ ...base, policy, self: self.id });
    const directory = this.#directory = new Directory({
      host,
      spores,
      self: self.id,
      addresses: peers.addresses,
      policy,
      changed: (record, gone) => this.#recordChanged(record, gone),
    });
    const routing = this.#routing = new Routing({
      host,
      peers,
      view: directory,
      self,
      rules,
      left: (id) => this.#stateOf(id) === "left",
    });
    this.#sessions = new SessionRouter({ host, peers, policy, directory, self: self.id });
    const caller = this.#caller = new Caller({
      host,
      clock,
      deadlines,
      routing,
      router: new RuleRouter({ host, routing, rules, counts: memory.ruleCounts }),
      counts: this.#calls,
      sessions: this.#sessions,
      parking: this.#parking,
      places,
      allowance,
      related: new RelatedCalls(),
      hedges: hedgeAllowance(),
      tracing,
      chain,
      self,
      balancers,
      rules,
    });
    this.#byName = new CallsByName({ caller, directory, routing, deadlines });
    this.#stop.use(host.on(sporeChanged, ({ held, gone }) => directory.sporeChanged(held, gone)));
    this.#stop.use(host.on(policyChanged, () => directory.judgeAnew()));
    this.#stop.use(host.on(linkUp, ({ peer }) => {
      directory.linked(peer.id, peer.generation);
      routing.linksChanged();
      routing.directoryChanged(); // It may be to one that membership had given up.
    }));
    this.#stop.use(host.on(linkDown, () => routing.linksChanged()));
    this.#stop.use(host.on(peerDown, ({ peer, left }) => {
      if (left) directory.left(peer.id, peer.generation);
    }));
    this.#stop.use(host.on(memberEvent, ({ type, member }) => {
      if (type === "reaped") this.#gossip.forget(member.id);
      else this.#gossip.heard(member);
      routing.linksChanged();
      routing.directoryChanged(); // Whoever waits for a server looks again.
    }));
    this.#stop.use(peers.handle(messageTypes["service.call"], this.#server));
    const { cluster } = self;
    this.#gossip = new DirectoryGossip({ host, peers, directory, latent, cluster });
    for (const held of spores.table.tier("latent").values()) directory.sporeChanged(held, false);
    const changed = (service: string) => this.#clusterRulesChanged(service);
    this.#clusterRules = this.#stop.use(new ClusterRules({ host, spores, self, rules, changed }));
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
    this.#descriptions.set(name, describeService(definition));
    this.#drainMs.set(name, options.drainTimeoutMs);
    const { check } = options;
    try {
      // A service with a check is published once that has passed, and must fit the record then.
      if (check !== undefined || this.#checks.values().some((it) => !it.ready)) {
        const services = [...this.#descriptions.values()];
        this.#directory.assertFits({ services }, this.#ruleFields(services));
      }
      if (check === undefined) this.#publish();
    } catch (error) {
      this.#descriptions.delete(name);
      void this.#server.drain(name, 0);
      throw error;
    }
    if (check !== undefined) this.#checks.set(name, this.#checked(name, check));
    const denied = this.#denied(name);
    if (denied !== undefined) {
      this.#parts.host.log.warn(
        "Serving a service that the policy prevents other nodes from calling.",
        {
          service: name,
          reason: denied,
        },
      );
    }
    let left: Promise<void> | undefined;
    const leave = async () => {
      if (this.#descriptions.has(name)) await this.#leave([name]);
      else await Promise.all(this.#leaving);
    };
    return { notReady: () => this.#notReady(name), [Symbol.asyncDispose]: () => left ??= leave() };
  }

  client<M extends Methods, E extends ErrorSchemas>(
    definition: ServiceDefinition<M, E>,
    options?: ClientOptions,
  ): Client<ServiceDefinition<M, E>> {
    return makeClient(this.#caller, definition, options);
  }

  use(middleware: Middleware): Disposable {
    return this.#chain.use(middleware);
  }

  route(service: string, options?: RouteOptions): string | undefined {
    return this.#caller.route(service, options);
  }

  explain(service: string, options?: RouteOptions): RouteExplanation {
    return this.#caller.explain(service, options);
  }

  setRoute(service: string | undefined, rule: RouteRule): void {
    const { balancer } = rule;
    const { balancers } = this.#parts;
    if (balancer !== undefined && !runs(balancer, balancers)) {
      throw new MycnetError("not_found", `balancer is ${noBalancer(balancer, balancers)}`);
    }
    const rules = rule.rules === undefined ? undefined : checkedRules(service, rule.rules);
    this.#rules.set(service, { ...rule, rules });
    this.#routing.directoryChanged();
  }

  /** Returns the admin routes of routing rules. */
  routingRoutes(): AdminRoutes {
    return routingRoutes(this.#rules, this.#clusterRules, this.#directory, this.#parts.host.log);
  }

  /** Returns the metric of calls by routing rule and destination. */
  ruleMetric(): MetricFamily {
    return this.#memory.ruleCounts.family(this.#parts.identity.self.id);
  }

  /** The configuration has changed: calls that wait for a server may have another route now. */
  reconfigured(): void {
    this.#routing.directoryChanged();
  }

  list(): ReturnType<Services["list"]> {
    return this.#directory.services((id) => this.#gone(id));
  }

  figures(): ReturnType<Services["figures"]> {
    return this.#server.figures();
  }

  records(): readonly ServiceRecord[] {
    return this.#directory.records();
  }

  chains(): ReadonlyMap<string, readonly Uint8Array[]> {
    return this.#directory.chains();
  }

  appears(service: string, options: AppearanceOptions): Promise<boolean> {
    const serves = () => this.list().some((it) => it.service.name === service);
    const parts = { routing: this.#routing, deadlines: this.#deadlines };
    return appears(service, serves, parts, options);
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

  /** What gossip tells of this node's services. */
  get tag(): GossipTag {
    return this.#gossip;
  }

  /** Members that were there before this layer. */
  heardOf(members: readonly Member[]): void {
    for (const member of members) this.#gossip.heard(member);
  }

  /** Where this node can be reached, for its record. */
  setAddresses(addresses: readonly string[]): void {
    const own = this.#directory.own.addresses;
    if (addresses.join(" ") !== own.join(" ")) this.#directory.publish({ addresses });
  }

  /** Degraded while most of the places for calls are taken, others will not call what is served here, or the default balancer does not run. */
  health(): HealthReport {
    const denied = this.#descriptions.keys().map((name) => this.#denied(name))
      .find((it) => it !== undefined);
    if (denied !== undefined) return { status: "degraded", reason: denied };
    for (const name of this.#checks.keys()) {
      const why = this.#notReady(name);
      if (why !== undefined) {
        return { status: "degraded", reason: `"${name}" is not ready: ${why}` };
      }
    }
    const sick = Object.entries(this.#troubles ?? {})[0];
    if (sick !== undefined) {
      return { status: "degraded", reason: `"${sick[0]}" is not healthy: ${sick[1].reason}` };
    }
    const { maxConcurrentCalls } = this.#parts.settings();
    const { balancers } = this.#parts;
    const missing = this.#rules.named().find(({ balancer }) => !runs(balancer, balancers));
    if (missing !== undefined) {
      const reason =
        `${missing.where} is ${noBalancer(missing.balancer, balancers)}; its calls use ` +
        "adaptive balancing";
      return { status: "degraded", reason };
    }
    const { active } = this.#server;
    if (active < maxConcurrentCalls * 0.9) return { status: "healthy" };
    const reason = `${active} calls are in flight; the limit per caller is ${maxConcurrentCalls}`;
    return { status: "degraded", reason };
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

  async drain(limitMs?: number, busy?: Promise<unknown>): Promise<void> {
    this.#memory.drains = true;
    const names = [...this.#descriptions.keys()].filter((it) => it !== servedWhileDrained);
    if (names.length > 0) this.#leave(names, limitMs, busy);
    await Promise.all(this.#leaving);
  }

  get drainTimeoutMs(): number {
    return this.#parts.settings().drainTimeoutMs;
  }

  /** Leaves with all services, then stops. Calls still being made fail with `closed`. */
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
  #leave(names: readonly string[], limitMs?: number, busy?: Promise<unknown>): Promise<void> {
    const left = this.#withdraw(names, limitMs, busy).finally(() => this.#leaving.delete(left));
    this.#leaving.add(left);
    return left;
  }

  async #withdraw(
    names: readonly string[],
    limitMs: number | undefined,
    busy: Promise<unknown> | undefined,
  ): Promise<void> {
    const { host, settings } = this.#parts;
    const beganMs = host.now();
    const limits = names.map((name) =>
      limitMs ?? this.#drainMs.get(name) ?? settings().drainTimeoutMs
    );
    for (const name of names) {
      this.#checks.get(name)?.[Symbol.dispose]();
      this.#checks.delete(name);
      this.#descriptions.delete(name);
      this.#drainMs.delete(name);
    }
    this.#publish();
    const longestMs = Math.max(...limits);
    const heard = this.#parts.latent.heard(Math.min(longestMs, longestHearingMs));
    await atMost<unknown>(host, longestMs, Promise.all([heard, busy]), () => {});
    const tookMs = host.now() - beganMs;
    await Promise.all(names.map(async (name, at) => {
      await this.#server.drain(name, Math.max(0, limits[at] - tookMs));
      this.#directory.gone(name);
    }));
  }

  #notReady(name: string): string | undefined {
    const check = this.#checks.get(name);
    if (check === undefined || check.ready) return undefined;
    return check.trouble?.reason ?? "its health check has not passed yet";
  }

  /** Why others do not call a service of this node, if they have the policy that this node has. */
  #denied(name: string): string | undefined {
    const { policy, identity: { self } } = this.#parts;
    const reason = policy.refusal(self, "serve", name);
    return reason &&
      `other nodes will not call "${name}" on this node: ${reason} (plugins.policy.allow)`;
  }

  /** What membership says of a node that no link proves to be there. */
  #stateOf(id: string): NodeState | undefined {
    return this.#parts.peers.link(id)?.usable === true ? "alive" : this.#parts.stateOf?.(id);
  }

  /** True for a node that is not shown: to be called dead is not to be dead, so it may still be dialled. */
  #gone(id: string): boolean {
    const state = this.#stateOf(id);
    return state === "dead" || state === "left";
  }

  #publish(): void {
    const services = [...this.#descriptions.values()]
      .filter(({ name }) => this.#checks.get(name)?.ready !== false)
      .filter(({ name }) => !this.#memory.drains || name === servedWhileDrained);
    this.#directory.publish({ services, troubles: this.#troubles }, this.#ruleFields(services));
  }

  /** What this node's record says for the routing rules of its callers. */
  #ruleFields(services: readonly ServiceDescription[]): Parameters<Directory["assertFits"]>[1] {
    const { metadata = {} } = this.#parts.identity.self;
    const ruled = services.map(({ name }) => name).filter((it) =>
      this.#rules.cluster.get(it)?.length
    );
    return {
      metadata: Object.keys(metadata).length > 0 ? metadata : undefined,
      ruled: ruled.length > 0 ? ruled : undefined,
    };
  }

  #clusterRulesChanged(service: string): void {
    this.#routing.directoryChanged();
    if (!this.#descriptions.has(service)) return;
    // After the table of spores has finished its change.
    Promise.resolve().then(() => this.#stopping ?? this.#publish()).catch((error) =>
      this.#parts.host.log.warn("Failed to update this node's directory record.", {
        error: textOf(error),
      })
    );
  }

  /** What services say of themselves that are not well here. */
  get #troubles(): Readonly<Record<string, HealthReport>> | undefined {
    const found = [...this.#checks].flatMap(([name, { ready, trouble }]) =>
      !ready || trouble === undefined ? [] : [[name, trouble] as const]
    );
    return found.length === 0 ? undefined : Object.fromEntries(found);
  }

  #checked(name: string, check: NonNullable<ServeOptions["check"]>): ServiceCheck {
    const { host, settings } = this.#parts;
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
        this.#publish();
      },
    });
    return it;
  }

  #recordChanged(record: ServiceRecord, gone: boolean): void {
    if (record.node !== this.#parts.identity.self.id) this.#hint(record, gone);
    this.#gossip.recordChanged(record.node);
    this.#routing.directoryChanged();
  }

  /** Tells the peers where a node says it can be reached; who answers there has to prove who it is. */
  #hint({ node, addresses }: ServiceRecord, gone: boolean): void {
    const known = this.#hints.get(node);
    const wanted = gone ? "" : addresses.join(" ");
    if ((known?.addresses ?? "") === wanted) return;
    known?.hint[Symbol.dispose]();
    this.#hints.delete(node);
    if (wanted === "") return;
    const { host, peers } = this.#parts;
    try {
      const hint = peers.learn({ id: node, addresses, source: "directory", keep: false });
      this.#hints.set(node, { addresses: wanted, hint });
    } catch (error) {
      // The peers hold as many as they may. What the node serves is known all the same.
      host.log.debug("Failed to add a node from the service directory as a peer.", {
        node,
        error: textOf(error),
      });
    }
  }
}

/** Whether a balancer can be had; the rules of `adaptive` need no plugin. */
function runs(name: string, balancers: LiveList<Balancer>): boolean {
  return name === "adaptive" || balancers.entries().some((it) => it.plugin === name);
}

/** What the calls of a node remember over a reload, which makes the layer itself anew. */
class ServiceMemory {
  /** What became of calls with an idempotency key that were served here. */
  readonly keys: KeyedRequests;
  /** Where calls with one went. */
  readonly places: Recent<KeyedPlace> = new Recent<KeyedPlace>(
    () => ({ node: undefined }),
    () => defaultResultLimits, // Remembered are as many, for as long, as a serving node keeps its answers.
  );
  readonly allowance: RetryAllowance = new RetryAllowance();
  /** How calls are shared out, where the program or an operator said so. */
  readonly routes = new Map<string, RouteRule>();
  /** The last valid routing rules of the cluster, by service. */
  readonly clusterRules = new Map<string, readonly RoutingRule[]>();
  readonly ruleCounts: RuleCounts = new RuleCounts();
  /** This node serves others no more. */
  drains = false;

  /** @param now monotonic milliseconds. */
  constructor(now: () => number) {
    this.keys = new KeyedRequests({ now });
  }
}
