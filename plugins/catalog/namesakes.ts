/**
 * Lets a user's plugin have the id of a built-in one that provides something else.
 *
 * A declared id replaces the built-in plugin of that name. A discovery source called `file` would
 * thus take away Raft's store. Such a namesake keeps its id, and the built-in plugin runs beside it
 * as `mycnet.file`, which is then also the key of its settings. The node's own parts keep their ids,
 * because a reload must not restart them: a plugin called `node` runs as `own.node`.
 */
import { type Plugin, type PluginsConfig, withMembers } from "../../core/mod.ts";
import type { ResolvedEntry } from "../../core/node/catalog.ts";
import { choosesPlugin, idBesideNamesake } from "../../core/node/config/presets.ts";
import type { PluginTable } from "./built_in.ts";

/** An entry while a configuration is being resolved. */
export interface ChosenEntry extends ResolvedEntry {
  /** It has the id of a built-in plugin, but does not replace it. */
  readonly isNamesake?: boolean;
}

/** The instances that every node has beside those of the table. */
const nodeParts: readonly string[] = ["settings", "node", "program"];

/** The kernel restarts an instance whose plugin is another object, so each is made once per id. */
const renamed = new WeakMap<Plugin<unknown>, Map<string, Plugin<unknown>>>();

/** A configuration's plugins, without the settings of built-in ones whose id may be taken. */
export interface SplitPlugins {
  readonly declared: PluginsConfig;
  /** Those settings, by the usual id. They count only if a namesake has that id. */
  readonly displaced: PluginsConfig;
}

/**
 * Sets the key `mycnet.file` apart if the key `file` stands for another plugin.
 * @param own a program's own plugins, which are known by their names.
 */
export function splitDisplaced(
  plugins: PluginsConfig,
  table: PluginTable,
  own: readonly Plugin<unknown>[],
): SplitPlugins {
  const isTaken = (id: string): boolean =>
    choosesPlugin(plugins[id]) || own.some((it) => it.name === id);
  const ids = Object.keys(table)
    .filter((id) => isTaken(id) && Object.hasOwn(plugins, idBesideNamesake(id)));
  const keys = ids.map(idBesideNamesake);
  return {
    declared: Object.fromEntries(Object.entries(plugins).filter(([key]) => !keys.includes(key))),
    displaced: Object.fromEntries(ids.map((id) => [id, plugins[idBesideNamesake(id)]])),
  };
}

/** Gives another id to each plugin that has the id of a part of the node. */
export function besideNodeParts(entries: readonly ResolvedEntry[]): ResolvedEntry[] {
  return entries.map((entry) => {
    const { id, plugin } = entry;
    if (!nodeParts.includes(id)) return entry;
    return { ...entry, id: `own.${id}`, plugin: keepingItsId(plugin, id) };
  });
}

/** Returns the entries that have the id of a built-in plugin, and cannot do its job. */
export async function namesakesAmong(
  entries: readonly ResolvedEntry[],
  table: PluginTable,
): Promise<ResolvedEntry[]> {
  const namesakes: ResolvedEntry[] = [];
  for (const entry of entries) {
    const { id, plugin } = entry;
    if (!Object.hasOwn(table, id)) continue;
    const { load, isSealed, isReplacedBy, defaultFor } = table[id];
    if (isSealed || isReplacedBy?.(plugin)) continue;
    const provides = defaultFor ?? (await load()).default.provides;
    if (plugin.provides.id !== provides.id) namesakes.push(entry);
  }
  return namesakes;
}

/** Gives another id to each built-in plugin whose own is taken. */
export function besideNamesakes(
  entries: readonly ChosenEntry[],
  table: PluginTable,
): ResolvedEntry[] {
  const taken = new Set(entries.filter((it) => it.isNamesake).map((it) => it.id));
  const declared = entries.filter((it) => it.reason.kind === "declared" && !taken.has(it.id));
  return entries.flatMap(({ isNamesake, ...entry }): ResolvedEntry[] => {
    const { id, plugin } = entry;
    if (isNamesake || !taken.has(id)) return [entry];
    // The configuration may already run it, or one in its place, under a third id.
    const { isRequired, defaultFor, isReplacedBy } = table[id];
    const isOnlyProvider = isRequired || defaultFor !== undefined;
    const standsIn = (other: Plugin<unknown>): boolean =>
      isReplacedBy?.(other) ?? (isOnlyProvider && other.provides.id === plugin.provides.id);
    if (declared.some((it) => it.plugin === plugin || standsIn(it.plugin))) return [];
    const newId = idBesideNamesake(id);
    const path = ["mycnet", "plugins", newId, ...entry.path?.slice(3) ?? []];
    return [{ ...entry, id: newId, path, plugin: keepingItsId(plugin, id) }];
  });
}

/** A plugin's `setup` still gets its usual id, by which a balancer or a transport is selected. */
function keepingItsId(plugin: Plugin<unknown>, id: string): Plugin<unknown> {
  return renamed.getOrInsert(plugin, new Map()).getOrInsertComputed(id, (): Plugin<unknown> => ({
    ...plugin,
    setup: (scope) => plugin.setup(withMembers<typeof scope>(scope, {}, { id })),
  }));
}
