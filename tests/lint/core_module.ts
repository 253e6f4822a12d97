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

/** Reports imports that bypass the module, and those that hide which parts they use. */
export function checkCoreImports(files: readonly ScannedFile[]): Finding[] {
  const checked = files.filter(({ path }) =>
    users.test(path) && !isTest(path) && path !== launcherFile
  );
  const findings: Finding[] = [];
  for (const file of checked) {
    for (const it of file.imports) {
      const say = (message: string) => findings.push({ path: file.path, line: it.line, message });
      const target = targetOf(file, it);
      const isNamed = it.names.length > 0;
      if (isNamed && parts.test(target)) {
        say(`imports "${target}": export the names from ${coreModule}, and import that`);
      } else if (!isNamed && target === coreModule) {
        say(`takes ${coreModule} whole: import names from it, or re-export them from their file`);
      }
    }
  }
  return findings;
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
