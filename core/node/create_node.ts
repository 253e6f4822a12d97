/**
 * Creates a node from its configuration.
 *
 * It finds the file, merges the program's options over it, resolves the plugins, applies them to
 * the kernel and watches the file. A changed file takes the same steps. If it is invalid, the error
 * is reported and the node keeps its configuration.
 */
import { dirname, resolve } from "node:path";
import process from "node:process";
import {
  type BootReport,
  codeOf,
  completeHost,
  createHost,
  type Entry,
  errorFields,
  type Host,
  importModule,
  Kernel,
  type LogSink,
  MycnetError,
  raceTimeout,
  type ReloadOptions,
  runtimeVersion,
  SerialQueue,
  unsupportedDeno,
  validateStrictly,
} from "../mod.ts";
import type { PluginCatalog, ResolvedEntry } from "./catalog.ts";
import { ChosenPlugins } from "./chosen_plugins.ts";
import { bootWhenClockIsSet } from "./clock_wait.ts";
import { checkShape, mergeConfig, type MycnetConfig, type NodeOptions } from "./config/options.ts";
import { DisabledPlugins } from "./config/disabled_plugins.ts";
import { type ConfigFile, findConfig, watchConfig } from "./config/file.ts";
import { withRenamedKeys } from "./config/renamed_keys.ts";
import { type ControlDependencies, controlPlugin } from "./control.ts";
import { Node } from "./node.ts";
import * as rules from "./option_rules.ts";
import { Joiner, Program } from "./program.ts";
import { checkBalancers, checkRemoteChange, checkRemoteDefaults } from "./config/remote_changes.ts";
import { type Override, Recorder } from "./recorder.ts";
import { processMemory } from "./process_memory.ts";
import { machineName, measureResources } from "./resources.ts";
import { Startup } from "./startup.ts";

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
    ...withRenamedKeys(entries),
  ];
}

/** The timeout for loading a user's plugin, in ms. */
const loadTimeoutMs = 30_000;

/** Loads a module with a timeout. One that awaits the node at its top level would never finish. */
async function loadWithin(host: Host, specifier: string): Promise<unknown> {
  return await raceTimeout(host, loadTimeoutMs, importModule(specifier), () => {
    throw new MycnetError(
      "plugin_setup_timeout",
      `the module did not load within ${loadTimeoutMs} ms; check its top-level awaits`,
    );
  });
}

