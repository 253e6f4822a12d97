/** The `spores` plugin: the node's table of spores (signed replicated records). */
import {
  defaultSporeTableConfig as usual,
  sporeStatement,
  type SporeTable,
} from "@mycnet/protocols/spore";
import { z } from "zod";
import {
  adminRoutes,
  boundedInt,
  definePlugin,
  duration,
  healthSources,
  holders,
  type Identity,
  identity,
  live,
  memberState,
  memberStates,
  type MetricsSource,
  metricsSources,
  peers,
  type Plugin,
  policy,
  type SporeExchange,
  sporeExchange,
  type Spores,
  spores,
  store,
  transport,
} from "../../core/mod.ts";
import { lastNames } from "../shared/certificates/last_names.ts";
import { hasSameRights, renewalChecks } from "../shared/certificates/renewed.ts";
import { lazyModule } from "../shared/node/lazy_module.ts";
import { servedStoreEngines } from "../shared/stores/served_engines.ts";
import { CustomExchanges, linkGossip } from "./custom_exchanges.ts";
import { Divergence } from "./divergence.ts";
import { SporeNames } from "./last_names.ts";
import { followNodeEntry, LeaveNotice } from "./node_entry.ts";
import type { SporePersistence } from "./persistence.ts";
import type { CertifiedName } from "@mycnet/protocols/removals";
import { X509Certificate } from "node:crypto";
import { namesIn } from "../shared/certificates/chain.ts";
import { NodeSpores } from "./spores.ts";
import { LatentTables } from "../shared/stores/latent_tables.ts";
import { type RawQueryInput, typedGroup, typedRoute } from "../shared/http/router.ts";

/** Creates the admin routes. Their handlers are loaded with the first request. */
export function sporeRoutes(
  node: Spores,
  exchanges: Iterable<SporeExchange>,
  identity: Identity,
) {
  const path = "/api/v1/spores";
  const handlers = () => import("./routes.ts");
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Shows the spore tiers and the nodes they list.",
      view: "spores",
      handler: async () =>
        (await handlers()).overview(node, [...exchanges], identity.credentials !== undefined),
    }),
    typedRoute("GET", `${path}/explain`, {
      summary: "Explains which spore won for a ?subject=.",
      scope: "operate",
      documented: { query: z.lazy(() => z.object({ subject: z.string() })) },
      handler: async ({ query }: RawQueryInput<"subject">) =>
        (await handlers()).explain(node, query.subject ?? ""),
    }),
    typedRoute("POST", `${path}/exchange`, {
      summary: "Triggers a spore exchange now.",
      handler: async ({ request }) => (await handlers()).exchangeNow(exchanges, request.signal),
    }),
  ]);
}

function tableMetrics(table: SporeTable): MetricsSource {
  return {
    category: "topology",
    gauges: ["spores_primary", "spores_seed", "spores_latent"],
    read: () => ({
      spores_primary: table.tier("primary").size,
      spores_seed: table.tier("seed").size,
      spores_latent: table.tier("latent").size,
      spores_merged: table.counts.merged,
      spores_refused: table.counts.refused,
      spores_dropped: table.counts.dropped,
    }),
  };
}

const persistenceModule = lazyModule(() => import("./persistence.ts"));

const plugin: Plugin<Spores> = definePlugin({
  name: "spores",
  summary:
    "Stores spores: signed, replicated records of services, nodes and eventually consistent " +
    "values.",
  provides: spores,
  needs: {
    identity,
    policy,
    stores: live(store),
    exchanges: live(sporeExchange),
    gossips: live(linkGossip),
    networks: live(peers),
    transports: live(transport),
    states: live(memberStates),
  },
  config: z.strictObject({
    maxRecords: boundedInt(1, 500_000).default(usual.maxRecords)
      .describe(
        "Maximum number of spores of each kind. One writer may own at most half as many values.",
      ),
    maxBytes: boundedInt(262_144).default(usual.maxBytes).describe(
      "Maximum bytes of spores of each kind. One writer's values may use at most half.",
    ),
    ttl: duration(usual.ttlMs, { minMs: 1000 })
      .describe(
        "How long a node's services and bound values are kept after the last link to it closes.",
      ),
    maxSkew: duration(usual.maxSkewMs, { minMs: 1000 })
      .describe(
        "Maximum clock skew. A spore dated further in the future is not accepted until later.",
      ),
  }).meta({ "x-remote": ["maxRecords", "maxBytes", "ttl", "maxSkew"] }),
  async setup(scope): Promise<Spores> {
    const { host, own, contribute, needs: { identity, policy, stores, exchanges } } = scope;
    const disk = identity.self.type === "hyphae" ? undefined : await persistenceModule();
    scope.onReconfigure(() => true);
    const config = () => {
      const { maxRecords, maxBytes, ttl, maxSkew } = scope.config;
      return { maxRecords, maxBytes, ttlMs: ttl, maxSkewMs: maxSkew };
    };
    const sequences = scope.lasting("sequences", () => new Map<string, number>());
    const { gossips, networks, transports, states } = scope.needs;
    const isThere = (id: string): boolean =>
      [...networks].some((it) => it.link(id) !== undefined) || memberState(states, id) === "alive";
    const node = own(new NodeSpores({ host, identity, policy, config, sequences, isThere }));
    const divergence = own(new Divergence(host, node));
    contribute(healthSources, () => divergence.health(scope.config.maxSkew));
    let persistence: SporePersistence | undefined;
    own(stores.each((store) => {
      if (disk === undefined) return;
      persistence = new disk.SporePersistence(host, node, store);
      node.loaded = persistence.loaded;
      return persistence;
    }));
    const leave = new LeaveNotice(host);
    contribute(holders, leave);
    own(
      networks.each((peers) => followNodeEntry({ host, node, identity, peers, transports, leave })),
    );
    const custom = new CustomExchanges({
      host,
      self: identity.self.id,
      isFullNode: identity.self.type === "sclerotia",
      spores: node,
      hasGossip: () => gossips.size > 0,
      isThere,
      ttlMs: () => scope.config.ttl,
    });
    own(exchanges.each((it) => {
      if (it.tier === "latent" && ![...gossips].includes(it)) return custom.add(it);
    }));
    contribute(holders, custom);
    const { table } = node;
    const names = own(new SporeNames(host, table, identity.self.type === "sclerotia"));
    contribute(lastNames, (id) => names.nameOf(id));
    contribute(renewalChecks, (name) => hasRenewed(table, identity, name));
    contribute(
      healthSources,
      () =>
        persistence?.problem === undefined
          ? { status: "healthy" }
          : { status: "degraded", reason: `cannot save spores to disk: ${persistence.problem}` },
    );
    contribute(metricsSources, tableMetrics(table));
    contribute(adminRoutes, sporeRoutes(node, exchanges, identity));
    contribute(servedStoreEngines, {
      tier: "latent",
      engine: new LatentTables(host, node, false),
      signal: scope.signal,
    });
    return node;
  },
});
export default plugin;

/**
 * Finds a peer's renewed certificate in its spores, for `renewalChecks`. Only the same key proves
 * that the link's other end has the certificate.
 */
function hasRenewed(table: SporeTable, identity: Identity, before: CertifiedName): boolean {
  const spore = table.tier("latent").get(`services/${before.id}`)?.spore;
  if (spore === undefined) return false;
  const [bytes, signature, chain] = spore.signed;
  if (!identity.verify(sporeStatement(bytes, chain), { signature, chain }).ok) return false;
  const [now] = namesIn(chain.map((it) => new X509Certificate(it)));
  return now?.key === before.key && hasSameRights(now, before);
}
