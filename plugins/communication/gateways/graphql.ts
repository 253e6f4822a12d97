/**
 * The `graphql` plugin: serves the cluster's views at `/graphql` on the admin endpoint.
 *
 * The admin plugin authenticates requests. The scope `read` allows queries and subscriptions, and
 * `operate` allows mutations. Resolvers (graphql/schema.ts) are stateless and read the same data as
 * the REST routes. A document's cost is checked when it is parsed (graphql/cost.ts). graphql-yoga
 * handles HTTP and server-sent events (graphql/endpoint.ts).
 */
import { z } from "zod";
import {
  admin,
  type AdminRoutes,
  adminRoutes,
  type Capability,
  capability,
  definePlugin,
  live,
  nodeControl,
  type Plugin,
  settings,
  views,
} from "../../../core/mod.ts";

/** The GraphQL endpoint, as a group of admin routes. */
export const graphql: Capability<AdminRoutes> = capability("graphql");

/** The plugin. */
const plugin: Plugin<AdminRoutes> = definePlugin({
  name: "graphql",
  summary: "GraphQL queries, mutations and subscriptions at /graphql on the admin endpoint.",
  provides: graphql,
  // The endpoint outlives this plugin, so that it does not wait for subscriptions to end.
  needs: { views, settings, control: nodeControl, endpoint: live(admin) },
  config: z.strictObject({
    maxDepth: z.int().min(1).max(100).default(20)
      .describe("Maximum nesting depth of fields. Introspection queries need 15."),
    maxCost: z.int().min(1).max(100_000).default(2000)
      .describe(
        "Maximum cost of a document. A field costs 1, ten times as much inside a list, and " +
          "100 if it queries a node.",
      ),
    maxSubscriptions: z.int().min(1).max(10_000).default(128)
      .describe("Maximum concurrent subscriptions. One token may use at most half."),
  }).meta({ "x-remote": ["maxDepth", "maxCost", "maxSubscriptions"] }),
  permissions: () => ({ env: ["DEBUG", "NODE_ENV"] }), // Read by the libraries.
  async setup({ host, config, needs: { views, settings, control }, signal, contribute }) {
    // Imported lazily: `mycnet schema` loads every plugin and does not need the libraries.
    const { endpoint } = await import("./graphql/endpoint.ts");
    const fetch = endpoint({ host, views, control, self: settings.id }, config, signal);
    const routes: AdminRoutes = {
      path: "/graphql",
      scope: "read",
      operations: [{
        method: "POST",
        path: "/graphql",
        summary: "Executes a GraphQL request. Mutations require the operate scope.",
        scope: "read",
      }],
      fetch,
    };
    contribute(adminRoutes, routes);
    return routes;
  },
});

export default plugin;
