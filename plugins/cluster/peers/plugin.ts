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
  type DiscoveredNode,
  type Discovery,
  discovery,
  healthSources,
  type Host,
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
  type PeerHint,
  type Peers,
  peers,
  type Plugin,
  policy,
  reloadGuards,
  type Scope,
  settings,
  settingsChanged,
  textOf,
  type Transport,
  transport,
} from "../../../core/mod.ts";
import { insecureTransports, insecurity } from "../../shared/network/insecure_transports.ts";
import type { DialOutStates } from "../../shared/network/reachability.ts";
import { ownNames } from "../../shared/node/removed_nodes.ts";
import { isTemporary } from "../../shared/node/temporary_clients.ts";
import { availableCompressions } from "./links/compression.ts";
import { peersConfig } from "./config.ts";
import { lastNames } from "../../shared/certificates/last_names.ts";
import { renewalChecks } from "../../shared/certificates/renewed.ts";
import { activeAuthenticators } from "./connections.ts";
import { healthGauges, networkFamilies, releaseFamily, slowdownFamily } from "./metrics.ts";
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
      const accepting = transport.accept((connection) => node.accept(connection));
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
    scope.own(sources.each((source) => {
      const announced = announcer.add(source);
      const following = follow({
        host,
        source,
        self: self.id,
        retryMs: () => config.backoff.cap,
        learn: (hint) => node.learn(hint),
      });
      return {
        async [Symbol.asyncDispose]() {
          await Promise.all([following[Symbol.asyncDispose](), announced[Symbol.asyncDispose]()]);
        },
      };
    }));
    scope.contribute(reloadGuards, { uses: [transport] });
    scope.contribute(healthSources, () => node.health());
    contributeMetrics(scope, node);
    scope.contribute(metricFamilies, releaseFamily(self.id, () => node.list()));
    scope.contribute(metricFamilies, slowdownFamily(host));
    if (self.type === "hyphae") scope.own(new Uplinks(host, node, () => config.uplinks.count));
    // Only at boot: a reload must not fail because the cluster is briefly unreachable.
    const boot = scope.lasting("boot", () => ({ isOver: false }));
    const waits = config.uplinks.required && !boot.isOver;
    boot.isOver = true;
    if (!waits) return node;
    return firstLink(host, node, settings.connectionTimeoutMs, () => node.health().reason)
      .then(() => node);
  },
});

export default plugin;

function interfaces(): readonly LocalAddress[] {
  try {
    return Deno.networkInterfaces();
  } catch {
    return []; // No permission. The local addresses of links are used instead.
  }
}

// Connects discovery sources to the address book: their nodes become hints, and this node is
// registered with them.

interface FollowSetup {
  readonly host: Host;
  readonly source: Discovery;
  /** The id of this node, which is left out. */
  readonly self: string;
  /** The delay before a failed watch is restarted. */
  readonly retryMs: () => number;
  learn(hint: PeerHint): Disposable;
}

/**
 * Turns a source's nodes into hints until disposed, then withdraws them. A failed watch is
 * restarted, and its hints stay in the meantime.
 */
export function follow(setup: FollowSetup): AsyncDisposable {
  const abort = new AbortController();
  const held = new Map<string, Disposable>();
  const done = run(setup, held, abort.signal);
  return {
    async [Symbol.asyncDispose]() {
      abort.abort();
      await done;
      for (const hint of held.values()) hint[Symbol.dispose]();
      held.clear();
    },
  };
}

async function run(
  { host, source, self, retryMs, learn }: FollowSetup,
  held: Map<string, Disposable>,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) {
    try {
      for await (const nodes of source.watch(signal)) {
        if (signal.aborted) return;
        update(nodes.filter(({ id }) => id !== self), held, (hint, key) => {
          try {
            return learn({ ...hint, source: source.id, keep: true });
          } catch (error) {
            host.log.warn("Skipped a discovered node.", {
              source: source.id,
              node: key,
              reason: textOf(error),
            });
            return undefined;
          }
        });
      }
    } catch (error) {
      if (signal.aborted) return;
      host.log.warn("Watch on a discovery source failed; retrying.", {
        source: source.id,
        reason: textOf(error),
        retryMs: retryMs(),
      });
    }
    try {
      await host.sleep(retryMs(), signal);
    } catch {
      return;
    }
  }
}

/** Makes `held` match the list: adds hints for new nodes, and withdraws those for missing ones. */
function update(
  nodes: readonly DiscoveredNode[],
  held: Map<string, Disposable>,
  learn: (hint: Pick<PeerHint, "id" | "addresses">, key: string) => Disposable | undefined,
): void {
  const wanted = new Set<string>();
  for (const { id, addresses } of nodes) {
    if (addresses.length === 0) continue;
    const key = `${id ?? ""} ${[...addresses].sort().join(" ")}`;
    if (wanted.has(key)) continue;
    wanted.add(key);
    if (held.has(key)) continue;
    const hint = learn({ id, addresses }, key);
    // A rejected hint is not retried until the source changes or re-adds the node.
    held.set(key, hint ?? { [Symbol.dispose]: () => {} });
  }
  for (const [key, hint] of held) {
    if (wanted.has(key)) continue;
    held.delete(key);
    hint[Symbol.dispose]();
  }
}

/**
 * Registers this node with discovery sources, and again when its addresses change. A failure is
 * only logged, because other sources may work.
 */
export class Announcer {
  readonly #host: Host;
  readonly #self: () => DiscoveredNode;
  readonly #announcements = new Set<Announcement>();

  /** @param self Returns this node's current entry. A node without addresses is not registered. */
  constructor(host: Host, self: () => DiscoveredNode) {
    this.#host = host;
    this.#self = self;
  }

  /** Registers this node with a source until the result is disposed. */
  add(source: Discovery): AsyncDisposable {
    const announcement = new Announcement(this.#host, source);
    this.#announcements.add(announcement);
    announcement.say(this.#self());
    return {
      [Symbol.asyncDispose]: async () => {
        this.#announcements.delete(announcement);
        announcement.say(undefined);
        await announcement.done;
      },
    };
  }

  /** Updates the registrations if the addresses have changed. */
  changed(): void {
    for (const announcement of this.#announcements) announcement.say(this.#self());
  }
}

/** The registration with one source. Updates run one at a time. */
class Announcement {
  done: Promise<void> = Promise.resolve();
  readonly #host: Host;
  readonly #source: Discovery;
  #lastText = "";
  #registration: AsyncDisposable | undefined;

  constructor(host: Host, source: Discovery) {
    this.#host = host;
    this.#source = source;
  }

  say(self: DiscoveredNode | undefined): void {
    const known = self !== undefined && self.addresses.length > 0 ? self : undefined;
    const text = known === undefined ? "" : known.addresses.join(" ");
    if (text === this.#lastText) return;
    this.#lastText = text;
    this.done = this.done.then(() => this.#update(known));
  }

  async #update(self: DiscoveredNode | undefined): Promise<void> {
    const before = this.#registration;
    this.#registration = undefined;
    try {
      try {
        // Register the new entry first, so that this node never seems to disappear.
        if (self !== undefined) this.#registration = await this.#source.register(self);
      } finally {
        await before?.[Symbol.asyncDispose]();
      }
    } catch (error) {
      this.#host.log.warn("Failed to register this node with a discovery source.", {
        source: this.#source.id,
        reason: textOf(error),
      });
    }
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
