/** Checks that the folders of the data layer can be read in order, from the lowest up. */
import { resolveRelative, type ScannedFile } from "./scan.ts";
import { type Finding, isTest } from "./tree.ts";

const checked = "plugins/data/";

/** For each folder: the folders beside it that it imports, each with an example. */
type Graph = Map<string, Map<string, string>>;

/**
 * Finds folders that import each other in a circle, types and `import()` included. A folder counts
 * with all that is in it, and the files directly in its parent count as one more folder.
 */
export function checkFolderCycles(files: readonly ScannedFile[]): Finding[] {
  const graph = graphOf(files);
  const findings: Finding[] = [];
  const done = new Set<string>();
  const visit = (folder: string, trail: readonly string[]): void => {
    if (done.has(folder)) return;
    for (const imported of graph.get(folder)?.keys() ?? []) {
      const steps = [...trail, folder];
      if (!steps.includes(imported)) {
        visit(imported, steps);
        continue;
      }
      const circle = steps.slice(steps.indexOf(imported));
      const examples = circle.map((it, at) => graph.get(it)!.get(circle[at + 1] ?? imported));
      const message = `is in a circle of folders (${examples.join(", ")}): ` +
        "move what they share into a folder beneath them";
      findings.push({ path: imported, message });
    }
    done.add(folder);
  };
  for (const folder of graph.keys()) visit(folder, []);
  return findings;
}

function graphOf(files: readonly ScannedFile[]): Graph {
  const graph: Graph = new Map();
  for (const { path, imports } of files) {
    if (!path.startsWith(checked) || isTest(path)) continue;
    for (const { specifier } of imports) {
      const target = specifier?.startsWith(".") ? resolveRelative(path, specifier) : "";
      if (!target.startsWith(checked)) continue;
      const from = folderBeside(path, target);
      const to = folderBeside(target, path);
      const example = `${path.slice(checked.length)} imports ${target.slice(checked.length)}`;
      if (from !== to) graph.getOrInsert(from, new Map()).set(to, example);
    }
  }
  return graph;
}

/** Returns the outermost folder of a file that does not hold another, or else `parent/*`. */
function folderBeside(path: string, other: string): string {
  const folders = path.split("/").slice(0, -1);
  const otherFolders = other.split("/").slice(0, -1);
  const at = folders.findIndex((it, depth) => it !== otherFolders[depth]);
  return at < 0 ? `${folders.join("/")}/*` : `${folders.slice(0, at + 1).join("/")}/`;
}
