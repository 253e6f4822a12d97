/** Reads JSON documents that span lines, and explains why a text is not JSON. */
import { type TextLine, textOf } from "../../../core/mod.ts";
import { printable } from "../../output.ts";

const jsonString = /"[^"\\]*(?:\\.[^"\\]*)*"/g;

/** Returns why a text is not JSON, with an excerpt. The errors of a node quote nothing. */
export function syntaxProblem(text: string): string | undefined {
  try {
    JSON.parse(text);
    return undefined;
  } catch (error) {
    return printable(textOf(error).toWellFormed());
  }
}

/** Joins the lines of each object, as `mongoexport --pretty` and `jq` write them. */
export async function* joinDocuments(
  lines: AsyncIterable<TextLine>,
  maxLength: number,
): AsyncGenerator<TextLine> {
  let document: { readonly number: number; text: string } | undefined;
  let depth = 0;
  const unread = "The rest of the file was not read";
  for await (const line of lines) {
    // Without that line, nobody can tell where the next object starts.
    if ("problem" in line) return yield { ...line, problem: `${line.problem}. ${unread}` };
    if (document === undefined) document = { ...line };
    else document.text += ` ${line.text}`;
    for (const character of line.text.replace(jsonString, "")) {
      if (character === "{") depth++;
      if (character === "}") depth--;
    }
    if (depth <= 0) {
      yield document;
      document = undefined;
      depth = 0;
    } else if (document.text.length > maxLength) break;
  }
  if (document === undefined) return;
  const problem = `the object is never closed, or is longer than ${maxLength} bytes. ${unread}`;
  yield { number: document.number, problem };
}
