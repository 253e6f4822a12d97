/**
 * Helpers for plugin configurations: durations (`"5s"`, `"100ms"`, `"2m"`, `"1h"`, `"1d"`, or
 * milliseconds), copying and comparing, and updating in place.
 */
import { z } from "zod";
import { MycnetError } from "./errors.ts";
import type { Needs, Scope } from "./plugin.ts";
import { sharedSchema } from "./shared_schemas.ts";

const unitsMs: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};

/** Matches a duration string. */
export const durationPattern: RegExp = /^\d+(?:\.\d+)?(?:ms|s|m|h|d)$/;

/** Converts a duration to ms. Returns undefined if `value` is not a valid duration. */
export function durationMs(value: number | string): number | undefined {
  if (typeof value === "number") return value >= 0 && Number.isFinite(value) ? value : undefined;
  if (!durationPattern.test(value)) return undefined;
  const unit = value.slice(value.search(/[a-z]/));
  // Rounded to the microsecond: "1.1s" is 1100 ms, not 1100.0000000000002.
  const ms = Math.round(Number.parseFloat(value) * unitsMs[unit]! * 1000) / 1000;
  return Number.isFinite(ms) ? ms : undefined;
}

/**
 * Converts a duration to ms.
 * @param name the field name for the error message, e.g. `"timeout"`.
 * @throws `invalid_argument` if `value` is not a valid duration.
 */
export function parseDuration(value: number | string, name = "duration"): number {
  const ms = durationMs(value);
  if (ms !== undefined) return ms;
  if (typeof value === "string" && /^\d+(\.\d+)?$/.test(value)) {
    const message = `${name}: "${value}" has no unit; write "${value}s" or "${value}ms"`;
    throw new MycnetError("invalid_argument", message);
  }
  // Only a program can pass a number, so a string's error does not suggest one.
  const forms = `"5s", "100ms", "2m", "1h"` +
    (typeof value === "string" ? ` or "7d"` : `, "7d" or a number of milliseconds`);
  throw new MycnetError(
    "invalid_argument",
    `${name}: ${JSON.stringify(value)} is not a duration; write ${forms}`,
  );
}

/** Formats a duration in the largest unit that is exact, e.g. `"90s"`. */
function durationText(ms: number): string {
  const [unit, size] = Object.entries(unitsMs).findLast(([, size]) => ms % size === 0) ?? ["ms", 1];
  return `${ms / size}${unit}`;
}

/** Bounds of a {@linkcode duration}, in ms, inclusive. */
export interface DurationBounds {
  /** Default 0. */
  readonly minMs?: number;
  /** Default: none. */
  readonly maxMs?: number;
}

// Every branch has the same message, because zod reports only the closest one.
const error = 'write a duration as "5s", "100ms", "2m", "1h" or a number of milliseconds';
/** Built once and shared by all duration fields. */
const writtenDuration = z.union([
  z.number({ error }).nonnegative({ error }),
  z.string({ error }).regex(durationPattern, { error }),
], { error });

/**
 * The result of {@linkcode duration}. It is the only public type that names a library, which
 * `deno doc --lint` accepts only with the tag below.
 * @internal
 */
export type DurationSchema = z.ZodPrefault<z.ZodType<number, number | string>>;

/**
 * A zod schema for a duration: `"5s"`, `"100ms"`, `"2m"`, `"1h"`, or a number of milliseconds. The
 * parsed value is in milliseconds.
 * @param initial the default value.
 */
export function duration(
  initial: number | string,
  bounds: DurationBounds = {},
): DurationSchema {
  return requiredDuration(bounds).prefault(initial);
}

/** Like {@linkcode duration}, without a default. Add `.optional()` where it may be left out. */
export function requiredDuration(
  { minMs = 0, maxMs = Infinity }: DurationBounds = {},
): z.ZodType<number, number | string> {
  return sharedSchema(`duration ${minMs} ${maxMs}`, () => durationBetween(minMs, maxMs));
}

