/**
 * The `prometheus` plugin, which serves the node's metrics at `/metrics` on the admin endpoint.
 *
 * Each plugin keeps its own counters, which are read only during a scrape. Like the rest of the
 * admin endpoint, `/metrics` listens on loopback by default and requires a bearer token. The admin
 * token can stop the node, so a scraper may have its own (`token` or `tokenPath`), valid only for
 * this page. With `bindAddress` the page also has a port of its own, so that a remote scraper needs
 * no access to the admin endpoint.
 */
import { resolve } from "node:path";
import { z } from "zod";
import {
  type AdminRoutes,
  adminRoutes,
  bindField,
  type Capability,
  capability,
  databases,
  definePlugin,
  healthSources,
  live,
  metricFamilies,
  type MetricFamily,
  metricsSources,
  MycnetError,
  nodeControl,
  type NodeHealth,
  parseHostPort,
  type Plugin,
  privatePaths,
  settings,
} from "../../../core/mod.ts";
import { isToken, loadToken, tokenFiles } from "../../shared/http/token_files.ts";
import { notAllowed, problem, problemOf, problemResponse } from "../../shared/http/problem.ts";
import { AdminServer, tokenCheck } from "../../shared/http/server.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { refusesWrites } from "../../shared/node/outage.ts";

const levels = { healthy: 0, degraded: 1, unhealthy: 2 };

// Import single files: the admin plugin as a whole would load its router even when it is off.

/** The capability token of the `/metrics` routes. */
export const metricsPage: Capability<AdminRoutes> = capability("metrics_page");

const config = z.strictObject({
  token: z.string()
    .refine(isToken, "must be 16 to 512 letters, digits and -._~+/=")
    .optional()
    .describe(
      "A bearer token valid only for /metrics, accepted in addition to the admin tokens. " +
        "Prefer tokenPath.",
    ),
  tokenPath: z.string().optional()
    .describe(
      "Path of a file with the /metrics token. If the file is missing, it is created with a " +
        "new token.",
    ),
  bindAddress: bindField().optional()
    .describe(
      "The host:port of a plain HTTP listener that serves only /metrics. It requires token, " +
        "tokenPath or insecure, and accepts no admin token.",
    ),
  insecure: z.boolean().default(false).describe("Allows bindAddress without a token."),
}).refine((it) => it.bindAddress === undefined || it.insecure || (it.token ?? it.tokenPath), {
  path: ["bindAddress"],
  message: "would show the metrics to anyone: set tokenPath, or set insecure to true",
});

/** The most distinct warnings about skipped metrics. Each is logged once. */
const maxWarnings = 100;

const expositionModule = lazyModule(() => import("./exposition.ts"));
const processModule = lazyModule(() => import("./process_metrics.ts"));

