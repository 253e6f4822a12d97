/** The dependencies of the `http-gateway` plugin. */
import { admin, live, type Scope, services, settings } from "../../../../core/mod.ts";
import type { HttpGatewayConfig } from "./config.ts";

// The endpoint outlives the gateway, so that in-flight calls can still be answered.
export const needs = { services, settings, endpoint: live(admin) };

/** The scope of this plugin, for its parts. */
export type HttpGatewayScope = Scope<HttpGatewayConfig, typeof needs>;
