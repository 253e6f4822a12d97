/**
 * Creates a node from its configuration.
 *
 * It finds the file, merges the program's options over it, resolves the plugins, applies them to
 * the kernel and watches the file. A changed file takes the same steps. If it is invalid, the error
 * is reported and the node keeps its configuration.
 */
import {
  codeOf,
  createHost,
  errorFields,
  type Host,
  isDeno,
  Kernel,
  type LogSink,
  MycnetError,
  type NodeControl,
  orAborted,
  type Plugin,
  raceTimeout,
  runtimeVersion,
  textOf,
  unsupportedDeno,
} from "../mod.ts";
import type { PluginCatalog } from "./catalog.ts";
import { ChosenPlugins } from "./chosen_plugins.ts";
import { bootWhenClockIsSet } from "./clock_wait.ts";
import type { ConfigFile } from "./config/file.ts";
import { FileReloader } from "./config/file_reloader.ts";
import type { NodeOptions } from "./config/options.ts";
import { ConfigSource, declaredIn } from "./config/source.ts";
import { Configurator, type ConfiguratorDependencies } from "./configurator.ts";
import { controlPlugin } from "./control.ts";
import { NodeReloads } from "./reload_pause.ts";
import { Node } from "./node.ts";
import { Joiner, Program } from "./program.ts";
import { Recorder } from "./recorder.ts";
import { processMemory } from "./process_memory.ts";
import { machineName, measureResources } from "./resources.ts";
import { Startup } from "./startup.ts";

/**
 * How long a boot may run before its abort signal abandons it, in ms. A normal boot finishes sooner
 * and can be stopped in order. One whose plugin hangs must not be awaited for ever.
 */
const bootGraceMs = 5000;

/** Returns the CPU time of all threads of this process, in ms. */
function processorTime(): number {
  const { user, system } = globalThis.process.cpuUsage();
  return (user + system) / 1000;
}

/** Creates the host of a real node, which measures its process and machine. */
function processHost(log: LogSink | undefined): Host {
  const measurements = { resources: measureResources, machineName, memory: processMemory };
  return Object.assign(createHost({ log, processorTime }), measurements);
}

/** @throws `deno_too_old`. */
function checkDenoVersion(): void {
  const problem = unsupportedDeno();
  if (problem !== undefined) throw new MycnetError("deno_too_old", problem);
}

/** Creates and starts a node from the plugins of a catalog. */
export async function createNodeWith(
  catalog: PluginCatalog,
  options: NodeOptions = {},
): Promise<Node> {
  if (isDeno) checkDenoVersion();
  const inOptions = declaredIn(options);
  const recorder: Recorder = new Recorder(
    options.host ?? processHost(options.log),
    options.logLevel,
    // Only a running node gets overrides, so `assembly` exists by then.
    (it) => assembly.configurator.override(it),
    Object.keys(catalog.builtIns).filter((name) => !catalog.builtIns[name].isOwn),
  );
  const { host } = recorder;
  // Before any await, or an early rejection of `readyAfter` would be unhandled.
  const startup = new Startup(host, options.readyAfter);
  const source = new ConfigSource(catalog, options, inOptions);
  await source.findFile();
  const config = source.read(source.file);
  const prepared = { node: await catalog.prepare?.(config, source.baseDir, host, options.signal) };
  const assembly = new NodeAssembly({ catalog, options, recorder, startup, source, prepared });
  await assembly.boot();
  return assembly.node;
}

/** What exists of a node before its kernel does. */
interface NodeInputs
  extends Pick<ConfiguratorDependencies, "catalog" | "recorder" | "source" | "prepared"> {
  readonly options: NodeOptions;
  readonly startup: Startup;
}

/** Connects the parts of one node, and boots it. */
class NodeAssembly {
  readonly node: Node;
  readonly configurator: Configurator;
  readonly #inputs: NodeInputs;
  readonly #kernel: Kernel;
  /** Disposed of when the node stops. */
  readonly #owned = new AsyncDisposableStack();
  #reloader: FileReloader | undefined;

