/**
 * Finds the user's project, and the arguments that make Deno run the project's copy of mycnet.
 *
 * Deno resolves all imports of a process by one configuration, which it looks up from the entry
 * module. So the entry module has to be the project's `@mycnet/runtime`: then the project's
 * deno.json or package.json, import map and lock file apply to the application and its plugins.
 *
 * The launcher (bin/mycnet.ts) runs this file under Node, and under Deno without an import map.
 * It may therefore import `node:` modules only.
 */
import { existsSync, readFileSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

/** The entry module of the npm package, relative to the package. */
export const packageEntry = "dist/npm/mod.js";

/** The unstable Deno features that a node uses, for projects whose deno.json lacks them. */
export const unstableFlags: readonly string[] = ["--unstable-net", "--unstable-no-legacy-abort"];

/** A project that depends on `@mycnet/runtime`. */
export interface Project {
  /** The folder with its deno.json or package.json. */
  readonly folder: string;
  /**
   * The arguments after `deno run <permissions>`; undefined until the dependencies are installed.
   */
  readonly entry: readonly string[] | undefined;
}

/** The commands that load a module of the user's. */
const loadingCommands = ["node", "dev", "join", "schema", "sim"];

/** `@mycnet/runtime` as a key: of `imports` in an import map, or of `dependencies`. */
const dependency = /"@mycnet\/runtime"\s*:/;

/**
 * The project that a command line is about: the nearest one that depends on `@mycnet/runtime`,
 * looked up from the application module, then from the configuration file, then from `cwd`.
 * @param args the arguments of `mycnet`.
 * @param configVariable the value of `MYCNET_CONFIG`.
 */
export function findProject(
  args: readonly string[],
  cwd: string,
  configVariable: string | undefined,
): Project | undefined {
  const paths = args.map((it) => it.startsWith("file:///") ? fileURLToPath(it) : it);
  const module = loadingCommands.includes(args[0])
    ? paths.find((it) => /\.[cm]?[jt]sx?$/.test(it) && existsSync(resolve(cwd, it)))
    : undefined;
  const files = [module, optionValue(args, "--config", "-c") ?? configVariable];
  const starts = [...files.flatMap((it) => it ? [dirname(resolve(cwd, it))] : []), cwd];
  for (const folder of starts.flatMap(ancestors)) {
    const project = projectIn(folder);
    if (project !== undefined) return project;
  }
  return undefined;
}

/** The root of the npm or Deno workspace that a project belongs to; else the project's folder. */
export function workspaceRoot(folder: string): string {
  const declares = (path: string) => /"workspaces?"\s*:/.test(textOf(path));
  return ancestors(folder).find((it) =>
    ["package.json", "deno.json", "deno.jsonc"].some((name) => declares(join(it, name)))
  ) ?? folder;
}

/** The value of an option, written as `--name value` or `--name=value`. */
export function optionValue(args: readonly string[], ...names: string[]): string | undefined {
  for (const [at, arg] of args.entries()) {
    if (names.includes(arg)) return args[at + 1];
    const name = names.find((it) => arg.startsWith(`${it}=`));
    if (name !== undefined) return arg.slice(name.length + 1);
  }
  return undefined;
}

/** A folder and those above it, nearest first. */
export function ancestors(folder: string): string[] {
  return dirname(folder) === folder ? [folder] : [folder, ...ancestors(dirname(folder))];
}

function projectIn(folder: string): Project | undefined {
  const config = ["deno.json", "deno.jsonc"].map((it) => join(folder, it)).find(existsSync);
  const flags = config === undefined ? [] : ["--config", config];
  if (dependency.test(textOf(join(folder, "package.json")))) {
    const installed = ancestors(folder)
      .filter((it) => basename(it) !== "node_modules")
      .map((it) => join(it, "node_modules/@mycnet/runtime", packageEntry))
      .find(existsSync);
    return { folder, entry: installed === undefined ? undefined : [...flags, installed] };
  }
  if (config === undefined || !dependency.test(importsOf(config))) return undefined;
  return { folder, entry: [...flags, "@mycnet/runtime"] };
}

/** The text of a deno.json and of the import map that it names, without line comments. */
function importsOf(config: string): string {
  const text = textOf(config).replace(/^\s*\/\/.*/gm, "");
  const importMap = /"importMap"\s*:\s*"([^"]+)"/.exec(text)?.[1];
  return importMap === undefined ? text : text + textOf(resolve(dirname(config), importMap));
}

/** The text of a file, decoded by its byte order mark; empty if it cannot be read. */
function textOf(path: string): string {
  try {
    const bytes = readFileSync(path);
    const encoding = bytes[0] === 0xff ? "utf-16le" : bytes[0] === 0xfe ? "utf-16be" : "utf-8";
    return new TextDecoder(encoding).decode(bytes);
  } catch {
    return "";
  }
}
