/** The `services` plugin: typed calls between nodes, and the service directory. */
import {
  addressesChanged,
  adminRoutes,
  balancer,
  definePlugin,
  gossipTags,
  healthSources,
  holders,
  identity,
  latentExchange,
  live,
  maybe,
  membership,
  memberState,
  memberStates,
  metricFamilies,
  metricsSources,
  peers,
  type Plugin,
  policy,
  reloadGuards,
  replicationLog,
  type Services,
  services,
  settings as nodeSettings,
  settingsChanged,
  sporeExchange,
  spores,
  tracer,
  transport,
} from "../../../core/mod.ts";
import { keyClaims } from "../../shared/calls/key_claims.ts";
import { ownTopicsChanged } from "../../shared/calls/topic_record.ts";
import { Tracing } from "../../shared/calls/tracing.ts";
import { memoryShortages, nativeMemory } from "../../shared/node/memory_shortage.ts";
import { RefusedWork } from "../../shared/node/refused_work.ts";
import { MemoryGuard } from "./server/memory_guard.ts";
import { methodFamilies } from "./server/meter.ts";
import { config, settingsOf } from "./config.ts";
import { DirectoryExchange } from "./directory/directory_exchange.ts";
import { ServiceMemory, ServiceNode } from "./service_node.ts";
import { guardNeeds, guardServices } from "./served_services.ts";

const gauges = ["calls_being_served", "calls_waiting", "directory_records", "idempotency_keys"];

/** The plugin that provides `Services`. */
const plugin: Plugin<Services> = definePlugin({
  name: "services",
  summary: "Typed, load-balanced service calls and the service directory.",
  provides: services,
  needs: {
    ...guardNeeds,
    peers,
    identity,
    policy,
    spores,
    latent: maybe(latentExchange),
    exchanges: live(sporeExchange),
    balancers: live(balancer),
    transports: live(transport),
    states: live(memberStates),
    tracers: live(tracer),
    memberships: live(membership),
    logs: live(replicationLog),
    keyClaims: live(keyClaims),
    nodeSettings: maybe(nodeSettings),
    nativeMemory: live(nativeMemory),
  },
  config: config.meta({
    "x-remote": [
      "maxConcurrentCalls",
      "maxEndlessStreams",
      "balancer",
      "weights",
      "routes",
      "subset",
      "hotSpotAbove",
      "slowStart",
      "breaker",
      "check",
      "rates",
      "maxDepth",
      "drainTimeout",
      "maxResults",
      "maxResultBytes",
      "resultTtl",
    ],
  }),
  setup: (scope): Services => {
    const { peers, identity, policy, balancers, transports, states, memberships } = scope.needs;
    let settings = settingsOf(scope.config);
    const tracing = new Tracing();
    scope.own(tracing.follow(scope.needs.tracers));
    const limitBytes = () => scope.needs.nodeSettings?.memoryLimitBytes;
    const memoryGuard = scope.own(
      new MemoryGuard(scope.host, limitBytes(), scope.needs.nativeMemory),
    );
    scope.own(scope.host.on(settingsChanged, () => memoryGuard.setLimit(limitBytes())));
    scope.contribute(memoryShortages, () => memoryGuard.isShort(scope.host.now()));
    const node = scope.own(
      new ServiceNode({
        host: scope.host,
        peers,
        identity,
        policy,
        spores: scope.needs.spores,
        exchange: new DirectoryExchange(scope.host, scope.needs.latent, scope.needs.exchanges),
        balancers,
        settings: () => settings,
        stateOf: (id) => memberState(states, id),
        memory: scope.lasting("memory", () => new ServiceMemory(() => scope.host.now())),
        keyClaims: scope.needs.keyClaims,
        memoryGuard,
        tracing,
      }),
    );
    scope.onReconfigure((next) => {
      settings = settingsOf(next);
      node.reconfigured();
      return true;
    });
    scope.contribute(holders, {
      holdings: () => [],
      isBusy: () => node.hasFinishingWork,
      quiesce: (signal, wait) => node.quiesce(signal, wait),
    });
    scope.own(scope.host.on(ownTopicsChanged, (topics) => node.setTopics(topics)));
    const told = () => node.setAddresses(peers.addresses);
    scope.own(scope.host.on(addressesChanged, told));
    // Clear the addresses: the record outlives the node, and later nodes would take it for a
    // joining one.
    scope.own({ [Symbol.dispose]: () => void (scope.closing.aborted && node.setAddresses([])) });
    scope.own(transports.each(() => {
      told();
      return { [Symbol.dispose]: told };
    }));
    scope.own(memberships.each((gossip) => node.heardOf(gossip.members())));
    scope.own(scope.needs.logs.each((log) => node.routeSessionsBy(log)));
    scope.contribute(adminRoutes, node.routingRoutes());
    for (const family of node.callerMetrics()) scope.contribute(metricFamilies, family);
    scope.contribute(gossipTags, node.tag);
    scope.contribute(reloadGuards, {
      holds: () => node.hasOpenCalls ? "open calls or streams" : undefined,
      uses: [replicationLog],
    });
    scope.contribute(healthSources, () => node.health());
    const refusedWork = scope.own(new RefusedWork(scope.host));
    scope.contribute(healthSources, () => refusedWork.health());
    scope.contribute(healthSources, () => node.methodHealth());
    for (const family of memoryGuard.metrics()) scope.contribute(metricFamilies, family);
    for (const category of ["communication", "failover", "load_balancer"] as const) {
      scope.contribute(metricsSources, { category, gauges, read: () => node.metrics(category) });
    }
    for (const family of methodFamilies(identity.self.id, () => node.statistics())) {
      scope.contribute(metricFamilies, family);
    }
    return guardServices(scope, node);
  },
});

export default plugin;
