/** Assembles the admin application from the built-in routes and the plugins' groups. */
import { type HostPort, type LiveList, memberState } from "../../../core/mod.ts";
import { isEncrypting, isSecretsOnly } from "../../shared/storage/sealing.ts";
import { Access } from "./access.ts";
import { AdminApp } from "./app.ts";
import { clusterRoutes } from "./cluster.ts";
import { eventsRoute } from "./events.ts";
import { pageRoutes } from "./pages.ts";
import type { AdminPluginScope } from "./needs.ts";
import { routes } from "./routes.ts";
import { hostCheck } from "../../shared/http/server.ts";
import { reportStateKeys } from "./state_keys.ts";
import type { EndpointView } from "./summaries.ts";

/** How long a join request waits for gossip membership to learn of the cluster, in ms. */
const introductionMs = 2000;

/** Returns the current first element of a live list. */
function first<T>(list: LiveList<T>): T | undefined {
  for (const value of list) return value;
  return undefined;
}

/** Creates the application, which follows the groups until the plugin stops. */
export function startApp(scope: AdminPluginScope, access: Access, bind: HostPort): AdminApp {
  const { host, needs, config } = scope;
  const view: EndpointView = {
    settings: needs.settings,
    control: needs.control,
    wallTime: () => host.wallTime(),
    resources: () => host.resources?.(needs.settings.stateDir),
    encrypted: isEncrypting,
    secretsOnly: isSecretsOnly,
    peers: () => first(needs.peers),
    services: () => first(needs.services),
    delivery: () => first(needs.delivery),
    views: () => first(needs.views),
    stateKeys: () =>
      reportStateKeys({
        settings: needs.settings,
        store: first(needs.store),
        databases: first(needs.databases),
      }),
    addresses: () => first(needs.peers)?.addresses ?? [],
    stalls: () => first(needs.stalls)?.summary(host.now()),
    introduced: async (id) => {
      const untilMs = host.now() + introductionMs;
      const awaited = () =>
        needs.states.size > 0 && memberState(needs.states, id) === undefined &&
        first(needs.peers)?.get(id)?.gossipAddress !== undefined;
      while (awaited() && host.now() < untilMs) await host.sleep(20, scope.signal);
    },
  };
  const createRoutes = () => {
    const table = [
      ...clusterRoutes({
        host,
        access,
        signal: scope.signal,
        views: view.views,
        applicationSources: needs.application,
      }),
      ...routes(view, host.log),
      eventsRoute({
        host,
        access,
        stateOf: (id) => memberState(needs.states, id),
        signal: scope.signal,
      }),
    ];
    return [...table, ...pageRoutes(view, access, table, needs.routes)];
  };
  const app = new AdminApp({
    control: needs.control,
    createRoutes,
    checkHost: hostCheck(config.listen ? bind.host : "localhost", config.allowedHosts),
    access,
    host,
    bodyTimeoutMs: config.bodyTimeout,
  });
  scope.own(needs.routes.each((group, plugin) => app.add(group, plugin)));
  return app;
}
