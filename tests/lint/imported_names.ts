/** Tests are not type-checked, so a moved export would otherwise show only when a slow test runs. */
import { type Member, resolveImport } from "./layers.ts";
import type { Import, ScannedFile } from "./scan.ts";
import type { Finding } from "./tree.ts";

/** Finds imports of names that a file of the repository does not export. */
export function checkImportedNames(
  files: readonly ScannedFile[],
  members: readonly Member[],
): Finding[] {
  const byPath = new Map(files.map((it) => [it.path, it]));
  const targetOf = ({ path }: ScannedFile, { specifier = "" }: Import): ScannedFile | undefined =>
    byPath.get(resolveImport(members, path, specifier) ?? "");
  const mayExport = (file: ScannedFile | undefined, name: string): boolean =>
    file === undefined || name === "default" || file.exports.includes(name) ||
    file.imports.some((it) => it.exportsAll && mayExport(targetOf(file, it), name));
  return files.flatMap((file) =>
    file.imports.flatMap((it) =>
      it.names.filter((name) => !mayExport(targetOf(file, it), name)).map((name) => ({
        path: file.path,
        line: it.line,
        message: `${it.specifier} does not export ${name}`,
      }))
    )
  );
}
