/**
 * The `peers` plugin: connects the transports and discovery sources to `NodePeers`, and reports its
 * health and metrics.
 */
import { defaultCapabilities, type LinkCapabilities } from "@mycnet/protocols/negotiation";
import {
  addressesChanged,
  announcedGossip,
  authenticator,
  coordination,
  type Databases,
  databases,
  definePlugin,
  discovery,
  errorFields,
  healthSources,
  identity,
  live,
  liveConfig,
  maybe,
  memberEvent,
  memberState,
  memberStates,
  metricFamilies,
  metricsSources,
  type Needs,
  networkFault,
  nodeControl,
  nodesRemoved,
  peerDown,
  type Peers,
  peers,
  type Plugin,
  policy,
  reloadGuards,
  type Scope,
  settings,
  settingsChanged,
  store,
  textOf,
  type Transport,
  transport,
} from "../../../core/mod.ts";
import { insecureTransports, insecurity } from "../../shared/network/insecure_transports.ts";
import type { DialOutStates } from "../../shared/network/reachability.ts";
import { dataHosting } from "../../shared/network/data_hosting.ts";
import { ownNames } from "../../shared/node/removed_nodes.ts";
import { isTemporary } from "../../shared/node/temporary_clients.ts";
import { availableCompressions } from "./links/compression.ts";
import { peersConfig } from "./config.ts";
import { lastNames } from "../../shared/certificates/last_names.ts";
import { renewalChecks } from "../../shared/certificates/renewed.ts";
import { activeAuthenticators } from "./connections.ts";
import { Announcer, follow } from "./discovery.ts";
import { healthGauges, networkFamilies, releaseFamily, slowdownFamily } from "./metrics.ts";
import { KnownNodes } from "./known_nodes.ts";
import { LastAddresses } from "./last_addresses.ts";
import { NodePeers } from "./peers.ts";
import { warnOfUnknownTransports } from "./transport_choice.ts";
import { firstLink, Uplinks } from "./uplinks.ts";
import type { LocalAddress } from "./address_advertiser.ts";

