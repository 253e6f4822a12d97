/** Parses JSON that users supply, with bounded nesting and errors that never quote the text. */
import { textOf } from "@mycnet/protocols/text";
import { MycnetError } from "../kernel/errors.ts";
import { jsonOr } from "./parsing.ts";
import { nulProblem } from "./text_input.ts";

/** The deepest nesting that is parsed: above that of any valid value, far below the stack's limit. */
export const maxNesting = 256;

/** The offset of the quote that ends the string starting at `start`, or the end of the text. */
function endOfString(text: string, start: number): number {
  let at = start + 1;
  while (at < text.length && text[at] !== '"') at += text[at] === "\\" ? 2 : 1;
  return at;
}

/** The offset of the last character of the comment at `start`; `start` if it is no comment. */
function endOfComment(text: string, start: number): number {
  const end = text[start + 1] === "/" ? "\n" : text[start + 1] === "*" ? "*/" : undefined;
  if (end === undefined) return start;
  const at = text.indexOf(end, start + 2);
  return at < 0 ? text.length : at + end.length - 1;
}

/**
 * Checks the nesting of JSON, with or without comments, before recursive code sees it.
 * @throws {SyntaxError} above {@linkcode maxNesting}.
 */
export function checkNesting(text: string): void {
  for (let at = 0, depth = 0; at < text.length; at++) {
    const char = text[at];
    if (char === '"') at = endOfString(text, at);
    else if (char === "/") at = endOfComment(text, at);
    else if (char === "]" || char === "}") depth = Math.max(0, depth - 1);
    else if ((char === "[" || char === "{") && ++depth > maxNesting) {
      throw new SyntaxError(`nested more than ${maxNesting} levels deep`);
    }
  }
}

/** The second parameter of `JSON.parse`, with access to the source of primitive values. */
export type Reviver = (
  key: string,
  value: unknown,
  context?: { readonly source?: string },
) => unknown;

/**
 * `JSON.parse` with errors that never quote the text. It does not limit nesting: use it only where
 * the next step does, and {@linkcode parseJsonInput} otherwise.
 * @throws {SyntaxError}
 */
export function parseJsonUnbounded(text: string, reviver?: Reviver): unknown {
  try {
    return JSON.parse(text, reviver);
  } catch (error) {
    // V8 quotes the text in this kind of error only.
    if (!textOf(error).endsWith("is not valid JSON")) throw error;
    throw new SyntaxError("unexpected character outside double quotes");
  }
}

/** Parses JSON from a user. @throws {SyntaxError} with the cause, and none of the text. */
export function parseJsonInput(text: string, reviver?: Reviver): unknown {
  checkNesting(text);
  return parseJsonUnbounded(text, reviver);
}

/**
 * Parses settings as deno.json has them: JSON with comments and trailing commas.
 * @param source names the input in errors, such as a path.
 * @throws `config_unreadable` for a syntax error; `config_invalid` for a `__proto__` key.
 */
export async function parseJsonc(text: string, source: string): Promise<unknown> {
  if (text.includes("\0")) throw new MycnetError("config_unreadable", `${source} ${nulProblem}`);
  try {
    checkNesting(text);
  } catch (cause) {
    throw new MycnetError("config_unreadable", `${source}: ${textOf(cause)}`, { cause });
  }
  // `JSON.parse` would accept a `__proto__` key, literal or escaped.
  const plain = /__proto__|\\u/.test(text) ? undefined : jsonOr(text, undefined);
  return plain ?? (await import("./jsonc.ts")).parseWithComments(text, source);
}
