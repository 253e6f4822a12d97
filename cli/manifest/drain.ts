/** How long a deployment system must let a node stop. */
import { parseDuration } from "../../core/mod.ts";
import { pluginConfig } from "./gateway.ts";

/** The plugins whose `drainTimeout` a stopping node may wait for, 5 s each by default. */
const drainingPlugins = ["services", "messenger", "bulk", "peers", "admin", "public-gateway"];

/** Returns the sum of a project's drain timeouts, plus time to hand over leadership and exit. */
export function stopSecondsOf(project: unknown): number {
  const { drainTimeout: ofServices = "5s" } = pluginConfig(project, "services") ?? {};
  const drainsMs = drainingPlugins.map((name) => {
    // The messenger and bulk have that default too, but drain at the same time as the services.
    const inherits = name === "public-gateway" && pluginConfig(project, name) !== undefined;
    const { drainTimeout = inherits ? ofServices : "5s" } = pluginConfig(project, name) ?? {};
    return parseDuration(drainTimeout as string | number, `plugins.${name}.drainTimeout`);
  });
  // The time to exit has room for this gateway's default.
  const { drainTimeout = 0 } = pluginConfig(project, "http-gateway") ?? {};
  drainsMs.push(
    parseDuration(drainTimeout as string | number, "plugins.http-gateway.drainTimeout"),
  );
  return Math.ceil(drainsMs.reduce((sum, it) => sum + it) / 1000) + 10;
}
