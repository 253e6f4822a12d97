/** Starts the gossip of a full node or a worker. */
import { messageTypes } from "@mycnet/protocols/frame";
import { GossipKeyring } from "@mycnet/protocols/swim";
import { resolve } from "node:path";
import {
  addressesChanged,
  adminRoutes,
  announcedGossip,
  codeOf,
  drained,
  gossipKeys,
  type HealthReport,
  healthSources,
  type Host,
  type Identity,
  type Membership,
  memberStates,
  metricsSources,
  MycnetError,
  parseHostPort,
  type Peers,
  peerUp,
  type Port,
  privatePaths,
  raceTimeout,
  runtimeVersion,
  selfChanged,
  servicesTag,
  type Settings,
  slowdownOf,
  type Sockets,
  textOf,
} from "../../../../core/mod.ts";
import type { SwimScope } from "./needs.ts";
import { catchUpAfterJoins } from "./catch_up.ts";
import type { SwimPluginConfig } from "./config.ts";
import { DialBack, GatedPort } from "./dial_back.ts";
import { GossipDriver } from "./driver.ts";
import { loopStalls } from "../../../shared/node/loop_stalls.ts";
import { BootGate } from "../../../shared/node/readiness.ts";
import { isRemovedNode } from "../../../shared/node/removed_nodes.ts";
import { FailoverPort } from "./failover_port.ts";
import { Gossip, topologyGauges } from "./gossip.ts";
import { type Candidates, candidatesNow, followSource, isMissingMember, Joiner } from "./joiner.ts";
import { gcmCipher, loadCipherFor } from "./cipher.ts";
import { KeyReplacement, loadKeys } from "./keys.ts";
import { eventRoute } from "./linked_events.ts";
import { machineConfig } from "./machine_config.ts";
import { MemberlistLayer } from "./memberlist_layer.ts";
import { MemberHints } from "./members.ts";
import { GossipMemory } from "./memory.ts";
import {
  AdvertisedAddress,
  defaultGossipAddress,
  defaultGossipPort,
  gossipPortOffset,
} from "./advertised_address.ts";
import { gossipsRoute, NonGossipers } from "./non_gossipers.ts";
import { membershipRoutes } from "./routes.ts";
import { SerfLayer } from "./serf_layer.ts";
import { nodeTags, type Tags, TagUpdates } from "./tags.ts";

