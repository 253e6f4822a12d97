/**
 * Untrusted regular expressions, in Go's syntax, matched in linear time.
 *
 * Thirty characters can keep a backtracking engine such as JavaScript's busy for years, so any
 * sender of gossip could stall every node with one query. re2js, a port of the engine that Serf
 * agents use, takes at most (states × characters) steps. It does not bound compilation, though: 250
 * characters can take a third of a second. So the cost of compiling is estimated first, and `cost`
 * reports the total to callers that have a budget.
 */
import { RE2JS } from "re2js";
import { textOf } from "../text.ts";

/** The maximum length of an expression, in characters. */
const maxLength = 256;
/** The maximum estimated steps to compile an expression. */
const maxSteps = 1024;

/** Thrown for an invalid, unsupported or too expensive expression. */
export class RegexpError extends Error {
  /** Always `"RegexpError"`. */
  override name = "RegexpError";
}

/** A regular expression that runs in linear time. */
export class Regexp {
  readonly #compiled: RE2JS;
  readonly #steps: number;

  /**
   * Compiles an expression.
   * @throws {RegexpError} if it is invalid, unsupported or too long.
   */
  constructor(expression: string) {
    if (expression.length > maxLength) {
      throw new RegexpError(`it has more than ${maxLength} characters`);
    }
    this.#steps = unrolledLength(expression) + foldedCharacters(expression);
    if (!(this.#steps <= maxSteps)) {
      throw new RegexpError("its repeat counts or case-insensitive ranges are too large");
    }
    try {
      this.#compiled = RE2JS.compile(expression);
    } catch (cause) {
      throw new RegexpError(textOf(cause), { cause });
    }
  }

  /** Returns the worst-case steps to compile it and match a string of this length. */
  cost(characters: number): number {
    return this.#steps + this.#compiled.programSize() * (characters + 1);
  }

  /** True if the expression matches anywhere in the string. */
  test(text: string): boolean {
    return this.#compiled.matcher(text).find();
  }
}

/**
 * Matches one token: flags, a counted repetition, a class (even if unterminated), an escape or a
 * character.
 */
const tokens = /\(\?[\w-]*\)|\{(\d+),?(\d*)\}|\[\^?\]?(?:\\.|[^\\\]])*\]?|\\x\{\w*\}|\\.|./gs;

/** Returns the number of tokens in an expression with its counted repetitions expanded. */
function unrolledLength(expression: string): number {
  // Unicode classes are large tables. Quoting and POSIX classes would hide brackets from `tokens`.
  const unsupported = /\\[pPQ]|\[:.*:\]/s.exec(expression.replaceAll("\\\\", "x"));
  if (unsupported !== null) throw new RegexpError(`${unsupported[0]} is not supported`);
  const groupStarts: number[] = [];
  let length = 0;
  let operandStart = 0;
  for (const [token, least, most] of expression.matchAll(tokens)) {
    if (least !== undefined) {
      length += (length - operandStart) * (Math.max(1, Number(most || least)) - 1);
    } else if (token === "(") groupStarts.push(length);
    else if (token === ")") operandStart = groupStarts.pop() ?? 0;
    else if (!/^[(*+?]/.test(token)) operandStart = length;
    length++;
  }
  return length;
}

/**
 * Counts the characters in non-ASCII ranges of a case-insensitive expression. Compiling looks up
 * each of them.
 */
function foldedCharacters(expression: string): number {
  if (!/\(\?\w*i/.test(expression)) return 0;
  let count = 0;
  for (const [token] of expression.matchAll(tokens)) {
    for (const [, first, hex, last] of token.matchAll(/(?<=(.))-(?:\\x\{(\w+)|([^\0-~]))/gsu)) {
      count += Math.abs((last?.codePointAt(0) ?? parseInt(hex!, 16)) - first!.codePointAt(0)!);
    }
  }
  return count;
}
