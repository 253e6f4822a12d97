/**
 * Turns the code blocks of the pages and of doc comments into modules. `deno test --doc` would load
 * the runtime once for each block, and type-check it a second time.
 *
 * A block must import all that it uses. One that is marked `ignore` is left out.
 */
import { isCode, lineAt, root, type SourceFile } from "../lint/tree.ts";
import { isTestFile } from "../ci/suites.ts";

/** A code block that has been written to a file. */
export interface DocExample {
  /** Where it is printed, as `path:line`. */
  readonly source: string;
  /** The absolute path of its module. */
  readonly path: string;
}

const codeBlock = /^ *```(tsx?|js)\b(.*)\n([^]*?)^ *```$/gm;
const relativeImport = /\bfrom "(\.\.?\/[^"]+)"/g;

/** Returns the Markdown of a file, on the same lines. In code, that is the doc comments. */
function markdownOf(file: SourceFile): string {
  if (file.path.endsWith(".md")) return file.text;
  if (!isCode(file) || isTestFile(file.path)) return "";
  return file.text.split("\n").map((line) => /^ *\* ?(.*)/.exec(line)?.[1] ?? "").join("\n");
}

function writeExamplesOf(file: SourceFile, folder: string): DocExample[] {
  const markdown = markdownOf(file);
  const blocks = [...markdown.matchAll(codeBlock)].filter((it) => !/\bignore\b/.test(it[2]));
  const base = new URL(file.path, root);
  return blocks.map(({ 1: language, 3: block, index }) => {
    const line = lineAt(markdown, index);
    const path = `${folder}/${file.path.replaceAll(/\W/g, "_")}_${line}.${language}`;
    const code = block.replace(relativeImport, (_, it) => `from "${new URL(it, base)}"`);
    // Each line keeps its number, so that errors point into the source.
    Deno.writeTextFileSync(path, `export {};${"\n".repeat(line)}${code}`);
    return { source: `${file.path}:${line}`, path };
  });
}

/** Writes the examples in `files` to a folder. */
export function writeDocExamples(files: readonly SourceFile[], folder: string): DocExample[] {
  return files.flatMap((file) => writeExamplesOf(file, folder));
}
