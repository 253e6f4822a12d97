/** Turns a node's configurations into entries for its kernel, and applies them one at a time. */
import { dirname } from "node:path";
import {
  type BootReport,
  type Entry,
  importModule,
  type Kernel,
  type ReloadOptions,
  SerialQueue,
  services,
} from "../mod.ts";
import type { PluginCatalog, ResolvedEntry } from "./catalog.ts";
import type { ChosenPlugins } from "./chosen_plugins.ts";
import type { ConfigFile } from "./config/file.ts";
import { mergeConfig, type MycnetConfig, type NodeOptions } from "./config/options.ts";
import { PluginModules } from "./config/plugin_modules.ts";
import { checkBalancers, checkRemoteChange, checkRemoteDefaults } from "./config/remote_changes.ts";
import type { ConfigSource } from "./config/source.ts";
import type { Override, Recorder } from "./recorder.ts";
import { usualDrainMs } from "./drain.ts";
import type { NodeReloads, PauseFor } from "./reload_pause.ts";

/**
 * Resolves a configuration to kernel entries, without starting them.
 * @param load loads users' plugin modules.
 */
export async function resolveEntries(
  catalog: PluginCatalog,
  config: MycnetConfig,
  baseDir: string,
  load: (specifier: string) => Promise<unknown> = importModule,
): Promise<ResolvedEntry[]> {
  const entries = await catalog.resolve(config, { baseDir, load });
  const { node = {}, profiles = {} } = config;
  return [
    {
      id: "settings",
      plugin: catalog.settings,
      config: { node, profiles, baseDir },
      path: ["mycnet"],
      reason: { kind: "required" },
    },
    ...entries,
  ];
}

/** The dependencies of {@linkcode Configurator}. */
export interface ConfiguratorDependencies {
  readonly catalog: PluginCatalog;
  readonly kernel: Kernel;
  readonly recorder: Recorder;
  readonly chosen: ChosenPlugins;
  readonly reloads: NodeReloads;
  readonly source: ConfigSource;
  /** What the steps before the start have found out. Every configuration is merged over it. */
  readonly prepared: MycnetConfig;
  /** The plugins that every node has beside the configured ones. */
  readonly ownEntries: readonly Entry[];
  readonly options: Pick<NodeOptions, "adapt" | "standalone">;
}

/** One change of the configuration. */
interface Change {
  /** Called when the change has its turn. */
  config(): MycnetConfig;
  readonly baseDir: string;
  readonly override?: Override;
  readonly reload?: ReloadOptions | undefined;
}

/** Applies the configurations of one node. */
export class Configurator {
  /** The configuration that was applied last, without remote overrides. */
  declared: MycnetConfig = {};
  /** True if the network plugins were left out. */
  isStandalone = false;
  readonly #dependencies: ConfiguratorDependencies;
  /** Serializes whole reloads, module loading included, so that the last configuration wins. */
  readonly #changes = new SerialQueue(16, "configuration changes are already queued");
  /** The ids that have ever belonged to plugins that are not built in. */
  readonly #userPlugins = new Set<string>();
  #baseDir: string;
  /** Those of the latest file. */
  #fileModules: PluginModules | undefined;

  constructor(dependencies: ConfiguratorDependencies) {
    this.#dependencies = dependencies;
    this.#baseDir = dependencies.source.baseDir;
  }

  /** True if a plugin that the latest file declares has never run, and its code has changed. */
  get havePluginsChanged(): boolean {
    return this.#fileModules?.haveChanged ?? false;
  }

  /** Applies a file, or only the program's options if there is none. */
  async applyFile(file: ConfigFile | undefined): Promise<BootReport> {
    const { source, recorder } = this.#dependencies;
    const baseDir = file === undefined ? this.#baseDir : dirname(file.path);
    const modules = this.#fileModules = new PluginModules(recorder.host);
    const report = await this.#apply({ config: () => source.read(file), baseDir }, modules);
    this.#baseDir = baseDir;
    return report;
  }

