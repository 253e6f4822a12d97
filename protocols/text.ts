/**
 * Converts any thrown value to a string for logs and error messages.
 *
 * A handler may throw anything: an object without a prototype, a revoked proxy, or an Error whose
 * `message` getter throws. Reporting a failure must not fail too, so these functions never throw.
 * Their results are short enough for a log line or a frame.
 */

/**
 * The maximum length of the results of {@linkcode textOf} and {@linkcode stackOf}, in UTF-16 code
 * units.
 */
export const maxTextLength = 8192;
/** The maximum number of properties shown of an object. */
const maxValues = 100;

/**
 * Describes any value: an error by its message, a string as it is, anything else as JSON or by its
 * type. Never throws, and truncates to {@linkcode maxTextLength}.
 *
 * @example
 * ```ts
 * import { textOf } from "@mycnet/protocols/text";
 * import assert from "node:assert/strict";
 * assert.equal(textOf(new Error("no such order")), "no such order");
 * assert.equal(textOf({ status: 400 }), '{"status":400}');
 * ```
 */
export function textOf(value: unknown): string {
  return truncate(attempt(() => rendered(value)) ?? "an unprintable value");
}

/**
 * Returns an error's stack if it has one, otherwise the result of {@linkcode textOf}. Never throws.
 */
export function stackOf(error: unknown): string {
  const stack = attempt(() => (error as { stack?: unknown } | null | undefined)?.stack);
  return typeof stack === "string" && stack !== "" ? truncate(stack) : textOf(error);
}

/**
 * Returns a well-formed text of at most `length` UTF-16 code units. If that cuts the text, it ends
 * in "…", so that no reader takes a part for the whole.
 */
export function shorten(text: string, length: number): string {
  const kept = text.length <= length ? text : `${text.slice(0, Math.max(0, length - 1))}…`;
  return kept.toWellFormed();
}

function rendered(value: unknown): string | undefined {
  if (typeof value === "string") return value;
  if (typeof value === "function") return `the function ${value.name || "without a name"}`;
  if (typeof value !== "object" || value === null) return String(value);
  const { message } = value as { message?: unknown };
  if (typeof message === "string" && (message !== "" || value instanceof Error)) {
    return message || String((value as Error).name);
  }
  let left = maxValues;
  return attempt(() =>
    JSON.stringify(value, (_key, it) => {
      if (left-- <= 0) return undefined;
      if (typeof it === "bigint") return String(it);
      return typeof it === "string" ? truncate(it) : it;
    })
  ) ?? Object.prototype.toString.call(value);
}

function truncate(text: string): string {
  return text.length <= maxTextLength ? text : `${text.slice(0, maxTextLength - 1)}…`;
}

function attempt<T>(work: () => T): T | undefined {
  try {
    return work();
  } catch {
    return undefined;
  }
}