/** Binds the gossip port, and joins the cluster. */
export async function startMember(scope: SwimScope): Promise<Membership> {
  const { config, host, needs, own, contribute } = scope;
  const machine = machineConfig(config);
  if (config.keyringPath !== undefined) {
    contribute(privatePaths, resolve(needs.settings.baseDir, config.keyringPath));
  }
  const keys = await loadKeys(config, needs.settings, host);
  await loadCipherFor(keys.keys);
  const keyring = new GossipKeyring(gcmCipher((length) => host.randomBytes(length)), keys.keys);
  const port = own(await bind(config, needs.settings, needs.sockets));
  const advertisedAddress = own(
    await AdvertisedAddress.find({
      host,
      peers: needs.peers,
      bound: port.address,
      advertised: () =>
        config.advertiseAddress ?? needs.settings.advertiseAddress?.replace(/:\d+$/, ":0"),
    }),
  );
  const memory = own(await GossipMemory.load(needs.store, host));
  const linkedPeers = () =>
    needs.peers.links().flatMap(({ peer }) => needs.peers.get(peer.id) ?? []);
  const linkedAddresses = (address: string): readonly string[] =>
    layer.swim.memberAt(address) !== undefined
      ? []
      : linkedPeers().find((it) => it.gossipAddress === address)?.addresses ?? [];
  const failover = new FailoverPort(host, port, () => needs.peers.addresses, linkedAddresses);
  const gatedPort = new GatedPort(failover);
  const lagEveryMs = Math.max(50, machine.lagMs);
  const driver = own(new GossipDriver({ host, port: gatedPort, lagEveryMs }));
  const hints = own(
    new MemberHints({
      self: needs.settings.id,
      cluster: needs.settings.cluster,
      learn: (hint) => needs.peers.learn(hint),
      log: host.log,
    }),
  );
  let written = config;
  const tagChanges = scope.lasting("tags", (): Record<string, string | undefined> => ({}));
  const tags = (changes: Readonly<Record<string, string | undefined>>): Tags => {
    const all = { ...written.tags, ...changes };
    const users = Object.fromEntries(
      Object.entries(all).filter((it): it is [string, string] => it[1] !== undefined),
    );
    return nodeTags({
      ...needs.settings,
      linkAddresses: needs.peers.addresses,
      version: runtimeVersion,
      generation: needs.identity.self.generation,
      services: [...needs.words].find(({ name }) => name === servicesTag)?.value(),
    }, users);
  };
  const nonGossipers: NonGossipers = own(
    new NonGossipers({
      host,
      peers: needs.peers,
      isRecorded: (id) => gossip.view.member(id) !== undefined,
      changed: (id) => {
        gossip.view.witnesses.review(id);
        if (!nonGossipers.has(id)) return;
        memory.forget(id);
        joiner.start();
      },
    }),
  );
  const Layer = config.interop === "memberlist" ? MemberlistLayer : SerfLayer;
  const gossip: Gossip = new Gossip({
    host,
    self: needs.settings.id,
    cluster: needs.settings.cluster,
    peers: needs.peers,
    limits: { ...config, maxMembers: machine.maxMembers },
    refuted: () => dialBack.doubt(),
    driver,
    memory,
    nonGossipers,
    hints,
    port: failover,
    keyring,
    keys,
    probeIntervalMs: machine.probeIntervalMs,
    tags,
    tagChanges,
    hasEvents: config.interop !== "memberlist",
    isConfined: () => [...needs.policies].some((it) => it.isConfined(needs.identity.self)),
    aloneMs: joinWaitMs(scope, memory),
    surpass: (generation) => surpassRival(needs, generation),
    layer: (handler) =>
      new Layer({
        name: needs.settings.id,
        address: advertisedAddress.address,
        config: machine,
        incarnation: memory.incarnation,
        tags: tags(tagChanges),
        keyring,
        clocks: memory.clocks,
        random: () => host.random(),
        slowdown: () => slowdownOf(host),
        nowMs: host.now(),
        reconnectIntervalMs: config.reconnectInterval,
        reconnectTimeoutMs: config.reconnectTimeout,
        tombstoneMs: config.tombstoneTimeout,
      }, handler),
  });
  const { layer } = gossip;
  own(gossip.reclaimer);
  own({ [Symbol.asyncDispose]: () => keys.settled() });
  own({ [Symbol.dispose]: () => layer.swim.stop() });
  memory.followClocks(() => layer.protocol.clocks);
  driver.start(layer);
  own(gossip.firstJoin);
  own(catchUpAfterJoins(host, () => driver.enter((nowMs) => layer.swim.catchUp(nowMs))));
  const dialBack = followLinks(scope, gossip, gatedPort, nonGossipers, () => joiner.start());
  advertisedAddress.onMoved = (address) => {
    gossip.move(address);
    dialBack.doubt();
  };

  const ownPort = parseHostPort(port.address).port;
  const gossipPort = config.bindAddress === undefined ? defaultGossipPort : () => ownPort;
  const found = new Map<string, Candidates>();
  const { dialOutPeers } = gossip.view.witnesses;
  const stateOf = (id: string) => dialOutPeers.has(id) ? "alive" : layer.member(id)?.state;
  // A removed node has an obsolete gossip key.
  const stays = (id: string) => !isRemovedNode(needs, id);
  // With addresses in `join`, gossip may be the only way to other nodes, which a plugin may need.
  const booting = config.join.length === 0 ? needs.control?.booting : undefined;
  const boot: BootGate = own(new BootGate(host, booting, () => joiner.start()));
  const joiner = own(
    new Joiner({
      host,
      layer,
      address: () => advertisedAddress.address,
      seeds: () => {
        if (!config.joinDiscovered) return { told: written.join, guessed: [] };
        const { told, guessed } = candidatesNow({
          peers: linkedPeers().filter(({ id }) => !nonGossipers.has(id)),
          found: found.values(),
          stateOf,
          gossipPort,
        });
        return { told: [...written.join, ...told], guessed };
      },
      known: () =>
        memory.hasLeft && !config.rejoin
          ? []
          : memory.known.filter(([name]) =>
            name !== needs.settings.id && stays(name) && !gossip.dialsOut(name)
          ),
      removed: () => [
        ...memory.known.filter(([name]) => !stays(name)).map(([, at]) => at),
        ...[...dialOutPeers].flatMap((id) => gossip.view.member(id)?.address ?? []),
      ],
      intervalMs: config.reconnectInterval,
      active: () => boot.isOpen && !gossip.leaving && dialBack.phase === "gossiping",
      enter: (run) => void driver.enter(run),
    }),
  );
  own({
    [Symbol.asyncDispose]: async () => {
      await sendHeld(host, gossip, config.leaveTimeout);
      joiner[Symbol.dispose]();
      // A restart of only the plugin does not leave, since other members will not notice the gap.
      if (needs.control?.ready !== true && needs.control?.reloading !== true) {
        const told = needs.control?.leaving === true;
        const leave = () => told ? gossip.leave() : gossip.depart();
        await leaveWithin(host, { leave }, config.leaveTimeout);
      }
    },
  });
  own(host.on(drained, () => {
    if (config.leaveTimeout > 0 && !gossip.firstJoin.isHolding) void gossip.depart();
  }));
  if (config.joinDiscovered) {
    // A linked non-member may lead to the other side of a partition.
    own(host.on(peerUp, ({ id, type }) => {
      if (isMissingMember(type, stateOf(id)) && !gossip.dialsOut(id)) joiner.strangerLinked();
    }));
    own(needs.sources.each((source) => {
      const following = followSource({
        host,
        source,
        self: needs.settings.id,
        gossipPort,
        found: (candidates) => {
          found.set(source.id, candidates);
          if (layer.swim.liveCount <= 1) joiner.start();
        },
      });
      return {
        [Symbol.dispose]() {
          following[Symbol.dispose]();
          found.delete(source.id);
        },
      };
    }));
  }
  const retagging = own(
    new TagUpdates(host, () => {
      try {
        return gossip.refreshTags();
      } catch (error) {
        host.log.warn("Failed to update this node's tags.", {
          reason: textOf(error),
        });
        return true;
      }
    }),
  );
  const retag = () => retagging.changed();
  for (const topic of [addressesChanged, selfChanged]) own(host.on(topic, retag));
  own(needs.transports.each(() => {
    retag();
    return { [Symbol.dispose]: retag };
  }));
  own(needs.words.each((word) => {
    retag();
    const hearing = word.onChange(retag);
    return {
      [Symbol.dispose]() {
        hearing[Symbol.dispose]();
        retag();
      },
    };
  }));
  if (memory.hasLeft && !config.rejoin && memory.known.length > 0) {
    host.log.info("This node left the cluster earlier; not rejoining previously known members.", {
      remedy: "Join a member manually, list one in the join option, or set rejoin to true.",
    });
  }
  for (const { id } of linkedPeers()) void nonGossipers.ask(id);
  own(host.on(peerUp, ({ id }) => {
    const state = layer.member(id)?.state;
    const wasMember = state !== undefined || memory.knows(id) || nonGossipers.has(id);
    if (wasMember && state !== "alive") void nonGossipers.ask(id);
  }));
  joiner.start();

  scope.onReconfigure((next) => {
    if (!equalsExcept(written, next, ["tags", "join"])) return false;
    nodeTags({ ...needs.settings, linkAddresses: [], version: runtimeVersion }, next.tags);
    written = next;
    retag();
    joiner.start();
    return true;
  });
  contribute(memberStates, gossip);
  contribute(loopStalls, driver.stalls);
  contribute(announcedGossip, advertisedAddress);
  contribute(gossipKeys, own(new KeyReplacement(host, keyring, () => keys.changed(keyring))));
  contribute(metricsSources, {
    category: "topology",
    gauges: topologyGauges,
    read: () => gossip.metrics(),
  });
  contribute(healthSources, () => report(gossip, joiner));
  const shown = () => ({
    node: needs.settings.id,
    address: advertisedAddress.address,
    interop: config.interop,
    encrypted: keyring.keys.length > 0,
    status: layer.swim.status,
    incarnation: layer.swim.self.incarnation,
    healthScore: layer.swim.healthScore,
    members: layer.swim.size,
    alive: layer.swim.liveCount,
    counters: gossip.metrics(),
  });
  const dependencies = { host, membership: gossip, own: shown, signal: scope.signal };
  for (const routes of membershipRoutes(dependencies)) contribute(adminRoutes, routes);
  host.log.info("Gossip listening.", {
    address: advertisedAddress.address,
    interop: config.interop,
  });
  return gossip;
}

