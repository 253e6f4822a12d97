/**
 * All repository rules over a set of files, each as the sentence that must
 * hold. The workspace's own deno.json files are among the files.
 */
import { checkClientImports } from "./client_imports.ts";
import { checkCoreImports } from "./core_module.ts";
import { checkFeatureNames } from "./feature_names.ts";
import { checkFileReferences } from "./file_references.ts";
import { checkFolderCycles } from "./folder_cycles.ts";
import { checkImportedNames } from "./imported_names.ts";
import { checkCore, checkCycles, checkLayers, type Member } from "./layers.ts";
import house, { directReaders, impure } from "./plugin.ts";
import { scan } from "./scan.ts";
import { checkHeaders, checkIgnores, checkLock, checkWords } from "./text.ts";
import { type Finding, isCode, lineAt, type SourceFile } from "./tree.ts";

interface Config {
  readonly name: string;
  readonly exports: Readonly<Record<string, string>>;
  readonly imports?: Readonly<Record<string, string>>;
  readonly workspace?: readonly string[];
}

/**
 * The rules, by the sentences that they check.
 * @param needsPlugin selects the files to run the lint plugin on. Default: all.
 */
export function repositoryRules(
  files: readonly SourceFile[],
  needsPlugin: (file: SourceFile) => boolean = () => true,
): Record<string, () => Finding[]> {
  const config = (folder: string): Config =>
    JSON.parse(files.find(({ path }) => path === `${folder}deno.json`)!.text);
  const folders = ["", ...(config("").workspace ?? []).map((it) => `${it.replace(/^\.\//, "")}/`)];
  const members: Member[] = folders.map((folder) => ({ folder, ...config(folder) }));
  const packages = new Set(folders.flatMap((it) => Object.keys(config(it).imports ?? {})));
  const code = files.filter(isCode).map(scan);
  return {
    "a layer imports only lower layers, and no plugin imports another": () =>
      checkLayers(code, members, packages),
    "core implements no feature": () => checkCore(code),
    "higher layers import core as one module": () => checkCoreImports(code),
    "the layers beneath queues and workflows name neither": () => checkFeatureNames(files),
    "every imported name is exported": () => checkImportedNames(code, members),
    "nothing imports in a circle": () => checkCycles(code, members),
    "no folders of the data layer import each other in a circle": () => checkFolderCycles(code),
    "a client loads no code that hosts shards": () => checkClientImports(code),
    "clocks, timers and randomness are read in one file, and protocols/ is pure": () =>
      code.filter(needsPlugin).flatMap(({ path, text }) =>
        Deno.lint.runPlugin(house, path, text).map(({ message, range }) => ({
          path,
          line: lineAt(text, range[0]),
          message,
        }))
      ),
    "each file that is exempt from a rule exists": () =>
      [...impure, ...directReaders].filter(([path]) => !code.some((it) => it.path === path)).map((
        [path],
      ) => ({
        path,
        message: "is exempt from a rule and does not exist: strike it",
      })),
    "no machine's paths, no registry's host, nothing unfinished": () => checkWords(files),
    "the lock does not say where packages came from": () => checkLock(files),
    "a file of code begins by saying what it is for": () => checkHeaders(files),
    "a file that a comment names exists": () => checkFileReferences(files),
    "a lint rule is switched off only with a reason": () => checkIgnores(files),
  };
}
