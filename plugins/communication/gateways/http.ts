/**
 * The `http-gateway` plugin: exposes every service to operators under `/services` on the admin
 * endpoint. `mycnet call` and the dashboard use it. Application clients use public.ts.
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
  type Plugin,
  type Scope,
  services,
  settings,
} from "../../../core/mod.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { limitsConfig } from "./http/limits.ts";

/** The HTTP gateway, as a group of admin routes. */
export const gateway: Capability<AdminRoutes> = capability("gateway");

const config = z.strictObject(limitsConfig);

// The endpoint outlives the gateway, so that in-flight calls can still be answered.
const needs = { services, settings, endpoint: live(admin) };

/** The scope of this plugin, for its parts. */
export type HttpGatewayScope = Scope<z.output<typeof config>, typeof needs>;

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