/** Returns how long a starting node waits for a first link, before it takes itself to be alone. */
function joinWaitMs({ config, needs }: SwimScope, memory: GossipMemory): number {
  // A worker is never the first node of a cluster.
  if (needs.settings.type !== "sclerotia") return 10_000;
  const hasLeads = config.join.length > 0 || memory.known.length > 0 ||
    [...needs.sources].length > 0 || needs.peers.links().length > 0;
  return hasLeads ? 3000 : 0;
}

/** Lets the events of a program that stops right after its start go out before the leave. */
async function sendHeld(host: Host, { firstJoin }: Gossip, limitMs: number): Promise<void> {
  const joining = firstJoin.isHolding ? firstJoin.wait() : undefined;
  if (joining !== undefined) await raceTimeout(host, limitMs, joining, () => {});
}

/** Starts the parts of membership that use links. `join` is called when gossip may begin. */
function followLinks(
  { host, config, own, needs: { peers, settings } }: SwimScope,
  { view, layer, linkedEvents }: Gossip,
  port: GatedPort,
  nonGossipers: NonGossipers,
  join: () => void,
): DialBack {
  const isWorker = settings.type === "rhizomorph";
  const dialBack: DialBack = own(
    new DialBack({
      host,
      peers,
      port,
      checksFirst: isWorker && config.join.length === 0,
      address: () => layer.swim.self.address,
      // If gossip is blocked in both directions, the full nodes must remain to report that.
      mayDialOut: () => isWorker || layer.swim.liveCount > 1,
      changed: () => {
        view.setDialOut(dialBack.phase === "dial-out");
        join();
      },
    }),
  );
  own(view);
  own(peers.handle(messageTypes["node.members"], {
    request: (exchange, { route }) =>
      route === gossipsRoute ? nonGossipers.serve(exchange) : dialBack.serve(exchange, route),
    message: (link, { route }, body) => {
      if (route === eventRoute) linkedEvents.receive(link, body);
      else view.witnesses.reports.receive(link, body);
    },
  }));
  view.witnesses.start();
  return dialBack;
}

