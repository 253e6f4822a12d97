/** What the implementations of `Node`'s methods share. */
import { type Capability, type Kernel, MycnetError } from "../../mod.ts";
import { CurrentPlugin } from "../across_reloads.ts";
import type { PluginCatalog, ServingContext } from "../catalog.ts";
import type { NodeLifecycle } from "../lifecycle.ts";

/** The parts of a node that its methods use. */
export interface MethodContext extends ServingContext {
  readonly catalog: PluginCatalog;
  readonly kernel: Kernel;
  readonly lifecycle: NodeLifecycle;
}

/** @throws `plugin_missing` if the node is running and no plugin provides the capability. */
export function requirePlugin<T>(
  { program, kernel }: MethodContext,
  method: string,
  capability: Capability<T>,
  plugin: string,
  remedy = `Enable "${plugin}" and a coordination plugin under plugins.`,
): void {
  if (program.running === undefined || kernel.live(capability).size > 0) return;
  throw new MycnetError("plugin_missing", `${method} needs the ${plugin} plugin`, { remedy });
}

/** Like {@linkcode requirePlugin}, for a plugin that runs unless it is switched off. */
export function requireEnabled<T>(
  context: MethodContext,
  method: string,
  capability: Capability<T>,
  plugin: string,
): void {
  requirePlugin(context, method, capability, plugin, `Remove "${plugin}": false from plugins.`);
}

/** Returns a handle that calls `get` for each use, because a reload replaces the plugin. */
export function currentPlugin<P>(context: MethodContext, get: () => P): CurrentPlugin<P> {
  return new CurrentPlugin(context.host, context.program, get);
}
