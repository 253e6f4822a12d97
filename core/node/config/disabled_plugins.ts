/** Refuses a `false` in `mycnet.plugins` that disables nothing, because no plugin has that name. */
import { isRecord, MycnetError, nearest } from "../../mod.ts";
import type { PluginCatalog } from "../catalog.ts";
import type { MycnetConfig } from "./options.ts";
import { choosesPlugin, idBesideNamesake } from "./presets.ts";

/** The most instance ids that are remembered. Beyond it every id is accepted. */
const maxIds = 1024;

/**
 * Checks the configuration that a node would start with.
 * @param layers the unvalidated `mycnet` keys that were merged into it.
 * @throws `config_invalid`.
 */
export function checkDisabled(
  catalog: PluginCatalog,
  config: MycnetConfig,
  layers: readonly unknown[],
): void {
  const disabled = new DisabledPlugins(catalog);
  for (const layer of layers) disabled.addLayer(layer);
  disabled.check(config);
}

/** Checks the disabled plugins of one node's configurations. */
export class DisabledPlugins {
  readonly #catalog: PluginCatalog;
  /** The ids that have named an instance, in any layer or earlier configuration. */
  readonly #known = new Set<string>();

  constructor(catalog: PluginCatalog) {
    this.#catalog = catalog;
  }

  /** Notes the instances of an unvalidated `mycnet` key, which a later layer may disable. */
  addLayer(config: unknown): void {
    if (!isRecord(config) || !isRecord(config.plugins)) return;
    for (const [id, value] of Object.entries(config.plugins)) {
      if (value !== false && this.#known.size < maxIds) this.#known.add(id);
    }
  }

  /** @throws `config_invalid` for a disabled id that is neither a built-in plugin nor a known instance. */
  check(config: MycnetConfig): void {
    this.addLayer(config);
    const { builtIns } = this.#catalog;
    const besideNamesakes = Object.keys(builtIns)
      .filter((id) => choosesPlugin(config.plugins?.[id]))
      .map(idBesideNamesake);
    for (const [id, value] of Object.entries(config.plugins ?? {})) {
      if (value !== false || Object.hasOwn(builtIns, id) || besideNamesakes.includes(id)) continue;
      if (this.#known.has(id) || this.#known.size >= maxIds) continue;
      const message = `mycnet.plugins.${id}: there is no plugin "${id}" to disable`;
      throw new MycnetError("config_invalid", message, { remedy: this.#remedy(id) });
    }
  }

  #remedy(id: string): string {
    if (id === "defaults") return 'Move "defaults" out of "plugins": it belongs beside "plugins".';
    const { builtIns, required } = this.#catalog;
    const prefixed = `mycnet.${id}`;
    const meant = Object.hasOwn(builtIns, prefixed)
      ? prefixed
      : nearest(id, [...Object.keys(builtIns), ...this.#known].filter((it) => it !== id));
    if (meant === undefined) {
      return "Remove the entry: your own plugin is off without one. `mycnet schema` lists the built-in names.";
    }
    if (required.includes(meant)) return `Remove the entry: "${meant}" cannot be disabled.`;
    return `Did you mean "${meant}"?`;
  }
}
