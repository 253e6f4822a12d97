/** The settings that `connect`, a test cluster or a simulated node gives to built-in plugins. */
import { type BuiltIns, isPlugin, isRecord, type PluginsConfig } from "../../mod.ts";

/** True if a declaration chooses its plugin itself, instead of by its id. */
export function choosesPlugin(declared: unknown): boolean {
  return isPlugin(declared) || (isRecord(declared) && Object.hasOwn(declared, "use"));
}

/** Returns the id of a built-in plugin that runs beside a user's plugin with its usual id. */
export function idBesideNamesake(id: string): string {
  return `mycnet.${id}`;
}

/**
 * Merges a user's plugins over presets. A plugin that only shares a built-in one's id must not undo
 * that one's preset, so the preset moves to the id under which the built-in plugin would then run.
 */
export function overPresets(
  builtIns: BuiltIns,
  presets: PluginsConfig = {},
  plugins: PluginsConfig = {},
): PluginsConfig {
  const moved = Object.entries(presets)
    .filter(([id]) => Object.hasOwn(builtIns, id) && choosesPlugin(plugins[id]))
    .map(([id, preset]) => [idBesideNamesake(id), preset]);
  return { ...presets, ...Object.fromEntries(moved), ...plugins };
}
