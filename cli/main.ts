/**
 * The command line's main function, and the runtime that the commands use. mod.ts loads this module
 * when it is run rather than imported.
 */
import { dirname, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import {
  type BuiltIns,
  composeSchema,
  createHost,
  declaredPermissions,
  type Entry,
  importModule,
  mergePermissions,
  MycnetError,
  type Permissions,
  type Plugin,
  prepareEntries,
  resolveDeclaration,
  runtimeVersion,
  untrappedNow,
  type UsedPlugin,
} from "../core/mod.ts";
import { checkShape, mergeConfig, type NodeConfig } from "../core/node/config/options.ts";
import { checkDisabled } from "../core/node/config/disabled_plugins.ts";
import { findConfig, readConfig } from "../core/node/config/file.ts";
import { controlPlugin } from "../core/node/control.ts";
import { resolveEntries } from "../core/node/configurator.ts";
import { createNodeWith } from "../core/node/create_node.ts";
import type { PluginCatalog } from "../core/node/catalog.ts";
import { type Application, applicationOf } from "./application.ts";
import { launchedSignals, takeLauncherPid } from "./launcher.ts";
import { type CliProgram, denoIo, Output, runCli } from "./mod.ts";
import { withPortOffset } from "./port_offset.ts";
import type { Invocation } from "./program.ts";
import { typedCommand } from "./typed_command.ts";
import { withoutPublicPorts } from "./workers/role.ts";
import type { DialToJoin, ListedPlugin, StartOptions } from "./runtime.ts";

/** Loads the plugin instances that a configuration file names with `use`, mostly the user's own. */
async function instancesOf(builtIns: BuiltIns, path: string): Promise<Record<string, UsedPlugin>> {
  const { value } = await readConfig(path);
  const uses = new Map<string, string>();
  for (const [id, it] of Object.entries(checkShape(value, `${path}: mycnet`).plugins ?? {})) {
    if (typeof it === "object" && "use" in it) uses.set(id, it.use as string); // Checked below.
  }
  const entries = await resolveDeclaration(
    Object.fromEntries([...uses].map(([id, use]) => [id, { use }])),
    { builtIns, base: dirname(path), load: importModule },
  );
  return Object.fromEntries(entries.map(({ id, plugin }) => [id, { use: uses.get(id)!, plugin }]));
}

const defaultsSchema = {
  type: "boolean",
  default: true,
  description: "With false, the node runs only the declared plugins and what they need.",
};

/** The JSON Schema of the whole `mycnet` key, with what a configuration file adds. */
async function schemaOf(
  { builtIns, settings }: PluginCatalog,
  path: string | undefined,
): Promise<Readonly<Record<string, unknown>>> {
  const plugins: Record<string, Plugin<unknown>> = {};
  for (const [name, load] of Object.entries(builtIns)) plugins[name] = (await load()).default;
  const { properties } = settings.schema() as { properties: Record<string, never> };
  const { node, profiles } = properties;
  const instances = path === undefined ? {} : await instancesOf(builtIns, path);
  return composeSchema({
    settings: { defaults: defaultsSchema, node, profiles },
    plugins,
    instances,
  });
}

/** Creates the runtime that the commands use. */
export function cliRuntime(
  { app, catalog }: Application,
  invocation: Invocation,
  dialToJoin: DialToJoin,
): CliProgram {
  const host = createHost();
  return {
    version: runtimeVersion,
    host,
    dialToJoin,
    app,
    invocation,
    program: async (options) =>
      (await import("./program.ts")).nodeProgram(invocation, denoIo(), options),
    startNode: ({ config, node, cwd, log, logLevel, supervised, readyAfter, signal, ...over }) =>
      createNodeWith(catalog.withPlugins(pluginsOfOptions(over)), {
        cwd,
        log,
        logLevel,
        adapt: overlay({ ...over, node }),
        standalone: false,
        ...(supervised === undefined ? {} : { supervised }),
        ...(readyAfter === undefined ? {} : { readyAfter }),
        ...(signal === undefined ? {} : { signal }),
        ...(config === undefined ? {} : { config }),
        ...(node === undefined ? {} : { node }),
      }),
    schema: (config) => schemaOf(catalog, config),
    plugins: (path, node) => pluginsOf(catalog, path, node),
    permissions: async (path, module) => ({
      ...await permissionsOf({ catalog }, path, module),
    }),
    commands: {
      "demo": async () => {
        const { demoProgram } = await import("./program.ts");
        return (await import("./demo/command.ts")).demoCommand({
          createNode: (options) => createNodeWith(catalog, options),
          program: () => demoProgram(invocation),
        });
      },
    },
  };
}

/**
 * Runs the program's arguments and exits with their code.
 * @param entry the URL of the module that was started.
 * @param custom the options of `runCommandLine`, where that module is the user's own.
 */
export async function main(
  catalog: PluginCatalog,
  entry: string,
  dialToJoin: DialToJoin,
  custom?: unknown,
): Promise<never> {
  const io = denoIo();
  let application: Application;
  try {
    application = applicationOf(catalog, custom ?? {});
  } catch (error) {
    Deno.exit(new Output(io, Deno.args.includes("--json")).fail(error));
  }
  const launcherPid = takeLauncherPid(io);
  const started = { entry, isCustom: custom !== undefined, launcherPid };
  const invocation = { ...started, command: typedCommand(started, io.cwd) };
  const runtime = cliRuntime(application, invocation, dialToJoin);
  if (launcherPid !== undefined) {
    const timers = { now: untrappedNow, every: runtime.host.every.bind(runtime.host) };
    io.onSignal = launchedSignals(io.onSignal, timers, () => Deno.ppid === launcherPid);
  }
  Deno.exit(await runCli(Deno.args, io, runtime));
}

// Command-line overrides of the configuration file. They are applied at start-up and at every
// reload, whichever form the file uses for its plugins.

/** The options that override plugin settings. */
export type Overlay = Pick<
  StartOptions,
  "adminAddress" | "seeds" | "portOffset" | "node" | "isLocalWorker"
>;

/**
 * Returns a function that applies the overrides to the resolved plugin entries. @throws `usage` if
 * an option's plugin is disabled.
 */
export function overlay(
  { adminAddress, seeds = [], portOffset = 0, node, isLocalWorker }: Overlay,
): (entries: Entry[]) => Entry[] {
  return (entries) => {
    let changed = isLocalWorker ? withoutPublicPorts(entries) : entries;
    if (portOffset > 0) {
      changed = changed.map((it) => withPortOffset(it, portOffset, node?.bindAddress));
    }
    if (adminAddress !== undefined) {
      changed = configure(changed, "admin", "--admin", (config) => ({
        ...config,
        bindAddress: adminAddress,
      }));
    }
    if (seeds.length > 0) {
      changed = configure(changed, "static", "--seed", (config) => ({
        ...config,
        seeds: Array.isArray(config.seeds) || config.seeds === undefined
          ? [...config.seeds ?? [], ...seeds]
          : config.seeds, // Left invalid for the plugin to report.
      }));
    }
    return changed;
  };
}

/** Returns the plugins that the options configure. They count as declared. */
function pluginsOfOptions({ adminAddress, seeds = [] }: Overlay): string[] {
  return [...adminAddress === undefined ? [] : ["admin"], ...seeds.length > 0 ? ["static"] : []];
}

/** Changes the configuration of the first instance of a plugin. */
function configure(
  entries: readonly Entry[],
  name: string,
  option: string,
  change: (config: Readonly<Record<string, unknown>>) => unknown,
): Entry[] {
  const at = entries.findIndex(({ plugin }) => plugin.name === name);
  if (at < 0) {
    throw new MycnetError(
      "usage",
      `${option}: the plugin "${name}" is disabled in the configuration`,
    );
  }
  const { config = {}, ...entry } = entries[at];
  if (typeof config !== "object" || config === null) return [...entries];
  return entries.with(at, { ...entry, config: change(config as Record<string, unknown>) });
}

// The permissions that a node needs: those that its plugins declare, and those for reading the
// configuration.
//
// Paths are made absolute, because a plugin's are relative to the configuration file, whereas a
// flag is relative to the working directory. A user's plugin needs read access to its module's
// folder, for Deno to load the module and its imports.

/** A stub of the node's control plugin, which others depend on and which needs no permissions. */
const control = controlPlugin({
  runtimeVersion,
  startedAt: 0,
  isReloading: () => false,
  node: () => ({
    id: "",
    ready: false,
    draining: false,
    leaving: false,
    supervised: false,
    drain: () => Promise.resolve(),
    restart: () => Promise.resolve(),
  }),
  plugins: () => [],
  join: () => Promise.resolve([]),
  leave: () => Promise.resolve(),
});

/**
 * Returns the permissions that a node needs.
 * @param path the configuration file. Default: the nearest one, or else the default settings.
 * @param module the specifier of the application module.
 */
export async function permissionsOf(
  { catalog }: Application,
  path: string | undefined,
  module?: string,
): Promise<Permissions> {
  const file = await findConfig(path);
  const config = file === undefined ? {} : checkShape(file.value, `${file.path}: mycnet`);
  const baseDir = file === undefined ? Deno.cwd() : dirname(file.path);
  const modules: string[] = [];
  const loads = (specifier: string) => {
    if (specifier.startsWith("file:")) modules.push(dirname(fileURLToPath(specifier)));
  };
  if (module !== undefined) loads(module);
  const load = (specifier: string): Promise<unknown> => {
    loads(specifier);
    return importModule(specifier);
  };
  const entries = await resolveEntries(catalog, config, baseDir, load);
  const declared = declaredPermissions([...entries, { id: "node", plugin: control }]);
  const absolute = (paths: Permissions["read"]) =>
    paths === undefined || paths === true ? paths : paths.map((it) => resolve(baseDir, it));
  const { read, write, ...others } = declared;
  return mergePermissions([
    others,
    { read: absolute(read), write: absolute(write) },
    { read: [...file === undefined ? [] : [file.path], ...modules] },
  ]);
}

/** Implements `CliRuntime.plugins`. It refuses what a start would refuse, and starts nothing. */
async function pluginsOf(
  catalog: PluginCatalog,
  path: string | undefined,
  node: NodeConfig,
): Promise<ListedPlugin[]> {
  const file = path === undefined ? undefined : await findConfig(path);
  const declared = file === undefined ? {} : checkShape(file.value, `${file.path}: mycnet`);
  const config = mergeConfig(declared, { node });
  const baseDir = file === undefined ? Deno.cwd() : dirname(file.path);
  const entries = await resolveEntries(catalog, config, baseDir);
  checkDisabled(catalog, config, [file?.base]);
  catalog.checkNeeds(entries, config);
  const reasons = new Map(entries.map((it) => [it.id, it.reason]));
  return prepareEntries([...entries, { id: "node", plugin: control }]).map(({ id, plugin }) => ({
    id,
    plugin: plugin.name,
    provides: plugin.provides.id,
    reason: reasons.get(id),
  }));
}
