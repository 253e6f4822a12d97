/**
 * Lets a user's plugin have the id of a built-in one that provides something else.
 *
 * A declared id replaces the built-in plugin of that name. A discovery source called `file` would
 * thus take away Raft's store. Such a namesake keeps its id, and the built-in plugin runs beside it
 * as `mycnet.file`.
 */
import { type Plugin, withMembers } from "../../core/mod.ts";
import type { ResolvedEntry } from "../../core/node/catalog.ts";
import type { PluginTable } from "./built_in.ts";

/** An entry while a configuration is being resolved. */
export interface ChosenEntry extends ResolvedEntry {
  /** It has the id of a built-in plugin, but does not replace it. */
  readonly isNamesake?: boolean;
}

/** The kernel restarts an instance whose plugin is another object, so each is made once. */
const renamed = new WeakMap<Plugin<unknown>, Plugin<unknown>>();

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
  const declared = entries.filter((it) => it.reason.kind === "declared");
  return entries.flatMap(({ isNamesake, ...entry }): ResolvedEntry[] => {
    const { id, plugin } = entry;
    if (isNamesake || !taken.has(id)) return [entry];
    // The configuration may already run it, or one in its place, under a third id.
    const { isRequired, defaultFor, isReplacedBy } = table[id];
    const isOnlyProvider = isRequired || defaultFor !== undefined;
    const standsIn = (other: Plugin<unknown>): boolean =>
      isReplacedBy?.(other) ?? (isOnlyProvider && other.provides.id === plugin.provides.id);
    if (declared.some((it) => it.plugin === plugin || standsIn(it.plugin))) return [];
    return [{ ...entry, id: `mycnet.${id}`, plugin: keepingItsId(plugin) }];
  });
}

/** A plugin's `setup` still gets its usual id, by which a balancer or a transport is selected. */
function keepingItsId(plugin: Plugin<unknown>): Plugin<unknown> {
  const made = renamed.get(plugin) ?? {
    ...plugin,
    setup: (scope) => plugin.setup(withMembers<typeof scope>(scope, {}, { id: plugin.name })),
  };
  renamed.set(plugin, made);
  return made;
}
