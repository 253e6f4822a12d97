/**
 * Type declarations for the npm packages: one for each entry point and for each file whose types
 * it refers to. The exports of those files must not name a bundled library in their types.
 */
import { join, posix } from "node:path";
import ts from "typescript";
import { entryPoints, root, write } from "./workspace.ts";

/** The modules of the protocols and the client, by the specifiers that import them. */
const members = new Map(
  Object.entries(entryPoints("protocols/"))
    .map(([name, path]) => [posix.join("@mycnet/protocols", name), path]),
).set("@mycnet/client", "client/mod.ts");

/**
 * Writes the declarations.
 * @param base the folder of the repository that `out` mirrors.
 * @param allowed the packages that declarations may import: those that users have installed.
 * @throws if a declaration imports another package.
 */
export async function writeDeclarations(
  entries: readonly string[],
  out: string,
  base: string,
  allowed: readonly string[],
): Promise<void> {
  const program = ts.createProgram(entries.map((it) => join(root, it)), {
    declaration: true,
    emitDeclarationOnly: true,
    noCheck: true, // `deno task check` does that.
    target: ts.ScriptTarget.ESNext,
    module: ts.ModuleKind.Preserve,
    types: [],
    paths: Object.fromEntries([...members].map(([name, path]) => [name, [join(root, path)]])),
  });
  const files = new Set(entries);
  for (const file of files) {
    let text = declarationOf(program, file);
    for (const { fileName: specifier, pos } of ts.preProcessFile(text).importedFiles.toReversed()) {
      if (specifier.startsWith("node:") || allowed.includes(specifier)) continue;
      const target = specifier.startsWith(".")
        ? posix.join(posix.dirname(file), specifier.replace(/\.js$/, ".ts"))
        : members.get(specifier);
      if (target === undefined) {
        throw new Error(`The types of ${file} import "${specifier}", which users do not have`);
      }
      files.add(target);
      const relative = posix.relative(posix.dirname(file), target).replace(/\.ts$/, ".js");
      const start = pos + '"'.length;
      text = text.slice(0, start) + (relative.startsWith(".") ? relative : `./${relative}`) +
        text.slice(start + specifier.length);
    }
    await write(join(out, posix.relative(base, file).replace(/\.ts$/, ".d.ts")), text);
  }
}

function declarationOf(program: ts.Program, file: string): string {
  const source = program.getSourceFile(join(root, file));
  if (source === undefined) throw new Error(`A declaration imports ${file}, which does not exist`);
  let text: string | undefined;
  const { diagnostics } = program.emit(source, (_path, emitted) => void (text = emitted));
  if (text !== undefined) return text;
  const reasons = diagnostics.map((it) => ts.flattenDiagnosticMessageText(it.messageText, "\n"));
  throw new Error(`${file} has no declaration: ${reasons.join("; ")}`);
}
