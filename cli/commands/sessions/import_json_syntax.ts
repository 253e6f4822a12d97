/** Reads JSON documents that span lines, and explains why a text is not JSON. */
import { printableJson, type TextLine } from "../../../core/mod.ts";

const jsonString = /"[^"\\]*(?:\\.[^"\\]*)*"/g;
const excerptLength = 24;
/** What people take for JSON. The patterns apply to a text whose strings are emptied. */
const mistakes: readonly (readonly [RegExp, string])[] = [
  [/\b(ObjectId|ISODate|Number\w+)\(/, "this is the MongoDB shell's syntax; use mongoexport"],
  [/^\s*(\/\/|\/\*|#)|\s\/[/*]/m, "JSON has no comments"],
  [/['‘’“”]/, "JSON has only straight double quotes"],
  [/\b(NaN|Infinity|undefined)\b/, "JSON has no NaN, Infinity or undefined; write null"],
  [/\b(True|False|None|TRUE|FALSE|NULL)\b/, "write true, false and null"],
  [/,\s*([}\]]|$)/, "a comma has no value after it"],
];

/** Adds the text at an error's position, and its likely cause, to the parser's message. */
export function explainSyntax(text: string, message: string): string {
  const [, line, column] = /line (\d+) column (\d+)/.exec(message) ?? [];
  const rest = line && text.split("\n")[Number(line) - 1]?.slice(Number(column) - 1);
  const excerpt = rest ? `, at ${printableJson(rest.slice(0, excerptLength).toWellFormed())}` : "";
  const syntax = text.replace(jsonString, '""');
  const cause = mistakes.find(([pattern]) => pattern.test(syntax))?.[1];
  // The line of the file is named already.
  const said = text.includes("\n") ? message : message.replace("line 1 column", "column");
  return `${said}${excerpt}${cause === undefined ? "" : `: ${cause}`}`;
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