  constructor(inputs: NodeInputs) {
    const { catalog, options, recorder: { host } } = inputs;
    this.#inputs = inputs;
    const kernel: Kernel = new Kernel(host, { adapter: catalog.adapter });
    this.#kernel = kernel;
    const chosen = new ChosenPlugins(catalog, kernel, () => this.configurator.declared);
    const program = new Program(kernel, (it) => chosen.missingCapability(it));
    const joiner = new Joiner(program);
    const ownEntries = [
      { id: "node", plugin: this.#controlPlugin(chosen, program, joiner) },
      { id: "program", plugin: program.plugin },
    ];
    const reloads = new NodeReloads(host);
    this.configurator = new Configurator({ ...inputs, kernel, chosen, ownEntries, reloads });
    this.node = new Node({
      catalog,
      kernel,
      host,
      program,
      joiner,
      chosen,
      reloads,
      owned: this.#owned,
      supervised: options.supervised ?? false,
      reconfigure: (config, reload) => this.configurator.reconfigure(config, reload),
    });
  }

  /** Starts the plugins. After a failure, none of them runs. */
  async boot(): Promise<void> {
    const { catalog, recorder, source, startup } = this.#inputs;
    const { host } = recorder;
    void recorder.listen(this.node.events());
    try {
      await this.#startPlugins();
    } catch (error) {
      await this.node.stop("boot failed").catch((failure) => {
        host.log.error("Cleanup after a failed boot also failed", errorFields(failure));
      });
      throw withOverlayRemedy(error, source.file);
    }
    this.#followFile();
    if (this.configurator.isStandalone) {
      this.#owned.use(catalog.warnOfUnfinishedWork?.(this.#kernel, host));
    }
    this.node.start();
    startup.booted();
  }

  /** Starts the plugins during the catalog's warm-up. Waits for both, even if the start fails. */
  async #startPlugins(): Promise<void> {
    const { catalog, source, recorder: { host }, options: { signal } } = this.#inputs;
    const warmingUp = catalog.warmUp?.();
    const apply = () => this.configurator.applyFile(source.file);
    const booting = bootWhenClockIsSet(host, signal, apply).finally(() => warmingUp);
    if (signal !== undefined) {
      // An abort takes effect only after the grace, so that a normal boot can finish.
      const waitUnlessAborted = () => orAborted(booting, signal);
      await raceTimeout<unknown>(host, bootGraceMs, booting, waitUnlessAborted);
    }
    await booting;
  }

  #followFile(): void {
    const { source: { watched }, recorder: { host }, options: { onReload } } = this.#inputs;
    if (watched === undefined) return;
    this.#reloader = new FileReloader({
      host,
      watched,
      onReload,
      apply: (file) => this.configurator.applyFile(file),
      havePluginsChanged: () => this.configurator.havePluginsChanged,
    });
    this.#owned.use(this.#reloader);
  }

  #controlPlugin(chosen: ChosenPlugins, program: Program, joiner: Joiner): Plugin<NodeControl> {
    const { startup, recorder, source } = this.#inputs;
    return controlPlugin({
      startup,
      runtimeVersion,
      startedAt: recorder.host.wallTime(),
      recorder,
      configPath: source.file?.path,
      isFileRefused: () => this.#reloader?.isRefused ?? false,
      isReloading: () => program.reloading,
      isStandalone: () => this.configurator.isStandalone,
      missingPlugins: () => this.#kernel.missing(),
      node: () => this.node,
      plugins: () => chosen.running(),
      join: (seeds) => joiner.join(seeds),
      leave: (reason, options) => {
        // The caller has handed over, or has decided not to.
        const left = this.node.cluster.leave(reason, { force: true });
        // With `force` the node also stops, which limits the time that the leave gets to move data.
        return options?.force ? this.node.stop(reason) : left;
      },
    });
  }
}

/** An invalid setting may be in either of two files, so its error names both. */
function withOverlayRemedy(error: unknown, file: ConfigFile | undefined): unknown {
  if (file?.overlay === undefined || codeOf(error) !== "config_invalid") return error;
  const remedy = `Correct ${file.path}, or its overlay ${file.overlay.path}.`;
  return new MycnetError("config_invalid", textOf(error), { remedy, cause: error });
}