/** The plugin that manages links to other nodes over all running transports. */
const plugin: Plugin<Peers> = definePlugin({
  name: "peers",
  summary: "Manages links (connections) to other nodes over all configured transports.",
  provides: peers,
  needs: {
    settings,
    identity,
    policy,
    databases: maybe(databases),
    control: maybe(nodeControl),
    groups: live(coordination),
    transports: live(transport),
    sources: live(discovery),
    states: live(memberStates),
    gossips: live(announcedGossip),
    authenticators: live(authenticator),
    renewalChecks: live(renewalChecks),
    lastNames: live(lastNames),
    faults: live(networkFault),
    insecure: live(insecureTransports),
    hosting: live(dataHosting),
    stores: live(store),
  },
  config: peersConfig.meta({
    "x-remote": [
      "idleTimeout",
      "drainTimeout",
      "backoff",
      "dialAttempts",
      "linksPerPeer",
      "pool",
      "paths.enabled",
      "paths.strategy",
      "paths.checkInterval",
      "paths.failureThreshold",
      "paths.recoveryTime",
      "paths.idleTimeout",
      "paths.bufferBytes",
      "paths.latencyInterval",
      "paths.bandwidthInterval",
      "paths.lossInterval",
      "paths.optimizeInterval",
      "paths.minImprovement",
      "compression",
      "link",
      "uplinks",
      "maxPeers",
      "maxHandshakes",
      "maxHints",
      "maxKept",
      "healthCheck",
    ],
  }),
  permissions: () => ({ sys: ["networkInterfaces"] }),
  setup(scope): Peers | Promise<Peers> {
    const { host } = scope;
    const config = liveConfig(scope);
    const { settings, identity, databases, transports, sources, states, gossips } = scope.needs;
    const { self } = identity;
    const left = new Map<string, number>();
    scope.own(scope.needs.authenticators.each(({ id }) => ({
      [Symbol.dispose]: () => void left.set(id, host.now()),
    })));
    const checkTransports = () =>
      warnOfUnknownTransports({ host, profiles: settings.profiles, transports: () => transports });
    checkTransports();
    scope.own(host.on(settingsChanged, checkTransports));
    const node = new NodePeers({
      host,
      self,
      config,
      get capabilities(): LinkCapabilities {
        return linkCapabilities(config.compression.enabled, databases, transports);
      },
      get profiles() {
        return settings.profiles;
      },
      policy: scope.needs.policy,
      identity,
      removals: identity.removals,
      lastNames: scope.needs.lastNames,
      get maxConnections() {
        return settings.maxConnections;
      },
      get connectionTimeoutMs() {
        return settings.connectionTimeoutMs;
      },
      transports: () => transports,
      stateOf: (id) => memberState(states, id),
      dialsOut: (id) => [...states].some((it: DialOutStates) => it.dialsOut?.(id)),
      isDraining: () => scope.needs.control?.draining === true,
      hostsData: () => [...scope.needs.hosting].some((hosts) => hosts()),
      hasCoordination: () => scope.needs.groups.size > 0,
      phi: (id) => [...states][0]?.phi(id),
      doubt: (id) => {
        for (const membership of states) membership.doubt(id);
      },
      gossip: () => [...gossips][0]?.address,
      authenticators: () => activeAuthenticators(scope.needs.authenticators, left, host.now()),
      renewalChecks: scope.needs.renewalChecks,
      insecurity: (connection) =>
        config.insecure || identity.credentials === undefined
          ? undefined
          : insecurity(connection, scope.needs.insecure),
      faults: () => scope.needs.faults,
      interfaces,
      surpass: (generation) => void identity.surpass(generation),
    });
    scope.own({
      [Symbol.asyncDispose]: () =>
        scope.closing.aborted
          ? node.close(
            scope.needs.control?.leaving ? "leaving" : "shutting_down",
            "the node is stopping",
          )
          : node.close("restarting", "the node is reloading its configuration"),
    });
    forgetDeparted(scope, node);
    scope.contribute(lastNames, (id) => node.linkedName(id));
    const isOut = () => {
      const { removals } = identity;
      return removals.revision > 0 && removals.isRemoved(ownNames(identity)[0]!);
    };
    const announcer = new Announcer(host, () => ({
      id: self.id,
      // A removed node advertises no address, because all links to it are refused.
      addresses: isOut() ? [] : node.addresses,
      metadata: { type: self.type },
    }));
    scope.own(host.on(settingsChanged, () => host.emit(addressesChanged, undefined)));
    scope.own(host.on(addressesChanged, () => announcer.changed()));
    scope.own(host.on(nodesRemoved, () => announcer.changed()));
    scope.own(transports.each((transport) => {
      const accepting = acceptFrom(scope, transport, node);
      announcer.changed();
      return {
        async [Symbol.asyncDispose]() {
          accepting[Symbol.dispose]();
          announcer.changed();
          const isReloaded = !scope.signal.aborted && !scope.closing.aborted;
          if (isReloaded) await node.drainTransport(transport.id);
        },
      };
    }));
    scope.contribute(reloadGuards, { uses: [transport] });
    scope.contribute(healthSources, () => node.health());
    contributeMetrics(scope, node);
    scope.contribute(metricFamilies, releaseFamily(self.id, () => node.list()));
    scope.contribute(metricFamilies, slowdownFamily(host));
    // Only at boot: a reload must not fail because the cluster is briefly unreachable.
    const boot = scope.lasting("boot", () => ({ isOver: false }));
    const isBooting = !boot.isOver;
    boot.isOver = true;
    const joinCluster = (): Peers | Promise<Peers> => {
      scope.own(sources.each((source) => {
        const announced = announcer.add(source);
        const following = follow({
          host,
          source,
          self: self.id,
          learn: (hint) => node.learn(hint),
        });
        return {
          async [Symbol.asyncDispose]() {
            following[Symbol.dispose]();
            await announced[Symbol.asyncDispose]();
          },
        };
      }));
      if (self.type === "hyphae") {
        scope.own(new Uplinks(host, node, () => config.uplinks.count));
        const setup = { host, peers: node, datacenter: settings.datacenter };
        scope.own(scope.needs.stores.each((store) => new KnownNodes({ ...setup, store })));
      }
      if (!config.uplinks.required || !isBooting) return node;
      return firstLink(host, node, settings.connectionTimeoutMs, () => node.health().reason)
        .then(() => node);
    };
    if (identity.dir === undefined) return joinCluster();
    const last = new LastAddresses({
      host,
      self: self.id,
      dir: identity.dir,
      peers: node,
      interfaces,
    });
    return recordAddresses(scope, last, isBooting).then(joinCluster);
  },
});

