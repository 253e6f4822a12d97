/** Tells why each plugin of a node runs, and which line of its configuration adds one that does not. */
import { type Kernel, MycnetError, type NodeControl, type PluginReason } from "../mod.ts";
import type { PluginCatalog, ResolvedEntry } from "./catalog.ts";
import type { MycnetConfig } from "./config/options.ts";

/** The outcome of resolving one node's configuration. */
export class ChosenPlugins {
  readonly #catalog: PluginCatalog;
  readonly #kernel: Pick<Kernel, "running">;
  readonly #config: () => MycnetConfig;
  /** A plugin that waits for a restart to stop keeps its last reason. */
  readonly #reasons = new Map<string, PluginReason>();

  /** @param config returns the node's present configuration. */
  constructor(catalog: PluginCatalog, kernel: Pick<Kernel, "running">, config: () => MycnetConfig) {
    this.#catalog = catalog;
    this.#kernel = kernel;
    this.#config = config;
  }

  /** Notes the entries that the kernel has applied. */
  noteReasons(entries: readonly ResolvedEntry[]): void {
    for (const { id, reason } of entries) this.#reasons.set(id, reason);
  }

  /** Lists the running plugins with their reasons. */
  running(): ReturnType<NodeControl["plugins"]> {
    return this.#kernel.running()
      .map((it) => ({ ...it, reason: this.#reasons.get(it.id) ?? { kind: "required" } }));
  }

  /** True if the provider of a capability is a default on the node types that can use it. */
  isDefault(capability: string): boolean {
    const plugin = this.#catalog.providerOf(capability);
    return plugin !== undefined && this.#catalog.isDefault(plugin, this.#config());
  }

  /** Returns the error for a method that needs a built-in plugin. */
  missingPlugin(method: string, plugin: string): MycnetError {
    const remedy = this.#catalog.remedyFor(plugin, this.#config());
    return new MycnetError("plugin_missing", `${method} needs the ${plugin} plugin`, { remedy });
  }

  /** Returns the error for a capability that no running plugin provides. */
  missingCapability(id: string): MycnetError {
    const plugin = this.#catalog.providerOf(id);
    const remedy = plugin && this.#catalog.remedyFor(plugin, this.#config());
    return new MycnetError("plugin_missing", `No running plugin provides "${id}"`, { remedy });
  }
}
