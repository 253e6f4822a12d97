/**
 * Turns each TypeScript block of the guides into a module for `deno task check`.
 *
 * A block that is marked `ignore` is an excerpt. It gets the names that it does not declare from
 * `surroundings/<page>.ts`, or else from `surroundings/common.ts`. With `within=f`, it holds the
 * members of an object, and is checked as `f({ ... })`. With `within=session`, they are options of
 * `defineSession`.
 */
import { existsSync } from "node:fs";
import { basename } from "node:path/posix";
import { lineAt, root, type SourceFile } from "../lint/tree.ts";

const surroundings = new URL("surroundings/", import.meta.url);

const codeBlock = /^ *```(tsx?)\b(.*)\n([^]*?)^ *```$/gm;
const exported = /^export (?:declare )?(?:(?:const|function) (\w+)|\{([^}]*)\})/gm;
const declared =
  /^(?:import(?: type)?|const|let|function|(?:await )?using) (?:(\w+)|\{([^}]*)\})/gm;
const jsxPragmas =
  "/** @jsxRuntime automatic */ /** @jsxImportSource react */ /** @jsxImportSourceTypes @types/react */";

/** The names in a pattern's matches, each of which has one name or a list. */
function namesIn(code: string, pattern: RegExp): string[] {
  return [...code.matchAll(pattern)]
    .flatMap(([, name, list]) => (name ?? list).match(/\w+/g) ?? [])
    .filter((name) => name !== "type");
}

/** The imports that an excerpt needs, on one line. */
function importsFor(page: string, code: string): string {
  const missing = new Set(code.match(/\w+/g));
  for (const name of namesIn(code, declared)) missing.delete(name);
  let imports = "";
  for (const file of [page, "common"]) {
    const url = new URL(`${file}.ts`, surroundings);
    if (!existsSync(url)) continue;
    const names = namesIn(Deno.readTextFileSync(url), exported).filter((it) => missing.has(it));
    for (const name of names) missing.delete(name);
    imports += `import { ${names.join(", ")} } from "${url}"; `;
  }
  return imports;
}

/** Completes an excerpt that has only the members of an object. */
function enclose(block: string, within: string | undefined): string {
  if (within === undefined) return block;
  if (within === "session") return `defineSession("ticket", { ...ticketOptions, ${block} });`;
  return `${within}({ ${block} });`;
}

/** Replaces each import alias that a page adds with `deno add` by the package that it stands for. */
function withoutAliases(code: string, pageText: string): string {
  for (const [, alias, name] of pageText.matchAll(/deno add ([\w-]+)@npm:(@?[^@\s`]+)/g)) {
    code = code.replaceAll(`from "${alias}"`, `from "${name}"`);
  }
  return code;
}

/** A page's blocks as modules. Each line keeps its number, so that errors point into the page. */
function modulesOf({ path, text }: SourceFile): SourceFile[] {
  const page = basename(path, ".md").replaceAll("-", "_");
  return Array.from(text.matchAll(codeBlock), ({ 1: language, 2: flags, 3: block, index }) => {
    const line = lineAt(text, index);
    const within = /\bwithin=(\w+)/.exec(flags)?.[1];
    const code = withoutAliases(enclose(block, within), text)
      .replaceAll('from "../../', `from "${root}`)
      .replace(/from "\.\/\w+\.ts"/g, `from "${surroundings}${page}.ts"`) // The reader's own file.
      .replaceAll('from "npm:', 'from "'); // The version in deno.json.
    const pragmas = language === "tsx" ? jsxPragmas : "";
    const imports = /\bignore\b/.test(flags) ? importsFor(page, code) : "";
    return {
      path: `${page}_${line}.${language}`,
      text: pragmas + imports + "\n".repeat(line) + code,
    };
  });
}

/** Writes the blocks of the guides among `files` to a folder, and returns their paths. */
export function writeGuideBlocks(files: readonly SourceFile[], folder: string): string[] {
  const modules = files.filter(({ path }) => path.startsWith("docs/guides/")).flatMap(modulesOf);
  if (modules.length === 0) throw new Error("the guides have no TypeScript blocks");
  for (const { path, text } of modules) Deno.writeTextFileSync(`${folder}/${path}`, text);
  return modules.map(({ path }) => `${folder}/${path}`);
}
