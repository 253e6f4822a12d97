/** The errors of methods whose plugin does not run. Each names the line that adds it. */
import { MycnetError } from "../mod.ts";
import type { PluginCatalog } from "./catalog.ts";
import type { MycnetConfig } from "./config/options.ts";

/** Makes those errors for one node. */
export class MissingPlugins {
  readonly #catalog: PluginCatalog;
  readonly #config: () => MycnetConfig;

  /** @param config returns the node's present configuration. */
  constructor(catalog: PluginCatalog, config: () => MycnetConfig) {
    this.#catalog = catalog;
    this.#config = config;
  }

  /** True if the provider of a capability is a default on the node types that can use it. */
  isDefault(capability: string): boolean {
    const plugin = this.#catalog.providerOf(capability);
    return plugin !== undefined && this.#catalog.isDefault(plugin, this.#config());
  }

  /** Returns the error for a method that needs a built-in plugin. */
  forMethod(method: string, plugin: string): MycnetError {
    const remedy = this.#catalog.remedyFor(plugin, this.#config());
    return new MycnetError("plugin_missing", `${method} needs the ${plugin} plugin`, { remedy });
  }

  /** Returns the error for a capability that no running plugin provides. */
  forCapability(id: string): MycnetError {
    const plugin = this.#catalog.providerOf(id);
    const remedy = plugin && this.#catalog.remedyFor(plugin, this.#config());
    return new MycnetError("plugin_missing", `No running plugin provides "${id}"`, { remedy });
  }
}
