/**
 * Warns of a `false` in `mycnet.plugins` that disables nothing, because no plugin has that name.
 * Earlier releases accepted it, so it is not refused.
 */
import { isRecord, type Logger, nearest } from "../../mod.ts";
import type { PluginCatalog } from "../catalog.ts";
import type { MycnetConfig } from "./options.ts";
import { choosesPlugin, idBesideNamesake } from "./presets.ts";

/** The most instance ids that are remembered. Beyond it there are no more warnings. */
const maxIds = 1024;

/** Checks the disabled plugins of one node's configurations. */
export class DisabledPlugins {
  readonly #catalog: PluginCatalog;
  readonly #log: Pick<Logger, "warn">;
  /** The ids that need no warning: they have named an instance, or have had their warning. */
  readonly #known = new Set<string>();

  constructor(catalog: PluginCatalog, log: Pick<Logger, "warn">) {
    this.#catalog = catalog;
    this.#log = log;
  }

  /** Notes the instances of an unvalidated `mycnet` key, which a later layer may disable. */
  addLayer(config: unknown): void {
    if (!isRecord(config) || !isRecord(config.plugins)) return;
    for (const [id, value] of Object.entries(config.plugins)) {
      if (value !== false && this.#known.size < maxIds) this.#known.add(id);
    }
  }

  /** Warns once of each disabled id that is neither a built-in plugin nor a known instance. */
  check(config: MycnetConfig): void {
    this.addLayer(config);
    const { builtIns } = this.#catalog;
    const besideNamesakes = Object.keys(builtIns)
      .filter((id) => choosesPlugin(config.plugins?.[id]))
      .map(idBesideNamesake);
    for (const [id, value] of Object.entries(config.plugins ?? {})) {
      if (value !== false || Object.hasOwn(builtIns, id) || besideNamesakes.includes(id)) continue;
      if (this.#known.has(id) || this.#known.size >= maxIds) continue;
      this.#known.add(id);
      this.#log.warn(this.#message(id), {
        key: `mycnet.plugins.${id}`,
        remedy: this.#remedy(id),
      });
    }
  }

  #message(id: string): string {
    return Object.hasOwn(this.#catalog.builtIns, `mycnet.${id}`)
      ? 'Ignoring false for a plugin whose name lacks "mycnet."'
      : "Ignoring false for an unknown plugin";
  }

  #remedy(id: string): string {
    if (id === "defaults") return 'Move "defaults" out of "plugins": it belongs beside "plugins".';
    const { builtIns, required } = this.#catalog;
    const prefixed = `mycnet.${id}`;
    const meant = Object.hasOwn(builtIns, prefixed)
      ? prefixed
      : nearest(id, [...Object.keys(builtIns), ...this.#known].filter((it) => it !== id));
    if (meant === undefined) {
      return "Remove the entry, or correct it: `mycnet schema` lists the names.";
    }
    if (required.includes(meant)) return `Remove the entry: "${meant}" cannot be disabled.`;
    return `Did you mean "${meant}"?`;
  }
}
