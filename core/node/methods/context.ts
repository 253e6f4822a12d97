/** What the implementations of `Node`'s methods share. */
import type { Capability, Kernel } from "../../mod.ts";
import { CurrentPlugin } from "../across_reloads.ts";
import type { PluginCatalog, ServingContext } from "../catalog.ts";
import type { NodeLifecycle } from "../lifecycle.ts";
import type { ChosenPlugins } from "../chosen_plugins.ts";

/** The parts of a node that its methods use. */
export interface MethodContext extends ServingContext {
  readonly catalog: PluginCatalog;
  readonly kernel: Kernel;
  readonly lifecycle: NodeLifecycle;
  readonly chosen: ChosenPlugins;
}

/** @throws `plugin_missing` if the node is running and no plugin provides the capability. */
export function requirePlugin<T>(
  { program, kernel, chosen }: MethodContext,
  method: string,
  capability: Capability<T>,
  plugin: string,
): void {
  if (program.running === undefined || kernel.live(capability).size > 0) return;
  throw chosen.missingPlugin(method, plugin);
}

/** Returns a handle that calls `get` for each use, because a reload replaces the plugin. */
export function currentPlugin<P>(context: MethodContext, get: () => P): CurrentPlugin<P> {
  return new CurrentPlugin(context.host, context.program, get);
}