/** Serves Prometheus metrics at `/metrics`. */
const plugin: Plugin<AdminRoutes> = definePlugin({
  name: "prometheus",
  summary: "Serves Prometheus metrics at /metrics on the admin endpoint.",
  provides: metricsPage,
  needs: {
    settings,
    control: nodeControl,
    sources: live(metricsSources),
    families: live(metricFamilies),
    disks: live(databases),
  },
  config: config.meta({ "x-remote": [] }),
  permissions: ({ tokenPath, bindAddress }) => ({
    ...bindAddress !== undefined && { net: [bindAddress] },
    ...tokenPath !== undefined && { read: tokenFiles([tokenPath]), write: tokenFiles([tokenPath]) },
  }),
  async setup(scope) {
    const { host, config, needs } = scope;
    const { id: node_id, cluster, type, baseDir } = needs.settings;
    if (config.tokenPath !== undefined) {
      scope.contribute(privatePaths, resolve(baseDir, config.tokenPath));
    }
    const token = config.token ??
      (config.tokenPath === undefined
        ? undefined
        : await loadToken(host, resolve(baseDir, config.tokenPath)));

    const warned = new Set<string>();
    const skipped = (metric: string, why: string) => {
      const complaint = `${metric}: ${why}`;
      if (warned.has(complaint) || warned.size >= maxWarnings) return;
      warned.add(complaint);
      host.log.warn("Skipped a metric", { metric, why });
    };
    const info: MetricFamily = {
      name: "mycnet_node_info",
      help: "Information about this node, as labels. The value is always 1.",
      type: "gauge",
      read: () => {
        const version = needs.control.runtimeVersion;
        const { datacenter, rack } = needs.settings;
        const place = { ...datacenter && { datacenter }, ...rack && { rack } };
        return [{ labels: { node_id, cluster, type, version, ...place }, value: 1 }];
      },
    };
    const exposition = await deferOnClient(scope, needs.settings, expositionModule, (it) => it);
    const processMetrics = await deferOnClient(
      scope,
      needs.settings,
      processModule,
      (it) => scope.own(new it.ProcessMetrics(host, node_id, needs.disks)),
    );
    const page: Page = async (request) => {
      if (request.method !== "GET" && request.method !== "HEAD") return notAllowed("GET, HEAD");
      const { categoryFamilies, collect, renderText, textType } = await exposition.get();
      const all = [
        info,
        ...healthFamilies(node_id, needs.control.health()),
        ...needs.families,
        ...categoryFamilies(needs.sources, node_id, skipped),
        ...(await processMetrics.get()).families(),
      ];
      const text = renderText(collect(all, skipped));
      return new Response(request.method === "HEAD" ? null : text, {
        headers: { "content-type": textType, "cache-control": "no-store" },
      });
    };

    const check = token === undefined ? undefined : tokenCheck(token);
    if (config.bindAddress !== undefined) {
      const [bind, options] = [parseHostPort(config.bindAddress), {
        name: scope.id,
        isPublic: true,
      }];
      const server = scope.own(new AdminServer(host, bind, ownPort(page, check), 0, options));
      scope.contribute(healthSources, () => server.health());
    }
    const routes = routesOf(page, check);
    scope.contribute(adminRoutes, routes);
    return routes;
  },
});

export default plugin;

type Page = (request: Request) => Promise<Response>;
/** Throws unless the request has the scraper's token. Undefined if there is no such token. */
type TokenCheck = ((request: Request) => void) | undefined;

function routesOf(page: Page, check: TokenCheck): AdminRoutes {
  return {
    path: "/metrics",
    open: true,
    operations: [{
      method: "GET",
      path: "/metrics",
      summary: "Returns metrics in the Prometheus text format.",
    }],
    fetch(request, { name }) {
      if (name !== undefined) return page(request);
      if (check === undefined) {
        throw new MycnetError("unauthenticated", "missing or invalid token", {
          remedy: 'Send "Authorization: Bearer <token>" with an admin token, or give the scraper ' +
            "a token of its own with plugins.prometheus.tokenPath.",
        });
      }
      check(request);
      return page(request);
    },
  };
}

/** Answers the requests to `bindAddress`. */
function ownPort(page: Page, check: TokenCheck): (request: Request) => Promise<Response> {
  const answer = (request: Request): Response | Promise<Response> => {
    if (URL.parse(request.url)?.pathname !== "/metrics") {
      return problemResponse(problem("not_found", "this port serves only /metrics"));
    }
    check?.(request);
    return page(request);
  };
  return (request) => Promise.try(answer, request).catch((it) => problemResponse(problemOf(it)));
}

/** Returns the metrics of one reading of health, so that they agree with each other. */
function healthFamilies(node_id: string, { status, reports }: NodeHealth): MetricFamily[] {
  return [{
    name: "mycnet_node_health",
    help: "This node's health: 0 healthy, 1 degraded, 2 unhealthy.",
    type: "gauge",
    read: () => [{ labels: { node_id }, value: levels[status] }],
  }, {
    name: "mycnet_health_check",
    help: "The health that each plugin reports: 0 healthy, 1 degraded, 2 unhealthy.",
    type: "gauge",
    read: () =>
      Object.entries(reports).map(([check, report]) => ({
        labels: { node_id, check },
        value: levels[report.status],
      })),
  }, {
    name: "mycnet_writes_refused",
    help: "1 while this node finds that the cluster refuses writes, as without a quorum or disk.",
    type: "gauge",
    read:
      () => [{ labels: { node_id }, value: Number(Object.values(reports).some(refusesWrites)) }],
  }];
}
