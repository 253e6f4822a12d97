/**
 * Decides which plugins a node runs, and why.
 *
 * It starts with the required plugins, the defaults and the declared ones. Then it adds what they
 * need or bring, until nothing is missing. A plugin that is switched off is never added, and nothing
 * is brought along that needs one.
 */
import type { NodeType } from "@mycnet/protocols/identity";
import {
  type BuiltIns,
  type Entry,
  MycnetError,
  type Plugin,
  type PluginReason,
  type PluginsConfig,
  resolveDeclaration,
} from "../../core/mod.ts";
import type { ResolvedEntry, ResolveOptions } from "../../core/node/catalog.ts";
import type { MycnetConfig } from "../../core/node/config/options.ts";
import { lazyModule } from "../shared/node/lazy_module.ts";
import type { BuiltIn, PluginTable } from "./built_in.ts";
import { hasCoordination } from "./conditions.ts";
import {
  besideNamesakes,
  besideNodeParts,
  type ChosenEntry,
  namesakesAmong,
  splitDisplaced,
} from "./namesakes.ts";

/** Applies a table of plugins to configurations. */
export class Resolver {
  readonly builtIns: BuiltIns;
  readonly #rows: ReadonlyMap<string, BuiltIn>;
  readonly #table: PluginTable;
  readonly #own: readonly Plugin<unknown>[];

