/** A cluster-wide read-through cache. docs/guides/whole-feature.md walks through it. */
import {
  type AdminRoutes,
  adminRoutes,
  definePlugin,
  healthSources,
  holders,
  metricFamilies,
  type MetricFamily,
  route,
  routeGroup,
} from "@mycnet/runtime/plugin";
import { type Caches, caches } from "./api.ts";
import { config, needs } from "./config.ts";
import { type Counts, entryHandlers } from "./entries.ts";
import { Refresher } from "./refresher.ts";

export default definePlugin({
  name: "cache",
  summary: "Loads each value once for the whole cluster, and refreshes it in the background.",
  provides: caches,
  needs,
  config,
  setup(scope) {
    const { services, sessions } = scope.needs;
    const refresher = new Refresher(scope);
    const countsByCache = scope.lasting("counts", () => new Map<string, Counts>());
    const api: Caches = {
      serve(cache, load) {
        const counts = countsByCache.getOrInsert(cache.name, { fresh: 0, stale: 0, miss: 0 });
        return sessions.host(cache.type, entryHandlers(scope, cache, { load, refresher, counts }));
      },
      async get(cache, input, options) {
        return await sessions.session(cache.type, cache.key(input)).get(input, options);
      },
      async invalidate({ name }, key) {
        await services.call(`cache.${name}`, "invalidate", undefined, { key });
      },
    };
    scope.onReconfigure(() => true); // Each setting is read from `scope.config` when it is used.
    scope.contribute(holders, refresher.holder);
    scope.contribute(healthSources, () => refresher.health());
    scope.contribute(metricFamilies, getsMetric(countsByCache));
    scope.contribute(adminRoutes, cacheRoutes(api, countsByCache));
    return api;
  },
});

function getsMetric(countsByCache: ReadonlyMap<string, Counts>): MetricFamily {
  return {
    name: "cache_gets_total",
    help: "The gets of this node's entries, by what they found.",
    type: "counter",
    *read() {
      for (const [cache, counts] of countsByCache) {
        for (const [result, value] of Object.entries(counts)) {
          yield { labels: { cache, result }, value };
        }
      }
    },
  };
}

function cacheRoutes(api: Caches, countsByCache: ReadonlyMap<string, Counts>): AdminRoutes {
  return routeGroup("/caches", [
    route("GET", "/caches", {
      summary: "Counts the gets of this node's entries.",
      view: "caches",
      handler: () => Object.fromEntries(countsByCache),
    }),
    route("DELETE", "/caches/:name/:key{.+}", {
      summary: "Removes an entry from the whole cluster.",
      handler: ({ params }) => api.invalidate({ name: params.name }, params.key),
    }),
  ]);
}