/** Returns the CPU time of all threads of this process, in ms. */
function processorTime(): number {
  const { user, system } = process.cpuUsage();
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

/** Returns the configuration in the options of `createNode`. @throws `config_invalid`. */
function declaredIn(options: NodeOptions): MycnetConfig {
  validateStrictly("createNode", options, rules.createNode, "config_invalid");
  const { defaults, node, plugins, profiles } = options;
  return checkShape(
    Object.fromEntries(
      Object.entries({ defaults, node, plugins, profiles }).filter(([, it]) => it !== undefined),
    ),
    "createNode",
  );
}

/** Creates and starts a node from the plugins of a catalog. */
export async function createNodeWith(
  catalog: PluginCatalog,
  options: NodeOptions = {},
): Promise<Node> {
  checkDenoVersion();
  const over = declaredIn(options);
  const { config: given, cwd = Deno.cwd(), watch = true } = options;
  const recorder: Recorder = new Recorder(
    completeHost(options.host ?? processHost(options.log)),
    options.logLevel,
    (it) => apply(() => declared, baseDir, it),
  );
  const { host } = recorder;
  const startup = new Startup(host, options.readyAfter); // Before any await: it may reject at once.
  const file = given === false ? undefined : await findConfig(given, cwd, host.log);
  const disabled = new DisabledPlugins(catalog, host.log);
  const read = (from: ConfigFile | undefined): MycnetConfig => {
    if (from === undefined) return over;
    disabled.addLayer(from.base);
    disabled.addLayer(from.value);
    return mergeConfig(checkShape(from.value, `${from.path}: mycnet`), over);
  };
  let baseDir = file === undefined ? cwd : dirname(file.path);
  const prepared = { node: await catalog.prepare?.(read(file), baseDir, host, options.signal) };

  const kernel: Kernel = new Kernel(host, { adapter: catalog.adapter(() => kernel) });
  const chosen = new ChosenPlugins(catalog, kernel, () => declared);
  const program = new Program(kernel, (it) => chosen.missingCapability(it));
  const joiner = new Joiner(program);
  const owned = new AsyncDisposableStack();
  let isFileRefused = false;
  const facts: ControlDependencies = {
    startup,
    runtimeVersion,
    startedAt: host.wallTime(),
    recorder,
    configPath: file?.path,
    isFileRefused: () => isFileRefused,
    isReloading: () => program.reloading,
    node: () => running,
    plugins: () => chosen.running(),
    join: (seeds) => joiner.join(seeds),
    leave(reason, options) {
      const left = running.cluster.leave(reason);
      return options?.force ? running.stop(reason) : left;
    },
  };
  const control = controlPlugin(facts);
  const { adapt = (entries) => entries, alone = true, standalone = alone } = options;
  let isStandalone = false;
  /** Drops the network plugins if the node runs standalone. */
  const withoutUnusedNetwork = async (entries: Entry[], config: MycnetConfig): Promise<Entry[]> => {
    if (!standalone || file !== undefined) return entries;
    const left = await catalog.standalone(entries, config, cwd);
    if (left === undefined) return entries;
    isStandalone = true;
    host.log.info(
      "Running standalone: no keys were found, and no configured plugin needs a network.",
    );
    return left;
  };
  // Serializes whole reloads, module loading included, so that the last configuration wins.
  const reloads = new SerialQueue(16, "configuration changes are already queued");
  let declared: MycnetConfig = {};
  const apply = (
    config: () => MycnetConfig,
    base = baseDir,
    set?: Override,
    how?: ReloadOptions,
  ): Promise<BootReport> =>
    reloads.take(async () => {
      const next = mergeConfig(prepared, config());
      const report = await recorder.configure(next, set, async (wanted) => {
        const entriesOf = (config: MycnetConfig) =>
          resolveEntries(catalog, config, base, (it) => loadWithin(host, it));
        const entries = await entriesOf(wanted);
        disabled.check(wanted);
        if (set?.value !== undefined) checkBalancers(set.key, entries);
        if (wanted !== next) checkRemoteChange(await entriesOf(next), entries);
        checkRemoteDefaults(next, wanted);
        const all = adapt([
          ...await withoutUnusedNetwork(entries, wanted),
          { id: "node", plugin: control },
          { id: "program", plugin: program.plugin },
        ]);
        catalog.checkNeeds(all, wanted);
        const report = await kernel.apply(all, how);
        chosen.noteReasons(entries);
        return report;
      });
      declared = next;
      return report;
    });
  const parts = { catalog, kernel, host, program, joiner, owned, chosen };
  const running = new Node({
    ...parts,
    supervised: options.supervised ?? false,
    reconfigure: (config, how) =>
      apply(() => mergeConfig(over, checkShape(config, "mycnet")), baseDir, undefined, how),
  });
  void recorder.listen(running.events());

  await boot(catalog, host, options.signal, () => apply(() => read(file))).catch(async (error) => {
    await running.stop("boot failed").catch((failure) => {
      host.log.error("Cleanup after a failed boot also failed", errorFields(failure));
    });
    if (file?.overlay === undefined || codeOf(error) !== "config_invalid") throw error;
    const remedy = `Correct ${file.path}, or its overlay ${file.overlay.path}.`;
    throw new MycnetError("config_invalid", error.message, { remedy, cause: error });
  });
  if (given !== false && watch) {
    const tell = (outcome: BootReport | Error) => {
      try {
        options.onReload?.(outcome);
      } catch (error) {
        host.log.error("onReload threw", errorFields(error));
      }
    };
    const failed = (error: Error) => {
      if (owned.disposed) return; // The node is stopping.
      // This is the user's mistake, so log the remedy instead of a stack.
      const { code, remedy } = error as Partial<MycnetError>;
      host.log.error("Failed to reload the configuration; keeping the previous one", {
        error: error.message,
        ...(code === undefined ? {} : { code, remedy }),
      });
      isFileRefused = true;
      tell(error);
    };
    const changed = (next: ConfigFile) =>
      apply(() => read(next), dirname(next.path)).then((report) => {
        baseDir = dirname(next.path);
        const { started, stopped, reconfigured, pending } = report;
        host.log.info("Reloaded the configuration", {
          file: next.path,
          started: started.map(({ id }) => id),
          stopped: stopped.map(({ id }) => id),
          reconfigured,
          pending: pending.map(({ key }) => key),
        });
        isFileRefused = false;
        tell(report);
      }, failed);
    const find = () => findConfig(given, cwd);
    const expected = resolve(cwd, "deno.json");
    owned.use(watchConfig(host, { file, expected, find }, changed, failed));
  }
  if (isStandalone) owned.use(catalog.warnOfUnfinishedWork?.(kernel, host));
  running.start();
  startup.booted();
  return running;
}

/** Runs `start` during the catalog's warm-up, which must not outlive even a failed start. */
function boot<T>(
  catalog: PluginCatalog,
  host: Host,
  signal: AbortSignal | undefined,
  start: () => Promise<T>,
): Promise<T> {
  const warmingUp = catalog.warmUp?.();
  return bootWhenClockIsSet(host, signal, start).finally(() => warmingUp);
}
