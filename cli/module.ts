/**
 * The application module that a command line names, as in `mycnet node app.ts`.
 *
 * Its default export is a function that is given the running node. If that returns something
 * disposable, such as a database that draining calls still need, it is disposed of after the node
 * has stopped.
 */
import { basename, dirname, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { didYouMean, importModule, MycnetError, textOf } from "../core/mod.ts";
import type { App } from "./runtime.ts";

/** Lists the names in a folder. Returns none if it cannot be read. */
async function namesIn(folder: string): Promise<string[]> {
  try {
    return (await Array.fromAsync(Deno.readDir(folder))).map(({ name }) => name);
  } catch {
    return [];
  }
}

/**
 * Returns the import specifier of a module.
 * @param module a path relative to `cwd`, or a specifier.
 * @throws `usage` if the file does not exist, suggesting the closest name.
 */
export async function moduleSpecifier(module: string, cwd: string): Promise<string> {
  if (/^(file|npm|jsr|https?):/.test(module)) return module;
  const path = resolve(cwd, module);
  let problem = "it is not a file";
  try {
    if ((await Deno.stat(path)).isFile) return pathToFileURL(path).href;
  } catch (error) {
    problem = error instanceof Deno.errors.NotFound
      ? `there is no such file${didYouMean(basename(path), await namesIn(dirname(path)))}`
      : textOf(error);
  }
  throw new MycnetError("usage", `the module ${path}: ${problem}`, {
    remedy: "Give the module's path, relative to the current folder.",
  });
}

/** Matches Deno's messages for an import that the active configuration cannot resolve. */
const unresolvedImport =
  /not a dependency|not prefixed with|lockfile is out of date|Could not (find|resolve)/;

/**
 * The application that a node is to run; undefined if there is none.
 * @param module a path, from `cwd`, or a specifier.
 * @param builtIn the application that this program was built with.
 * @throws `usage`, naming the module and what is wrong with it.
 */
export async function loadApp(
  module: string | undefined,
  cwd: string,
  builtIn: App | undefined,
): Promise<App | undefined> {
  if (module === undefined) return builtIn;
  refuseSecondApp(module, builtIn);
  const specifier = await moduleSpecifier(module, cwd);
  let loaded: unknown;
  try {
    loaded = await importModule(specifier);
  } catch (cause) {
    const remedy = unresolvedImport.test(textOf(cause))
      ? "Add the package and @mycnet/runtime to the project's package.json or deno.json, install " +
        "them, and start the node with `mycnet` or `deno run -A @mycnet/runtime`."
      : "Fix the module, and start the node again.";
    throw new MycnetError("usage", `${module} cannot be loaded: ${textOf(cause)}`, {
      cause,
      remedy,
    });
  }
  const { default: app } = loaded as { default?: unknown };
  if (typeof app === "function") return app as App;
  throw new MycnetError("usage", `${module} has no function as its default export`, {
    remedy: "Write: export default (node: Node) => { node.serve(...); };",
  });
}

/** @throws `usage` if a module is named although the program has an application built in. */
export function refuseSecondApp(module: string, builtIn: App | undefined): void {
  if (builtIn === undefined) return;
  throw new MycnetError("usage", `${module}: this program has its application built in`, {
    remedy: "Omit the module argument.",
  });
}

/** Returns an application's result if it is disposable. */
export function resourceOf(given: unknown): AsyncDisposable | Disposable | undefined {
  if (typeof given !== "object" || given === null) return undefined;
  const disposes = Symbol.asyncDispose in given || Symbol.dispose in given;
  return disposes ? given as AsyncDisposable | Disposable : undefined;
}
