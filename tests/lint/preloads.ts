/** Keeps the lists of plugins/preload/ equal to what their importers load. */
import { relative } from "node:path/posix";
import { coreModule } from "./core_module.ts";
import { resolveRelative, type ScannedFile } from "./scan.ts";
import type { Finding } from "./tree.ts";

const preloadFolder = "plugins/preload/";

/** Each list by its importer, in the order in which a node loads them. */
const lists = {
  "mod.ts": `${preloadFolder}entry.ts`,
  "plugins/base_plugins.ts": `${preloadFolder}base.ts`,
  "plugins/state_plugins.ts": `${preloadFolder}state.ts`,
};

/** Reports each line that a list lacks or should not have. */
export function checkPreloads(files: readonly ScannedFile[]): Finding[] {
  const byPath = new Map(files.map((it) => [it.path, it]));
  const importsOf = (path: string): Set<string> => loadedBy(byPath.get(path));
  const lineOf = (module: string): string =>
    `import "${byPath.has(module) ? relative(preloadFolder, module) : module}";`;
  const findings: Finding[] = [];
  // The core module is a list itself.
  let loaded = importsOf(coreModule);
  for (const [importer, path] of Object.entries(lists)) {
    const direct = importsOf(importer);
    direct.delete(path);
    const all = new Set(direct);
    for (const module of all) importsOf(module).forEach((it) => all.add(it));
    const wanted = all.difference(direct).difference(loaded);
    const listed = importsOf(path);
    for (const module of wanted.difference(listed)) {
      findings.push({ path, message: `add ${lineOf(module)}` });
    }
    for (const module of listed.difference(wanted)) {
      findings.push({ path, message: `remove ${lineOf(module)}` });
    }
    loaded = loaded.union(all);
  }
  return findings;
}

/** Returns the paths of the files, and the names of the packages, that load with a file. */
function loadedBy(file: ScannedFile | undefined): Set<string> {
  if (file === undefined) return new Set();
  const specifiers = file.imports.filter((it) => !it.typeOnly && !it.dynamic)
    .map((it) => it.specifier!);
  return new Set(specifiers.map((it) => it.startsWith(".") ? resolveRelative(file.path, it) : it));
}
