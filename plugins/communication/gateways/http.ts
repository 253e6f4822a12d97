/**
 * The `http-gateway` plugin: exposes every service to operators under `/services` on the admin
 * endpoint. `mycnet call` and the dashboard use it. Application clients use public.ts.
 */
import { z } from "zod";
import {
  admin,
  type AdminRoutes,
  adminRoutes,
  type AdminVisitor,
} from "../../../core/contracts/admin.ts";
import { services } from "../../../core/contracts/services.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import {
  type Capability,
  capability,
  definePlugin,
  live,
  type Plugin,
} from "../../../core/kernel/plugin.ts";
import { requestIdHeader } from "../../../core/kit/request_id.ts";
import { callOptions } from "./http/call_options.ts";
import { type Caller, HttpCalls, limitsConfig } from "./http/calls.ts";
import { gatewayKeys } from "./http/idempotency.ts";

/** The HTTP gateway, as a group of admin routes. */
export const gateway: Capability<AdminRoutes> = capability("gateway");

function operator(visitor: AdminVisitor): Caller {
  return {
    name: visitor.name ?? "the operator",
    sees: () => true,
    options: callOptions,
    renewed() {
      if (visitor.administers) return this;
      throw new MycnetError("unauthenticated", "the token was revoked");
    },
  };
}

/** The plugin. */
const plugin: Plugin<AdminRoutes> = definePlugin({
  name: "http-gateway",
  summary: "Exposes service calls over HTTP under /services on the admin endpoint.",
  provides: gateway,
  // The endpoint outlives the gateway, so that in-flight calls can still be answered.
  needs: { services, endpoint: live(admin) },
  config: z.strictObject(limitsConfig).meta({
    "x-remote": ["maxCalls", "maxStreams", "maxBodyBytes", "drainTimeout"],
  }),
  setup(scope) {
    const { host, needs: { services }, config: limits } = scope;
    const once = scope.lasting("once", () => gatewayKeys(host));
    const calls = scope.own(new HttpCalls({ host, services, limits, once, namesNodes: true }));
    scope.onReconfigure((next) => {
      calls.limits = next;
      return true;
    });
    const routes: AdminRoutes = {
      path: "/services",
      unboundedBodies: true,
      async fetch(request, visitor) {
        const requestId = host.id();
        const response = await calls.answer(request, operator(visitor), requestId);
        response.headers.set(requestIdHeader, requestId);
        return response;
      },
    };
    scope.contribute(adminRoutes, routes);
    return routes;
  },
});

export default plugin;
