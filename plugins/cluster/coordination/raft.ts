/**
 * The `raft` plugin: built-in consensus among the cluster's full nodes.
 *
 * Some full nodes form a Raft group, which keeps a replicated log (protocols/raft) and its state
 * machine (protocols/coordination). Every node, of any type, is a client of the group
 * (raft/client.ts). Locks, elections, cron jobs and stores are built on it. A write commits once a
 * majority of the voters has it on disk, so only the majority side of a partition makes progress.
 */
import {
  adminRoutes,
  type Coordination,
  coordination,
  definePlugin,
  type HealthReport,
  healthSources,
  liveConfig,
  peerDown,
  peerHealth,
  type Peers,
  type Plugin,
  type Services,
} from "../../../core/mod.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { servedStoreEngines } from "../../shared/stores/served_engines.ts";
import { GroupClient } from "./raft/client.ts";
import { healthOfFullNodes } from "./raft/full_nodes_lost.ts";
import { followOffers, offersGroup } from "./raft/offers.ts";
import { config } from "./raft/config.ts";
import { needs, type RaftScope } from "./raft/needs.ts";

const fullNodeModule = lazyModule(() => import("./raft/full_node.ts"));
const routesModule = lazyModule(() => import("./routes.ts"));

/** Provides coordination through the built-in Raft group. */
const plugin: Plugin<Coordination> = definePlugin({
  name: "raft",
  summary: "Raft consensus for locks, leader election, cron jobs and shared stores.",
  provides: coordination,
  needs,
  config: config.meta({ "x-remote": ["voters", "bootstrap", "replaceAfter"] }),
  async setup(scope) {
    const { needs, contribute } = scope;
    const config = liveConfig(scope);
    const { identity, store } = needs;
    const { client, hears } = connectToGroup(scope);
    await deferOnClient(scope, identity.self, routesModule, (it) => {
      contribute(adminRoutes, it.coordinationRoutes(scope, client));
    });
    contribute(servedStoreEngines, { tier: "primary", engine: client, signal: scope.signal });
    contribute(healthSources, () => client.seen.health());
    if (identity.self.type === "rhizomorph") {
      contribute(healthSources, () => healthOfFullNodes(needs.peers, scope.host.wallTime()));
    }
    if (identity.self.type !== "sclerotia") return client;
    if (store === undefined) {
      contribute(healthSources, () => healthWithoutStore(needs.services));
      return client;
    }
    await (await fullNodeModule()).startFullNode(scope, { config, client, store, hears });
    return client;
  },
});
export default plugin;

/** A full node without a store cannot vote, but it can be a client of other nodes' group. */
function healthWithoutStore(services: Services): HealthReport {
  if (services.records().some(offersGroup)) return { status: "healthy" };
  const reason = "this node has no store, so it cannot be a Raft voter, and it knows of no other " +
    'voter; set "file": {} in mycnet.plugins, or start a full node that has it';
  return { status: "degraded", reason };
}

/** Creates the group's client, and tells it of the members' links and offers. */
function connectToGroup(
  { id, host, needs, own }: RaftScope,
): { client: GroupClient; hears(node: string): boolean } {
  const { identity, peers, services } = needs;
  const isLinked = (node: string) => peers.link(node) !== undefined;
  // `link` returns no unhealthy link, so the node answers.
  const hears = (node: string) => node === identity.self.id || isLinked(node);
  const connect: Peers["connect"] = (node, options) => peers.connect(node, options);
  const node = identity.self.id;
  const datacenterOf = (it: string) => (it === node ? identity.self : peers.get(it))?.datacenter;
  const client = own(
    new GroupClient({ id, host, services, node, hears, isLinked, connect, datacenterOf }),
  );
  own(host.on(peerDown, ({ peer }) => {
    if (peer.type === "sclerotia") client.disconnected(peer.id);
  }));
  // The supervisor reports this node's own offer.
  own(followOffers(host, services, (id, offers) => id === node || client.offered(id, offers)));
  own(host.on(peerHealth, ({ peer, vitals }) => {
    if (peer.type === "sclerotia" && vitals.health === "unhealthy") client.lost(peer.id);
  }));
  return { client, hears };
}
