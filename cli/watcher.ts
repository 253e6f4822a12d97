/**
 * `mycnet node --watch`: runs the node as a child, and restarts it gracefully when a file that it
 * imports changes. Deno's own `--watch` is not used, because its process ignores SIGTERM once the program
 * in it has exited.
 *
 * A running node reloads its configuration by itself. One that has failed is restarted when its
 * configuration or any source file changes.
 */
import { parse } from "jsonc-parser";
import { dirname, join, resolve } from "node:path";
import { type Host, MycnetError, readTextSync } from "../core/mod.ts";
import { importedFiles } from "./import_graph.ts";
import type { Invocation } from "./program.ts";
import type { CliIo } from "./io.ts";
import { exitCodes } from "./output.ts";
import { ancestors, findProject, workspaceRoot } from "./project.ts";
import { watchSources } from "./source_files.ts";
import {
  endGroup,
  forwardStopRequests,
  runOnce,
  signalChild,
  type Supervision,
} from "./supervisor.ts";

/** Editors write a file in several steps; a restart waits this long for the rest, in ms. */
const settleMs = 100;
/** How long a node has to stop before a restart kills it, in ms. */
const stopTimeoutMs = 10_000;
/** How often the configuration of a failed node is compared, in ms. */
const configPollMs = 250;

/** The files whose changes restart a node. */
export interface WatchedFiles {
  /** The project's folder. Its source files are watched, and those of its workspace. */
  readonly folder: string;
  /** The paths at which the node's configuration may be. */
  readonly configPaths: readonly string[];
  /** The paths or URLs of the application's entry modules. */
  readonly modules: readonly string[];
}

/** The options of {@linkcode watch}. */
export interface WatchOptions extends Supervision, WatchedFiles {
  readonly host: Supervision["host"] & Pick<Host, "after" | "every">;
  /** The paths of `--env-file`, which a node reads only when it starts. */
  readonly envPaths?: readonly string[];
}

/**
 * Returns the files to watch for a command line's module and `--config`.
 * @throws `usage` in an executable.
 */
export function watchedFiles(
  io: CliIo,
  module: string | undefined,
  config: string | undefined,
  invocation?: Invocation,
): WatchedFiles {
  if (Deno.build.standalone) {
    throw new MycnetError("usage", "--watch: an executable has no source files to watch");
  }
  const folder = findProject(["node", module ?? ""], io.cwd, undefined)?.folder ?? io.cwd;
  const named = config ?? io.env("MYCNET_CONFIG");
  const bases = named === undefined
    ? ancestors(io.cwd).flatMap((it) => [join(it, "deno.json"), join(it, "deno.jsonc")])
    : [named];
  const overlay = io.env("MYCNET_CONFIG_OVERLAY");
  const paths = overlay === undefined ? bases : [...bases, overlay];
  const entries = [module, invocation?.isCustom ? invocation.entry : undefined];
  const modules = entries.filter((it) => it !== undefined).map((it) => locate(it, io.cwd));
  return { folder, modules, configPaths: paths.map((it) => resolve(io.cwd, it)) };
}

/** Runs a command again after each change, until asked to stop. Returns its last exit code. */
export async function watch(options: WatchOptions): Promise<number> {
  const { folder, configPaths, host, asked, note } = options;
  let child: Deno.ChildProcess | undefined;
  let isStopping = false;
  let wake = () => {};
  using _requests = forwardStopRequests({ host, asked }, () => child, () => {
    isStopping = true;
    wake();
  });
  while (true) {
    const woken = Promise.withResolvers<void>();
    wake = woken.resolve;
    const imported = importReader(options);
    let hasExited = false;
    // A broken module may hide its imports.
    const relevant = async () => hasExited ? undefined : await imported();
    using sources = watchSources(workspaceRoot(folder), folder, relevant);
    using variables = watchEnvFiles(options);
    const edited = Promise.race([sources.changed, variables.changed]);
    // Read before the start, so that a correction is noticed even while the node still fails.
    const config = textsOf(configPaths);
    const running = runOnce(options, (it) => void (child = it)).finally(() => endGroup(child));
    let changed = await Promise.race([edited, running.then(() => undefined)]);
    if (changed === undefined && !isStopping) {
      const { code, how } = await running;
      if (code === exitCodes.restart) continue;
      hasExited = true;
      const hasFailed = code !== exitCodes.ok;
      const what = hasFailed ? "a source file or its configuration" : "a source file";
      note(`The node stopped (${how}). It restarts when ${what} changes.`);
      const corrected = Promise.withResolvers<string>();
      using _polling = host.every(configPollMs, () => {
        if (hasFailed && textsOf(configPaths) !== config) corrected.resolve("The configuration");
      });
      const stopped = woken.promise.then(() => undefined);
      changed = await Promise.race([edited, corrected.promise, stopped]);
    }
    if (!isStopping) {
      note(`${changed} changed. Restarting the node.`);
      signalChild(child);
      using _deadline = host.after(stopTimeoutMs, () => signalChild(child, "SIGKILL"));
      await Promise.all([running, host.sleep(settleMs)]);
    }
    if (isStopping) return (await running).code;
  }
}

/** Polls the files, since they may be anywhere, and may not exist yet. */
function watchEnvFiles(
  { host, envPaths = [] }: WatchOptions,
): Disposable & { readonly changed: Promise<string> } {
  const { promise: changed, resolve } = Promise.withResolvers<string>();
  const polls = new DisposableStack();
  for (const path of envPaths) {
    const before = textsOf([path]);
    polls.use(host.every(configPollMs, () => {
      if (textsOf([path]) !== before) resolve(path);
    }));
  }
  return { changed, [Symbol.dispose]: () => polls.dispose() };
}

/** Returns a function that reads the imports on first use, and again if a reload adds a plugin. */
function importReader(options: WatchOptions): () => Promise<string[] | undefined> {
  const root = workspaceRoot(options.folder);
  let last: { readonly key: string; readonly files: Promise<string[] | undefined> } | undefined;
  return () => {
    const modules = [...options.modules, ...options.configPaths.flatMap(pluginModules)];
    const key = JSON.stringify(modules);
    if (last?.key !== key) last = { key, files: importedFiles({ ...options, modules, root }) };
    return last.files;
  };
}

function locate(module: string, folder: string): string {
  return /^(file|npm|jsr|https?):/.test(module) ? module : resolve(folder, module);
}

/** Returns the modules that a configuration file names as plugins. */
function pluginModules(path: string): string[] {
  try {
    const file = parse(readTextSync(path, { lossy: true }));
    const plugins = Object.values((file.mycnet ?? file).plugins ?? {});
    return plugins.map((it): string => Object(it).use ?? "")
      .filter((it) => /^(\.{0,2}\/|file:)/.test(it))
      .map((it) => locate(it, dirname(path)));
  } catch {
    return []; // The file is missing, or the node reports what is wrong with it.
  }
}

/** Reads the files that exist, to compare them later. */
function textsOf(paths: readonly string[]): string {
  const texts = paths.map((path) => {
    try {
      return readTextSync(path, { lossy: true });
    } catch {
      return undefined;
    }
  });
  return JSON.stringify(texts);
}
