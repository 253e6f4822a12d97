/** What `createNode` needs to know about the built-in plugins. Core imports none of them. */
import type {
  BuiltIns,
  Capability,
  ContractAdapter,
  Entry,
  Host,
  Kernel,
  Plugin,
  PluginReason,
  ReadinessProbe,
  Serving,
} from "../mod.ts";
import type { MycnetConfig, NodeConfig } from "./config/options.ts";
import type { Program } from "./program.ts";

/** The parts of a node that `node.serve` and `node.host` need. */
export interface ServingContext {
  readonly host: Host;
  readonly program: Program;
  readonly node: { readonly id: string; get<T>(capability: Capability<T>): T };
  /** True from the start of a drain or a stop. */
  isDraining(): boolean;
}

/** How a script's client node reaches its project's cluster. */
export interface ClientPlan {
  readonly config: MycnetConfig;
  /** The addresses to dial. */
  readonly seeds: readonly string[];
  /** True if a plugin may find other nodes. */
  readonly hasDiscovery: boolean;
  /** The modules of the project's own plugins by id, which the client does not load. @internal */
  readonly ownPlugins?: Readonly<Record<string, string>>;
}

/** A plugin that a node runs, with the reason. */
export interface ResolvedEntry extends Entry {
  readonly reason: PluginReason;
}

/** Where users' plugins are found. */
export interface ResolveOptions {
  /** The base of relative paths. */
  readonly baseDir: string;
  /** Loads a user's module. */
  readonly load: (specifier: string) => Promise<unknown>;
}

/** The plugins that a node can be made of, and which of them run by default. */
export interface PluginCatalog {
  /** The plugins that a configuration can name. */
  readonly builtIns: BuiltIns;
  /** The names of the plugins that cannot be switched off. */
  readonly required: readonly string[];
  /** The plugin that is configured by `mycnet.node` and `mycnet.profiles`. */
  readonly settings: Plugin<unknown>;
  /**
   * Returns the plugins that a configuration runs: the required, default and declared ones, and
   * what those need. @throws `config_invalid`, `plugin_unknown` or `plugin_invalid`.
   * @internal
   */
  resolve(config: MycnetConfig, options: ResolveOptions): Promise<ResolvedEntry[]>;
  /** @throws `plugin_missing`, with its name, if an entry lacks a built-in plugin. @internal */
  checkNeeds(entries: readonly Entry[], config: MycnetConfig): void;
  /** Returns the name of the built-in plugin that provides a capability by default. @internal */
  providerOf(capability: string): string | undefined;
  /** True if a built-in plugin is a default under a configuration, on the types that can use it. @internal */
  isDefault(name: string, config: MycnetConfig): boolean;
  /** True unless a plugin is the user's own. @internal */
  isBuiltIn(plugin: Plugin<unknown>): boolean;
  /** Says which line of a configuration makes a built-in plugin run. @internal */
  remedyFor(name: string, config: MycnetConfig): string;
  /** Returns a catalog in which further plugins, or the names of built-in ones, count as declared. @internal */
  withPlugins(plugins: readonly (Plugin<unknown> | string)[]): PluginCatalog;
  /** Runs once before any plugin starts, e.g. to obtain keys. Returns defaults for `mycnet.node`. */
  prepare?(
    config: MycnetConfig,
    baseDir: string,
    host: Host,
    signal?: AbortSignal,
  ): Promise<NodeConfig>;
  /** Work for another thread, which runs while the plugins load and start. */
  warmUp?(): Promise<void>;
  /** The entries of a standalone node, or undefined if this node needs a network. */
  standalone(entries: Entry[], config: MycnetConfig, cwd: string): Promise<Entry[] | undefined>;
  /** For a standalone node. Disposal warns if the node is about to lose unfinished work. */
  warnOfUnfinishedWork?(kernel: Pick<Kernel, "live">, host: Host): Disposable;
  /** Plans the client node of `connect`. @throws `identity_missing`. */
  planClient(
    project: MycnetConfig,
    baseDir: string,
    host: Host,
    isOperator?: boolean,
  ): Promise<ClientPlan>;
  /** Supervises what plugins provide. */
  readonly adapter: ContractAdapter;
  /** Registers like `Program.with`, and adds `whenReady`, whose errors name `subject`. */
  withReadiness<T>(
    context: ServingContext,
    subject: string,
    capability: Capability<T>,
    attach: (provided: T) => AsyncDisposable & ReadinessProbe,
  ): Serving;
}
