/** Where a node's configuration comes from: a file, and the program's options over it. */
import { dirname, resolve } from "node:path";
import { validateStrictly } from "../../mod.ts";
import type { PluginCatalog } from "../catalog.ts";
import * as rules from "../option_rules.ts";
import { checkDisabled, DisabledPlugins } from "./disabled_plugins.ts";
import { type ConfigFile, findConfig, type WatchedConfig } from "./file.ts";
import { checkShape, mergeConfig, type MycnetConfig, type NodeOptions } from "./options.ts";

/** Returns the configuration in the options of `createNode`. @throws `config_invalid`. */
export function declaredIn(options: NodeOptions): MycnetConfig {
  validateStrictly("createNode", options, rules.createNode, "config_invalid");
  const { defaults, node, plugins, profiles } = options;
  return checkShape(
    Object.fromEntries(
      Object.entries({ defaults, node, plugins, profiles }).filter(([, it]) => it !== undefined),
    ),
    "createNode",
  );
}

/** The sources of one node. */
export class ConfigSource {
  readonly cwd: string;
  readonly disabled: DisabledPlugins;
  /** The file that the node has started with, if any. */
  file: ConfigFile | undefined;
  readonly #catalog: PluginCatalog;
  readonly #options: NodeOptions;
  readonly #inOptions: MycnetConfig;

  /** @param inOptions the result of {@linkcode declaredIn}. */
  constructor(catalog: PluginCatalog, options: NodeOptions, inOptions: MycnetConfig) {
    this.cwd = options.cwd ?? Deno.cwd();
    this.disabled = new DisabledPlugins(catalog);
    this.#catalog = catalog;
    this.#options = options;
    this.#inOptions = inOptions;
  }

  /** The folder against which that file's relative paths are resolved. */
  get baseDir(): string {
    return this.file === undefined ? this.cwd : dirname(this.file.path);
  }

  /** What to watch for changes, unless the options turn that off. */
  get watched(): WatchedConfig | undefined {
    const { config, watch = true } = this.#options;
    if (config === false || !watch) return undefined;
    const { file, cwd } = this;
    return { file, expected: resolve(cwd, "deno.json"), find: () => findConfig(config, cwd) };
  }

  /** Looks for the file. Call it once, before the start. */
  async findFile(): Promise<void> {
    const { config } = this.#options;
    if (config !== false) this.file = await findConfig(config, this.cwd);
  }

  /** Returns a file's configuration, with the program's options merged over it. */
  read(file: ConfigFile | undefined): MycnetConfig {
    if (file === undefined) return this.#inOptions;
    this.disabled.addLayer(file.base);
    this.disabled.addLayer(file.value);
    const config = mergeConfig(checkShape(file.value, `${file.path}: mycnet`), this.#inOptions);
    // A reload must refuse what the next start would, so earlier versions of the file do not count.
    checkDisabled(this.#catalog, config, [file.base, file.value]);
    return config;
  }

  /** Returns a configuration that is merged over the program's options. */
  overOptions(config: MycnetConfig): MycnetConfig {
    return mergeConfig(this.#inOptions, checkShape(config, "mycnet"));
  }
}
