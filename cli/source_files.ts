/** Notices changes of a project's source files, for `mycnet node --watch`. */
import { parse, type ParseError } from "jsonc-parser";
import { basename, dirname, join, sep } from "node:path";
import { MycnetError, readTextSync, textOf } from "../core/mod.ts";

const sourceFile = /^[^.].*\.[cm]?[jt]sx?$/;
const denoConfig = /^deno\.jsonc?$/;
const skippedFolder = /^(\.|(node_modules|dist|coverage)$)/;

/** Lists a folder's entries, without skipped subfolders. Returns none if it cannot be read. */
function entriesOf(folder: string): Deno.DirEntry[] {
  try {
    return Array.from(Deno.readDirSync(folder))
      .filter(({ name, isDirectory }) => !(isDirectory && skippedFolder.test(name)));
  } catch {
    return [];
  }
}

/** Returns a folder's deno.json without the `mycnet` key, which the node reloads by itself. */
function denoSettings(folder: string): string | undefined {
  const files = entriesOf(folder).filter(({ name }) => denoConfig.test(name));
  try {
    const texts = files.map(({ name }) => readTextSync(join(folder, name), { lossy: true }));
    if (texts.length === 0 || !texts.every(isWhole)) return undefined;
    return JSON.stringify(texts.map((it) => ({ ...parse(it), mycnet: undefined })));
  } catch {
    return undefined; // The file is being replaced.
  }
}

/** An editor that saves in place empties the file first. */
function isWhole(text: string): boolean {
  const errors: ParseError[] = [];
  parse(text, errors, { allowTrailingComma: true });
  return errors.length === 0;
}

function holdsSources(folder: string): boolean {
  return entriesOf(folder).some(({ name, isDirectory }) =>
    isDirectory ? holdsSources(join(folder, name)) : sourceFile.test(name)
  );
}

/**
 * Watches a folder. `changed` resolves with the path of the first imported file that changes, or of
 * a folder with one. The project's package.json and deno.json count too.
 * @param imported returns the imported files, or undefined if any source file may be one.
 * @param project the folder below or at `root` whose deno.json counts.
 * @throws `usage` if the system refuses the watches.
 */
export function watchSources(
  root: string,
  project: string,
  imported: () => Promise<readonly string[] | undefined>,
): Disposable & { readonly changed: Promise<string> } {
  const watchers = new DisposableStack();
  const { promise: changed, resolve, reject } = Promise.withResolvers<string>();
  const settings = denoSettings(project);
  const watched = new Set<string>();
  const read = async (watcher: Deno.FsWatcher) => {
    for await (const { kind, paths } of watchers.use(watcher)) {
      if (kind === "access" || watchers.disposed) continue;
      for (const path of paths.filter((it) => !isSkipped(root, it))) {
        if (dirname(path) === root) watchSubfolders();
        if (denoConfig.test(basename(path))) {
          const current = denoSettings(project);
          if (current === undefined) continue;
          if (current !== settings) resolve(path);
        }
        if ([root, project].some((it) => path === join(it, "package.json"))) resolve(path);
        const hasAppeared = kind === "create" || kind === "rename";
        const isSource = sourceFile.test(basename(path)) || hasAppeared && holdsSources(path);
        if (watchers.disposed || !isSource && !path.endsWith(".json")) continue;
        const files = await imported();
        const isManifest = basename(path) === "package.json";
        const affected = isManifest ? dirname(path) : path;
        const isImported = files?.some((it) => it === affected || it.startsWith(affected + sep));
        if (isImported ?? (isSource || isManifest)) resolve(path);
      }
    }
  };
  // One recursive watch of the root would take a kernel watch for each folder in node_modules.
  const watchSubfolders = () => {
    const folders = entriesOf(root).filter((it) => it.isDirectory).map((it) => join(root, it.name));
    const added = folders.filter((it) => !watched.has(it));
    watched.clear();
    for (const folder of folders) watched.add(folder);
    try {
      if (added.length > 0) read(Deno.watchFs(added)).catch(reject);
    } catch (error) {
      if (!(error instanceof Deno.errors.NotFound)) throw error;
      // A folder was removed again. That causes another event, which retries the others.
      for (const folder of added) watched.delete(folder);
    }
  };
  try {
    read(Deno.watchFs(root, { recursive: false })).catch(reject);
    watchSubfolders();
  } catch (cause) {
    watchers.dispose();
    throw new MycnetError("usage", `--watch: ${root} cannot be watched: ${textOf(cause)}`, {
      cause,
      remedy: "Keep the application in a folder of its own, or raise fs.inotify.max_user_watches.",
    });
  }
  return { changed, [Symbol.dispose]: () => watchers.dispose() };
}

function isSkipped(root: string, path: string): boolean {
  return path.slice(root.length).split(/[\\/]/).some((name) => skippedFolder.test(name));
}
