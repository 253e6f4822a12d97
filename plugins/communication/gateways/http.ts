/**
 * The `http-gateway` plugin: exposes every service to operators under `/services` on the admin
 * endpoint. `mycnet call` and the dashboard use it. Application clients use public.ts.
 */
import {
  type AdminRoutes,
  adminRoutes,
  type Capability,
  capability,
  definePlugin,
  type Plugin,
} from "../../../core/mod.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { config } from "./http/config.ts";
import { needs } from "./http/needs.ts";

/** The HTTP gateway, as a group of admin routes. */
export const gateway: Capability<AdminRoutes> = capability("gateway");

const callsModule = lazyModule(() => import("./http/operator_calls.ts"));

/** The plugin. */
const plugin: Plugin<AdminRoutes> = definePlugin({
  name: "http-gateway",
  summary: "Exposes service calls over HTTP under /services on the admin endpoint.",
  provides: gateway,
  needs,
  config: config.meta({
    "x-remote": ["maxCalls", "maxStreams", "maxBodyBytes", "drainTimeout"],
  }),
  async setup(scope) {
    const part = await deferOnClient(
      scope,
      scope.needs.settings,
      callsModule,
      (it) => it.startCalls(scope),
    );
    scope.onReconfigure((next) => {
      if (part.current !== undefined) part.current.calls.limits = next;
      return true;
    });
    const routes: AdminRoutes = {
      path: "/services",
      unboundedBodies: true,
      async fetch(request, visitor) {
        const { answer } = part.current ?? await part.get();
        return await answer(request, visitor);
      },
    };
    scope.contribute(adminRoutes, routes);
    return routes;
  },
});

export default plugin;
