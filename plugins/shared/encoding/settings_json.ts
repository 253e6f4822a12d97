/** Parses settings as deno.json has them: JSON with comments and trailing commas. */
import { parseJsonInput } from "../../../core/mod.ts";

// Each pattern matches strings too, and skips them. An unterminated string or comment matches to
// the end, which keeps the search linear, and is left for the parser to refuse.
const stringOrComment = /"(?:[^"\\]|\\.)*"?|(\/\/[^\r\n]*|\/\*[^]*?\*\/)|\/\*[^]*/g;
const stringOrTrailingComma = /"(?:[^"\\]|\\.)*"?|[[{]\s*,|(,)(?=\s*[\]}])/g;

/** Replaces the first group with spaces, so that errors keep their line and column. */
function blank(match: string, group: string | undefined): string {
  return group === undefined ? match : match.replace(/[^\n]/g, " ");
}

/** Parses a user's settings. @throws {SyntaxError} with the cause, and none of the text. */
export function parseSettings(text: string): unknown {
  return parseJsonInput(text.replace(stringOrComment, blank).replace(stringOrTrailingComma, blank));
}
