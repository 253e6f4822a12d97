/**
 * The `raft` plugin: built-in consensus among the cluster's full nodes.
 *
 * Some full nodes form a Raft group, which keeps a replicated log (protocols/raft) and its state
 * machine (protocols/coordination). Every node, of any type, is a client of the group
 * (raft/client.ts). Locks, elections, cron jobs and stores are built on it. A write commits once a
 * majority of the voters has it on disk, so only the majority side of a partition makes progress.
 */
import { z } from "zod";
import { definePlugin, maybe, type Plugin, type Scope } from "../../../core/kernel/plugin.ts";
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { type Coordination, coordination } from "../../../core/contracts/coordination.ts";
import { identity, policy } from "../../../core/contracts/identity.ts";
import { messenger } from "../../../core/contracts/messenger.ts";
import { settings } from "../../../core/contracts/node.ts";
import { peerDown, peerHealth, type Peers, peers } from "../../../core/contracts/peers.ts";
import { services } from "../../../core/contracts/services.ts";
import { store } from "../../../core/contracts/store.ts";
import { duration, liveConfig } from "../../../core/kernel/config.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { servedStoreEngines } from "../../shared/stores/served_engines.ts";
import { GroupClient } from "./raft/client.ts";
import { followOffers } from "./raft/offers.ts";

const config = z.strictObject({
  voters: z.union([z.literal(1), z.literal(3), z.literal(5), z.literal(7)]).optional()
    .describe(
      "Number of Raft voters. Default: 5, or 3 or 1 in a cluster with fewer full nodes.",
    ),
  bootstrap: z.boolean().optional()
    .describe(
      "Bootstrap the Raft group if the cluster has none. Set it on one node only. Default: " +
        "the first node created by `mycnet init` bootstraps.",
    ),
  found: z.boolean().default(false)
    .meta({ description: "Deprecated: use `bootstrap`.", deprecated: true }),
  replaceAfter: duration("10m", { minMs: 1000 })
    .describe("How long a Raft member may be unreachable before another full node replaces it."),
});

const needs = { identity, policy, messenger, peers, services, settings, store: maybe(store) };

/** The scope of this plugin, for its parts. */
export type RaftScope = Scope<z.output<typeof config>, typeof needs>;

const fullNodeModule = lazyModule(() => import("./raft/full_node.ts"));
const routesModule = lazyModule(() => import("./routes.ts"));

/** Provides coordination through the built-in Raft group. */
const plugin: Plugin<Coordination> = definePlugin({
  name: "raft",
  summary: "Raft consensus for locks, leader election, cron jobs and shared stores.",
  provides: coordination,
  needs,
  config: config.meta({ "x-remote": ["voters", "bootstrap", "found", "replaceAfter"] }),
  async setup(scope) {
    const { id, needs, host, own, contribute } = scope;
    const config = liveConfig(scope);
    const { identity, peers, services, store } = needs;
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
    await deferOnClient(scope, identity.self, routesModule, (it) => {
      contribute(adminRoutes, it.coordinationRoutes(scope, client));
    });
    contribute(servedStoreEngines, { tier: "primary", engine: client, signal: scope.signal });
    if (identity.self.type !== "sclerotia" || store === undefined) return client;
    await (await fullNodeModule()).startFullNode(scope, { config, client, store, hears });
    return client;
  },
});
export default plugin;
