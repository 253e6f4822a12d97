/**
 * Parses JSON with comments. It is loaded on demand, because its library is slow to load and most
 * files are plain JSON.
 */
import { parse, type ParseError, printParseErrorCode, visit } from "jsonc-parser";
import { MycnetError } from "../kernel/errors.ts";

/** Line and column, from 1, of an offset. */
function position(text: string, offset: number): string {
  const before = text.slice(0, offset).split("\n");
  return `${before.length}:${before[before.length - 1].length + 1}`;
}

/** `"PropertyNameExpected"` as `"property name expected"`. */
function words(code: string): string {
  return code.replaceAll(/(?!^)[A-Z]/g, (letter) => ` ${letter}`).toLowerCase();
}

/** The offset of a `__proto__` key, which the parser would make the prototype and so lose. */
function prototypeKey(text: string): number | undefined {
  let found: number | undefined;
  visit(text, {
    onObjectProperty(name, offset) {
      if (name === "__proto__") found ??= offset;
    },
  }, { allowTrailingComma: true });
  return found;
}

/**
 * Parses a text.
 * @throws `config_unreadable` for a syntax error; `config_invalid` for a `__proto__` key.
 */
export function parseWithComments(text: string, path: string): unknown {
  const errors: ParseError[] = [];
  const whole = parse(text, errors, { allowTrailingComma: true }) as unknown;
  if (errors.length > 0) {
    const { error, offset } = errors[0];
    throw new MycnetError(
      "config_unreadable",
      `${path}:${position(text, offset)}: ${words(printParseErrorCode(error))}`,
      { remedy: "Correct the JSON at that line and column. Comments are allowed." },
    );
  }
  const prototype = prototypeKey(text);
  if (prototype !== undefined) {
    throw new MycnetError(
      "config_invalid",
      `${path}:${position(text, prototype)}: unknown key "__proto__"`,
    );
  }
  return whole;
}