function durationBetween(minMs: number, maxMs: number): z.ZodType<number, number | string> {
  return writtenDuration.transform((value, context) => {
    const ms = durationMs(value) ?? Infinity;
    if (ms >= minMs && ms <= maxMs) return ms;
    const least = minMs === 0 ? [] : [`at least ${durationText(minMs)}`];
    const most = maxMs === Infinity ? [] : [`at most ${durationText(maxMs)}`];
    context.addIssue(`must be ${[...least, ...most].join(" and ")}`);
    return z.NEVER;
  });
}

// Raw (unparsed) configurations are copied when they are applied and compared by content, so that a
// later edit of the caller's object counts as a change.

/** The maximum nesting depth. It also catches circular references. */
const maxDepth = 64;

/**
 * Deep-copies plain objects and arrays. Functions and class instances are kept by reference.
 * @throws RangeError if the value is nested too deeply.
 */
export function copyRaw(value: unknown, depth = 0): unknown {
  if (depth > maxDepth) {
    throw new RangeError(
      `must be nested at most ${maxDepth} levels deep, with no circular references`,
    );
  }
  if (Array.isArray(value)) return value.map((item) => copyRaw(item, depth + 1));
  if (!isPlain(value)) return value;
  return Object.fromEntries(
    Object.entries(value).map(([key, item]) => [key, copyRaw(item, depth + 1)]),
  );
}

/** Compares raw configurations deeply. Key order is ignored, and undefined equals absent. */
export function sameRaw(a: unknown, b: unknown): boolean {
  if (Object.is(a, b)) return true;
  if (Array.isArray(a)) {
    return Array.isArray(b) && a.length === b.length && a.every((item, at) => sameRaw(item, b[at]));
  }
  if (!isPlain(a) || !isPlain(b)) return false;
  const keys = new Set([...Object.keys(a), ...Object.keys(b)]);
  return [...keys].every((key) => sameRaw(own(a, key), own(b, key)));
}

function own(object: Record<string, unknown>, key: string): unknown {
  return Object.hasOwn(object, key) ? object[key] : undefined;
}

/** Returns the value at a key path, or undefined. */
export function valueAt(tree: unknown, path: readonly string[]): unknown {
  return path.reduce((value, key) => isPlain(value) ? own(value, key) : undefined, tree);
}

/** Returns a copy of a tree with the value at a key path replaced. Undefined removes the key. */
export function withValue(tree: unknown, path: readonly string[], value: unknown): unknown {
  if (path.length === 0) return value;
  if (valueAt(tree, path) === value) return tree;
  const [key, ...rest] = path;
  const copy = { ...(isPlain(tree) && tree), [key]: withValue(valueAt(tree, [key]), rest, value) };
  if (copy[key] === undefined) delete copy[key];
  return copy;
}

/** True if two configurations differ at most in the given fields. */
export function sameExcept<C extends object>(a: C, b: C, fields: readonly (keyof C)[]): boolean {
  const ignored = Object.fromEntries(fields.map((it) => [it, undefined]));
  return sameRaw({ ...a, ...ignored }, { ...b, ...ignored });
}

/** True for a plain object: not an array or a class instance. */
export function isPlain(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null || Array.isArray(value)) return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === Object.prototype || prototype === null;
}

/**
 * Returns a configuration object that is updated in place, nested objects included, so that the
 * plugin never restarts for a change of its own settings. Read it at each use; do not cache values.
 */
export function liveConfig<C extends object>(
  { config, onReconfigure }: Pick<Scope<C, Needs>, "config" | "onReconfigure">,
): C {
  const live = copyRaw(config) as C;
  onReconfigure((next) => {
    updateInPlace(live as Record<string, unknown>, next as Record<string, unknown>);
    return true;
  });
  return live;
}

function updateInPlace(live: Record<string, unknown>, next: Record<string, unknown>): void {
  for (const key of Object.keys(live)) if (!Object.hasOwn(next, key)) delete live[key];
  for (const [key, value] of Object.entries(next)) {
    const present = live[key];
    if (isPlain(present) && isPlain(value)) updateInPlace(present, value);
    else live[key] = copyRaw(value);
  }
}
