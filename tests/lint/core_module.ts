/** The rules for core/mod.ts, through which higher layers import the kernel, contracts and kit. */
import { type Import, resolveRelative, type ScannedFile } from "./scan.ts";
import { type Finding, isTest } from "./tree.ts";

/** The module's path. */
export const coreModule = "core/mod.ts";

const parts = /^core\/(kernel|contracts|kit)\//;
const users = /^(core\/node|plugins|simulator|cli)\//;
/** The launcher loads this file, and must start fast and on any Deno. */
const launcherFile = "cli/memory_flags.ts";

function targetOf({ path }: ScannedFile, { specifier = "" }: Import): string {
  return specifier.startsWith(".") ? resolveRelative(path, specifier) : specifier;
}

/** Reports each import of a part by a file that should use the module. */
export function checkCoreImports(files: readonly ScannedFile[]): Finding[] {
  const checked = files.filter(({ path }) =>
    users.test(path) && !isTest(path) && path !== launcherFile
  );
  return checked.flatMap((file) =>
    file.imports.filter((it) => it.names.length > 0 && parts.test(targetOf(file, it)))
      .map(({ specifier, line }) => ({
        path: file.path,
        line,
        message: `imports "${specifier}": export the names from ${coreModule}, and import that`,
      }))
  );
}

/** Adds to each import of the module those of the parts that it uses, for rules about parts. */
export function withCoreParts(files: readonly ScannedFile[]): ScannedFile[] {
  const sources = files.filter(({ path }) => parts.test(path) && !isTest(path));
  const partsUsedBy = (ofModule: Import): Import[] =>
    sources.filter(({ exports }) => ofModule.names.some((name) => exports.includes(name)))
      .map(({ path }) => ({
        ...ofModule,
        specifier: ofModule.specifier!.replace(/mod\.ts$/, path.slice("core/".length)),
      }));
  return files.map((file) => {
    const ofModule = file.imports.filter((it) => targetOf(file, it) === coreModule);
    return { ...file, imports: [...file.imports, ...ofModule.flatMap(partsUsedBy)] };
  });
}
