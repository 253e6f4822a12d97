/** Checks that the source files which comments name exist. */
import { type Finding, isCode, isTest, lineAt, type SourceFile } from "./tree.ts";

/** A comment that starts its line, or a `//` comment after code. */
const comments = /^[ \t]*\/\*[^]*?\*\/|(?:^|[ \t])\/\/ .*/gm;
/** Code examples, which name the reader's files. */
const examples = /```[^]*?```/g;
/** A path to a source file. One that starts with `./` or is in quotes is a user's file. */
const references = /(?<![\w./"*<>-])\w[\w/-]*\.ts\b/g;

/** Reports each name that is not the end of some file's path. Tests are not checked. */
export function checkFileReferences(files: readonly SourceFile[]): Finding[] {
  const known = new Set(files.flatMap(({ path }) => {
    const parts = path.split("/");
    return parts.map((_, at) => parts.slice(at).join("/"));
  }));
  return files.filter((it) => isCode(it) && !isTest(it.path)).flatMap(({ path, text }) =>
    [...text.matchAll(comments)].flatMap(({ 0: comment, index }) =>
      (comment.replace(examples, "").match(references) ?? [])
        .filter((name) => !known.has(name))
        .map((name) => ({
          path,
          line: lineAt(text, index),
          message: `the comment names ${name}, which does not exist: correct the name`,
        }))
    )
  );
}