  /** See `Node.reconfigure`. */
  reconfigure(config: MycnetConfig, reload?: ReloadOptions): Promise<BootReport> {
    const { source } = this.#dependencies;
    return this.#apply({
      config: () => source.overOptions(config),
      baseDir: this.#baseDir,
      reload,
    });
  }

  /** Applies a remote change of one key. */
  override(override: Override): Promise<BootReport> {
    return this.#apply({ config: () => this.declared, baseDir: this.#baseDir, override });
  }

  #apply(
    change: Change,
    modules: PluginModules = new PluginModules(this.#dependencies.recorder.host),
  ): Promise<BootReport> {
    const { prepared, recorder } = this.#dependencies;
    return this.#changes.take(async () => {
      const declared = mergeConfig(prepared, change.config());
      const run = (wanted: MycnetConfig) => this.#run(declared, wanted, change, modules);
      const report = await recorder.configure(declared, change.override, run);
      modules.markRunning();
      this.declared = declared;
      return report;
    });
  }

  /** @param wanted `declared` with the remote overrides. */
  async #run(
    declared: MycnetConfig,
    wanted: MycnetConfig,
    { baseDir, override, reload }: Change,
    modules: PluginModules,
  ): Promise<BootReport> {
    const { catalog, kernel, chosen, source, ownEntries, options, reloads } = this.#dependencies;
    const entriesOf = (config: MycnetConfig) =>
      resolveEntries(catalog, config, baseDir, modules.load);
    const entries = await entriesOf(wanted);
    source.disabled.check(wanted);
    if (override?.value !== undefined) checkBalancers(override.key, entries);
    if (wanted !== declared) checkRemoteChange(await entriesOf(declared), entries);
    checkRemoteDefaults(declared, wanted);
    const { adapt = (all) => all } = options;
    const all = adapt([...await this.#withoutUnusedNetwork(entries, wanted), ...ownEntries]);
    catalog.checkNeeds(all, wanted);
    reloads.hasUserPlugins ||= entries.some(({ plugin }) => !catalog.isBuiltIn(plugin));
    const applyInPause = (pauseFor: PauseFor): Promise<BootReport> =>
      kernel.apply(all, { ...reload, beforeStop: (...args) => this.#pause(pauseFor, ...args) });
    const mayPause = this.#userPlugins.size > 0;
    const report = await (mayPause ? reloads.run(applyInPause) : kernel.apply(all, reload));
    chosen.noteReasons(entries);
    for (const { id, plugin } of entries) {
      if (!catalog.isBuiltIn(plugin)) this.#userPlugins.add(id);
    }
    return report;
  }

  /** Pauses inbound work if a user's plugin stops. A program that restarts has its own pause. */
  #pause(
    pauseFor: PauseFor,
    stopping: readonly string[],
    signal: AbortSignal,
  ): Promise<Disposable> | undefined {
    const { kernel, ownEntries } = this.#dependencies;
    if (ownEntries.some(({ id }) => stopping.includes(id))) return undefined;
    if (!stopping.some((id) => this.#userPlugins.has(id))) return undefined;
    const [provider] = kernel.live(services);
    const plugins = kernel.running().filter(({ id }) => stopping.includes(id));
    return pauseFor(plugins, provider?.drainTimeoutMs ?? usualDrainMs, signal);
  }

  /** Drops the network plugins if the node runs standalone. */
  async #withoutUnusedNetwork(entries: Entry[], config: MycnetConfig): Promise<Entry[]> {
    const { catalog, source, recorder, options } = this.#dependencies;
    const mayBeStandalone = options.standalone ?? true;
    if (!mayBeStandalone || source.file !== undefined) return entries;
    const left = await catalog.standalone(entries, config, source.cwd);
    if (left === undefined) return entries;
    this.isStandalone = true;
    recorder.host.log.info(
      "Running standalone: no keys were found, and no configured plugin needs a network.",
    );
    return left;
  }
}