/** Binds the configured gossip address, or the one derived from the link address. */
async function bind(
  config: SwimPluginConfig,
  { bindAddress }: Settings,
  sockets: Sockets,
): Promise<Port> {
  const { bindAddress: own } = config;
  const address = own ?? defaultGossipAddress(bindAddress);
  try {
    return await sockets.bind({ bindAddress: address });
  } catch (error) {
    if (own !== undefined || codeOf(error) !== "address_in_use") throw error;
    throw new MycnetError(
      "address_in_use",
      `gossip address ${address} (${gossipPortOffset} ports above node.bindAddress) is in ` +
        "use by another process. Change the port of node.bindAddress (--bind), or set " +
        "plugins.swim.bindAddress",
      { cause: error },
    );
  }
}

/** Raises this node's generation above that of a rival that is gone. */
function surpassRival(needs: { identity: Identity; peers: Peers }, generation: number): boolean {
  if (!needs.identity.surpass(generation, true)) return false;
  // A peer refuses links of the new generation for as long as it has one of the old.
  for (const { peer } of needs.peers.links()) {
    needs.peers.disconnect(peer.id, "the node has raised its generation").catch(() => {});
  }
  return true;
}

function report(gossip: Gossip, joiner: Joiner): HealthReport {
  if (gossip.nameLost) {
    return {
      status: "unhealthy",
      reason: "node id conflict: the cluster recognizes another process under this id; stop one " +
        "of the two, and the other keeps the id",
    };
  }
  if (gossip.dialsOut()) return { status: "healthy" };
  const { trouble } = joiner;
  if (trouble !== undefined) return { status: "degraded", reason: trouble };
  const { healthScore, self: { address } } = gossip.layer.swim;
  if (gossip.unreached) {
    return {
      status: "degraded",
      reason:
        `other nodes cannot reach this node's gossip address ${address}: open that port for ` +
        "UDP and TCP, or set node.advertiseAddress to a host that they can reach",
    };
  }
  if (!gossip.isSlow) return { status: "healthy" };
  return {
    status: "degraded",
    reason:
      `this process is slow or its network is dropping packets: local health score ${healthScore}`,
  };
}

/** Whether two configurations are equal apart from the named fields. */
function equalsExcept(
  a: SwimPluginConfig,
  b: SwimPluginConfig,
  names: readonly (keyof SwimPluginConfig)[],
): boolean {
  const rest = (config: SwimPluginConfig) =>
    JSON.stringify(
      Object.entries(config).filter(([key]) => !(names as readonly string[]).includes(key)).sort(),
    );
  return rest(a) === rest(b);
}

/** Leaves, and waits at most `limitMs` for the leave to be gossiped. Never rejects. */
async function leaveWithin(
  host: Host,
  membership: Pick<Membership, "leave">,
  limitMs: number,
): Promise<void> {
  if (limitMs <= 0) return;
  try {
    await raceTimeout(host, limitMs, membership.leave(), () => {
      host.log.warn("Graceful leave timed out; some members will see this node as failed.", {
        limitMs,
      });
    });
  } catch (error) {
    host.log.warn("Graceful leave failed.", { reason: textOf(error) });
  }
}
