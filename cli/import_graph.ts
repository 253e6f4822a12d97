/** Finds the files that a node imports, with `deno info`, so that `--watch` can ignore the others. */
import { sep } from "node:path";
import { fileURLToPath } from "node:url";
import { decodeText, type Host, readTextSync } from "../core/mod.ts";
import { optionValue } from "./project.ts";

/** How long `deno info` may take, in ms. It may try to download a new dependency. */
const timeoutMs = 10_000;
/** Matches code that loads a module whose name is not known until it runs. */
const computedImport = /\bnew Worker\(|\brequire\(|\bimport\((?!\s*["'][^"']*["']\s*[,)])/;

/** The part of the output of `deno info --json` that is read. */
interface ModuleGraph {
  readonly roots: readonly string[];
  readonly redirects: Readonly<Record<string, string>>;
  readonly modules: readonly {
    readonly specifier: string;
    /** An import of types only has no `code`. */
    readonly dependencies?: readonly { readonly code?: { readonly specifier?: string } }[];
  }[];
}

/** The options of {@linkcode importedFiles}. */
export interface GraphOptions {
  readonly host: Pick<Host, "after">;
  /** The paths or URLs of the modules that the node loads. */
  readonly modules: readonly string[];
  /** The node's command line, whose flags decide how imports resolve. */
  readonly command: readonly string[];
  /** The project's folder. */
  readonly folder: string;
  /** The folder outside of which files are left out. */
  readonly root: string;
}

/** Returns the paths of the imported files, also of missing ones, or undefined if it cannot tell. */
export async function importedFiles(options: GraphOptions): Promise<string[] | undefined> {
  try {
    const graphs = await Promise.all(options.modules.map((it) => readGraph(it, options)));
    const files = graphs.flatMap(reachableFiles).flatMap((it) => [it, realPathOf(it)]);
    const own = [...new Set(files)].filter((it) =>
      it.startsWith(options.root + sep) && !it.includes(`${sep}node_modules${sep}`)
    );
    return own.some(hasComputedImport) ? undefined : own;
  } catch {
    return undefined;
  }
}

async function readGraph(
  module: string,
  { command, folder, host }: GraphOptions,
): Promise<ModuleGraph> {
  const denoFlags = command.slice(0, command.indexOf("node"));
  const flags = ["--config", "--import-map", "--lock"].flatMap((name) => {
    const value = optionValue(denoFlags, name);
    return value === undefined ? [] : [`${name}=${value}`];
  });
  const timeout = new AbortController();
  using _timer = host.after(timeoutMs, () => timeout.abort());
  const { stdout } = await new Deno.Command(Deno.execPath(), {
    args: ["info", "--json", ...flags, ...denoFlags.filter((it) => it === "--no-lock"), module],
    cwd: folder,
    signal: timeout.signal,
  }).output();
  return JSON.parse(decodeText(stdout, "the output of deno info"));
}

function reachableFiles({ roots, redirects, modules }: ModuleGraph): string[] {
  const dependencies = new Map(modules.map((it) => [it.specifier, it.dependencies]));
  const reached = new Set(roots);
  for (const specifier of reached) {
    if (specifier in redirects) reached.add(redirects[specifier]);
    for (const { code } of dependencies.get(specifier) ?? []) {
      if (code?.specifier !== undefined) reached.add(code.specifier);
    }
  }
  return [...reached].filter((it) => it.startsWith("file:")).map((it) => fileURLToPath(it));
}

function realPathOf(path: string): string {
  try {
    return Deno.realPathSync(path);
  } catch {
    return path; // It is missing.
  }
}

function hasComputedImport(path: string): boolean {
  try {
    return computedImport.test(readTextSync(path, { lossy: true }));
  } catch {
    return false; // It is missing.
  }
}
