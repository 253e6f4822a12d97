/**
 * Merges the chunks that a node loads at its start.
 *
 * `deno bundle` makes one chunk for each combination of `import()` targets that share code. A node
 * would load over 200 of them, and Deno's work for each file is a quarter of the start. Here the
 * same rule is applied to a few groups of modules instead, so a program still loads only about the
 * code that it needs.
 */
import { join } from "node:path";
import { type GetModuleInfo, rollup } from "rollup";
import { write } from "./workspace.ts";

/** The input of {@linkcode mergeChunks}. Module paths are relative to `from`. */
export interface MergeOptions {
  /** The folder with the output of `deno bundle`. */
  readonly from: string;
  readonly to: string;
  /** The public entry points, which keep their paths. */
  readonly entries: readonly string[];
  /** The modules that a node loads. Only these and their static imports are merged. */
  readonly started: readonly string[];
  /** Named groups of modules. Two files are merged only if the same groups import them. */
  readonly groups: Readonly<Record<string, readonly string[]>>;
}

/** Returns the files and their transitive static imports. */
function withImports(files: readonly string[], infoOf: GetModuleInfo): Set<string> {
  const all = new Set(files);
  for (const file of all) for (const id of infoOf(file)?.importedIds ?? []) all.add(id);
  return all;
}

/** V8 stores a source with two bytes per character if a single one needs them. */
function toAscii(code: string): string {
  return code.replace(
    /[\u0080-\uffff]/g,
    (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/**
 * Creates constant errors without a stack. To capture one while a module loads, V8 parses the whole
 * file again, because the code cache has no source positions.
 */
function withoutLoadStacks(code: string): string {
  return code.replace(
    /^var [\w$]+ = new \w*Error\(.*\);$/gm,
    "{ const limit = Error.stackTraceLimit; Error.stackTraceLimit = 0; $& " +
      "Error.stackTraceLimit = limit; }",
  );
}

/** Writes the bundle again, with fewer files. */
export async function mergeChunks(options: MergeOptions): Promise<void> {
  const { from, to, entries, started, groups } = options;
  let infoOf: GetModuleInfo;
  await using bundle = await rollup({
    input: Object.fromEntries(entries.map((it) => [it.replace(/\.js$/, ""), join(from, it)])),
    external: (id, importer, isResolved) => !!importer && !isResolved && !id.startsWith("."),
    treeshake: false,
    plugins: [{
      name: "graph",
      buildEnd() {
        infoOf = this.getModuleInfo;
      },
    }],
  });
  const reach = (files: readonly string[]) =>
    withImports(files.map((it) => join(from, it)), infoOf);
  const merged = reach(started);
  const reached = Object.entries(groups).map(([name, files]) => ({ name, files: reach(files) }));
  const { output } = await bundle.generate({
    hoistTransitiveImports: false,
    minifyInternalExports: false,
    generatedCode: "es2015",
    manualChunks(id) {
      // An entry point keeps its own file, and so its `import.meta`.
      if (!merged.has(id) || infoOf(id)!.isEntry) return undefined;
      return ["node", ...reached.filter((it) => it.files.has(id)).map((it) => it.name)].join("-");
    },
  });
  for (const file of output) {
    if (file.type !== "chunk") continue;
    await write(join(to, file.fileName), toAscii(withoutLoadStacks(file.code)));
  }
}