export default plugin;

/** Records where this node listens. At boot it first makes sure that it is no copy of a running node. */
async function recordAddresses(
  { host, own }: Pick<Scope<unknown, Needs>, "host" | "own">,
  last: LastAddresses,
  isBooting: boolean,
): Promise<void> {
  if (isBooting) await last.checkNoOriginal();
  own(last);
  own(host.on(addressesChanged, () => void last.save()));
  await last.save();
}

function interfaces(): readonly LocalAddress[] {
  try {
    return Deno.networkInterfaces();
  } catch {
    return []; // No permission. The local addresses of links are used instead.
  }
}

/** Passes a transport's connections to the node. If the transport throws, health says so. */
function acceptFrom(
  { host, contribute }: Pick<Scope<unknown, Needs>, "host" | "contribute">,
  transport: Transport,
  node: NodePeers,
): Disposable {
  try {
    return transport.accept((connection) => node.accept(connection));
  } catch (error) {
    const fields = { transport: transport.id, ...errorFields(error) };
    host.log.error("A transport failed to accept connections.", fields);
    const reason = `the transport "${transport.id}" accepts no connections: ${textOf(error)}`;
    const report = contribute(healthSources, () => ({ status: "degraded", reason }));
    return { [Symbol.dispose]: () => void report[Symbol.asyncDispose]() };
  }
}

/** Forgets the peers that will not return. */
function forgetDeparted(
  { host, own }: Pick<Scope<unknown, Needs>, "host" | "own">,
  node: NodePeers,
): void {
  own(host.on(memberEvent, ({ type, member }) => {
    if (type === "reaped" && member.state === "left") node.forget(member.id);
  }));
  own(host.on(peerDown, ({ peer }) => {
    if (isTemporary(peer)) node.forget(peer.id);
  }));
}

/** Returns what this node's links can do now. */
function linkCapabilities(
  compresses: boolean,
  databases: Databases | undefined,
  transports: Iterable<Transport>,
): LinkCapabilities {
  return {
    ...defaultCapabilities,
    compressions: compresses ? availableCompressions : ["none"],
    reliabilities: databases !== undefined && databases.unavailable === undefined
      ? [...defaultCapabilities.reliabilities, "guaranteed"]
      : defaultCapabilities.reliabilities,
    transports: [...new Set([...transports].map(({ scheme }) => scheme))],
  };
}

function contributeMetrics(
  scope: Pick<Scope<unknown, never>, "contribute">,
  node: NodePeers,
): void {
  scope.contribute(metricsSources, {
    category: "communication",
    gauges: ["active_connections"],
    read: () => node.metrics(),
  });
  scope.contribute(metricsSources, { category: "communication", read: () => node.compression });
  scope.contribute(metricsSources, {
    category: "health",
    gauges: healthGauges,
    read: () => node.healthMetrics(),
  });
  for (const family of networkFamilies(node.measures)) scope.contribute(metricFamilies, family);
}
