/**
 * The `raft` plugin: built-in consensus among the cluster's full nodes.
 *
 * Some full nodes form a Raft group, which keeps a replicated log (protocols/raft) and its state
 * machine (protocols/coordination). Every node, of any type, is a client of the group
 * (raft/client.ts). Locks, elections, cron jobs and stores are built on it. A write commits once a
 * majority of the voters has it on disk, so only the majority side of a partition makes progress.
 */
import { z } from "zod";
import {
  adminRoutes,
  type Coordination,
  coordination,
  definePlugin,
  duration,
  identity,
  live,
  liveConfig,
  maybe,
  messenger,
  peers,
  type Plugin,
  policy,
  type Scope,
  services,
  settings,
  store,
} from "../../../core/mod.ts";
import { lastNames } from "../../shared/certificates/last_names.ts";
import { deferMethods, type MethodKinds } from "../../shared/node/deferred_methods.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { servedStoreEngines } from "../../shared/stores/served_engines.ts";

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

const needs = {
  identity,
  policy,
  messenger,
  peers,
  services,
  settings,
  store: maybe(store),
  lastNames: live(lastNames),
};

/** The scope of this plugin, for its parts. */
export type RaftScope = Scope<z.output<typeof config>, typeof needs>;

const methods: MethodKinds<Omit<Coordination, "id" | "supportsRanges">> = {
  commit: "promise",
  lease: "promise",
  read: "promise",
  readTables: "promise",
  raiseRevision: "promise",
  status: "promise",
  watch: "watch",
};

const callerModule = lazyModule(() => import("./raft/caller.ts"));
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
    const { id, needs, contribute } = scope;
    const config = liveConfig(scope);
    const { identity, store } = needs;
    const part = await deferOnClient(
      scope,
      identity.self,
      callerModule,
      (it) => it.startCaller(scope),
    );
    const engine: Coordination = part.current?.client ?? {
      id,
      supportsRanges: true,
      ...deferMethods(part, methods, (it) => it.client),
    };
    await deferOnClient(scope, identity.self, routesModule, (it) => {
      contribute(adminRoutes, it.coordinationRoutes(scope, engine));
    });
    contribute(servedStoreEngines, { tier: "primary", engine, signal: scope.signal });
    if (identity.self.type !== "sclerotia" || store === undefined) return engine;
    await (await fullNodeModule()).startFullNode(scope, { ...await part.get(), config, store });
    return engine;
  },
});
export default plugin;