  /** @param own a program's own plugins, which are known by their names too. */
  constructor(table: PluginTable, own: readonly Plugin<unknown>[] = []) {
    this.#table = table;
    this.#own = own;
    const rows = new Map(Object.entries(table));
    for (const it of own) rows.set(it.name, { load: () => Promise.resolve({ default: it }) });
    this.#rows = rows;
    this.builtIns = Object.fromEntries(
      Array.from(this.#rows, ([name, { load }]) => {
        const isOwn = own.some((it) => it.name === name);
        return [name, Object.assign(lazyModule(load), { isOwn })];
      }),
    );
  }

  /** The names of the plugins that cannot be switched off. */
  get required(): string[] {
    return this.#namesWhere((it) => it.isRequired === true);
  }

  /** Returns a resolver that also knows a program's own plugins by their names. */
  with(own: readonly Plugin<unknown>[]): Resolver {
    return own.length === 0 ? this : new Resolver(this.#table, [...this.#own, ...own]);
  }

  /** See `PluginCatalog.resolve`. */
  async resolve(
    config: MycnetConfig,
    type: NodeType,
    options: ResolveOptions,
  ): Promise<ResolvedEntry[]> {
    const { declared, displaced } = splitDisplaced(config.plugins ?? {}, this.#table, this.#own);
    const disabled = this.required.find((it) => declared[it] === false || displaced[it] === false);
    if (disabled !== undefined) throw cannotBe("disabled", disabled);
    const [loaded] = await Promise.all([
      this.#load(declared, options),
      this.#preload(this.#defaultsOf(config, type).filter((it) => !Object.hasOwn(declared, it))),
    ]);
    const own = loaded.map(asDeclared);
    const namesakes = await namesakesAmong(own, this.#table);
    if (namesakes.length === 0) {
      const entries = await this.#complete(own, { ...config, plugins: declared }, type, options);
      return besideNodeParts(entries);
    }
    // The built-in plugins are chosen as if the namesakes had other ids.
    const taken = new Set(namesakes.map((it) => it.id));
    const others = Object.fromEntries(Object.entries(declared).filter(([id]) => !taken.has(id)));
    const beside = Object.fromEntries(Object.entries(displaced).filter(([id]) => taken.has(id)));
    const plain = new Resolver(this.#table, this.#own.filter((it) => !taken.has(it.name)));
    const builtIn = (await plain.#load(beside, options)).map(asDeclared);
    const entries = await plain.#complete(
      [...builtIn, ...own.map((it) => taken.has(it.id) ? { ...it, isNamesake: true } : it)],
      { ...config, plugins: { ...others, ...beside } },
      type,
      options,
    );
    return besideNodeParts(besideNamesakes(entries, this.#table));
  }

  /** Adds the required and default plugins to the declared ones, and then what all of them need. */
  async #complete(
    own: readonly ChosenEntry[],
    config: MycnetConfig,
    type: NodeType,
    options: ResolveOptions,
  ): Promise<ChosenEntry[]> {
    const { plugins: declared = {} } = config;
    const defaults = this.#defaultsOf(config, type);
    const undeclared = defaults.filter((it) => !Object.hasOwn(declared, it));
    const implied = (await this.#load(withDefaultConfig(undeclared), options))
      .map((entry): ChosenEntry => {
        const kind = this.#rows.get(entry.id)!.isRequired ? "required" : "default";
        return { ...entry, reason: { kind } };
      });
    // A default keeps its place if it is declared.
    const placeOf = ({ id, isNamesake }: ChosenEntry): number =>
      isNamesake || !defaults.includes(id) ? defaults.length : defaults.indexOf(id);
    const entries = [...implied, ...own].sort((a, b) => placeOf(a) - placeOf(b));
    for (const { id, plugin } of entries.filter((it) => this.#rows.get(it.id)?.isSealed)) {
      if (plugin !== (await this.builtIns[id]()).default) throw cannotBe("replaced", id);
    }
    // The loop also visits the entries that it adds.
    for (const entry of entries) {
      for (const name of this.#wantedBy(entry, entries)) {
        if (!this.#mayAdd(name, config, entries)) continue;
        const [added] = await this.#load(withDefaultConfig([name]), options);
        const isOptional = !this.#lackedBy(entry, entries).includes(name);
        const cannotRun = this.#lackedBy(added, entries).some((it) => declared[it] === false);
        if (isOptional && cannotRun) continue;
        const reason: PluginReason = { kind: "needed", by: entry.id };
        entries.push({ ...added, reason });
      }
    }
    return entries;
  }

  /** See `PluginCatalog.checkNeeds`. */
  checkNeeds(entries: readonly Entry[], config: MycnetConfig): void {
    for (const entry of entries) {
      const [name] = this.#lackedBy(entry, entries);
      if (name === undefined) continue;
      const message = `"${entry.id}" needs the plugin "${name}", or one in its place`;
      throw new MycnetError("plugin_missing", message, { remedy: this.remedyFor(name, config) });
    }
  }

  /** See `PluginCatalog.providerOf`. */
  providerOf(capability: string): string | undefined {
    return this.#namesWhere((it) => it.defaultFor?.id === capability)[0];
  }

  /** See `PluginCatalog.isDefault`. */
  isDefault(name: string, config: MycnetConfig): boolean {
    if (config.defaults === false) return false;
    return this.#rows.get(name)?.isDefault?.(config) ?? false;
  }

  /** See `PluginCatalog.remedyFor`. */
  remedyFor(name: string, config: MycnetConfig): string {
    if (config.plugins?.[name] === false) return `Remove "${name}": false from mycnet.plugins.`;
    // The data plugins are defaults beside Raft.
    const needsRaft = config.defaults !== false && !hasCoordination(config) &&
      this.#rows.get(name)?.isDefault === hasCoordination;
    return needsRaft ? this.remedyFor("raft", config) : `Add "${name}": {} to mycnet.plugins.`;
  }

  #defaultsOf(config: MycnetConfig, type: NodeType): string[] {
    return this.#namesWhere((row, name) =>
      row.isRequired || (this.isDefault(name, config) && (row.types?.includes(type) ?? true))
    );
  }

  #namesWhere(holds: (row: BuiltIn, name: string) => boolean): string[] {
    return [...this.#rows].filter(([name, row]) => holds(row, name)).map(([name]) => name);
  }

  async #load(declaration: PluginsConfig, { baseDir, load }: ResolveOptions): Promise<Entry[]> {
    const { builtIns } = this;
    const names = Object.keys(declaration).filter((it) => declaration[it] !== false);
    await this.#preload(names);
    return await resolveDeclaration(declaration, { builtIns, base: baseDir, load });
  }

  /** Each import waits for files, so those of built-in plugins start together. */
  async #preload(names: readonly string[]): Promise<void> {
    const known = names.filter((it) => this.#rows.has(it));
    await Promise.allSettled(known.map((it) => this.builtIns[it]()));
  }

  /** Returns the built-in plugins that should run with an entry. */
  #wantedBy(entry: Entry, entries: readonly Entry[]): string[] {
    const { brings = [], namedBy } = this.#rows.get(entry.plugin.name) ?? {};
    const named = namedBy?.(entry.config).filter((it) => this.#rows.has(it)) ?? [];
    return [...this.#lackedBy(entry, entries), ...brings, ...named];
  }

  /** Returns the built-in plugins without which an entry cannot work, and that nothing replaces. */
  #lackedBy({ plugin }: Entry, entries: readonly Entry[]): string[] {
    const isProvided = (id: string): boolean => entries.some((it) => it.plugin.provides.id === id);
    const providers = Object.values(plugin.needs)
      .filter((it) => it.arity === "one" && !isProvided(it.id))
      .flatMap((it) => this.providerOf(it.id) ?? []);
    const named = this.#rows.get(plugin.name)?.needs ?? [];
    return [...providers, ...named.filter((it) => !this.#isPresent(it, entries))];
  }

  /** True if a built-in plugin is among the entries, or another stands in for it. */
  #isPresent(name: string, entries: readonly Omit<ChosenEntry, "reason">[]): boolean {
    const { defaultFor, isReplacedBy } = this.#rows.get(name)!;
    return entries.some(({ id, plugin, isNamesake }) =>
      (id === name && !isNamesake) ||
      (isReplacedBy?.(plugin) ?? plugin.provides.id === defaultFor?.id)
    );
  }

  #mayAdd(name: string, config: MycnetConfig, entries: readonly Entry[]): boolean {
    if (config.plugins?.[name] === false || this.#isPresent(name, entries)) return false;
    // Beside the defaults, a plugin whose condition fails has to be declared, as Raft without keys.
    return config.defaults === false || (this.#rows.get(name)!.isDefault?.(config) ?? true);
  }
}

function asDeclared(entry: Entry): ResolvedEntry {
  return { ...entry, reason: { kind: "declared" } };
}

function withDefaultConfig(names: readonly string[]): PluginsConfig {
  return Object.fromEntries(names.map((it) => [it, {}]));
}

function cannotBe(change: "disabled" | "replaced", id: string): MycnetError {
  const message = `mycnet.plugins.${id}: cannot be ${change}, because the node depends on it`;
  const remedy = "Remove this entry. Give a plugin of your own another id.";
  return new MycnetError("config_invalid", message, { remedy });
}
