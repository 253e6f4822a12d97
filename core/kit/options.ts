/** Checks the options of public methods, because `deno run` checks no types. */
import { durationMs } from "../kernel/config.ts";
import { MycnetError } from "../kernel/errors.ts";
import { didYouMean } from "../kernel/nearest.ts";
import { unknownKey } from "../kernel/schema.ts";

/** What one option accepts. `undefined` always counts as absent. */
export interface OptionRule {
  /** Completes the sentence "must be ...". */
  readonly expected: string;
  accepts(value: unknown): boolean;
}

/** A rule for every option of `T`, so that the type checker notices a missing one. */
export type OptionRules<T> = { readonly [K in keyof T]-?: OptionRule };

type OptionKind =
  | "boolean"
  | "count"
  | "delegated"
  | "duration"
  | "function"
  | "number"
  | "object"
  | "signal"
  | "string"
  | "strings";

/** Rules for common kinds of option. */
export const option: Readonly<Record<OptionKind, OptionRule>> = {
  boolean: { expected: "true or false", accepts: (it) => typeof it === "boolean" },
  count: {
    expected: "an integer of at least 1",
    accepts: (it) => Number.isSafeInteger(it) && it as number >= 1,
  },
  // The code that reads the option checks it, with a more specific message.
  delegated: { expected: "valid", accepts: () => true },
  duration: {
    expected: 'a duration such as "5s", or a number of milliseconds',
    accepts: (it) =>
      (typeof it === "number" || typeof it === "string") && durationMs(it) !== undefined,
  },
  function: { expected: "a function", accepts: (it) => typeof it === "function" },
  number: { expected: "a number", accepts: (it) => typeof it === "number" && !Number.isNaN(it) },
  object: {
    expected: "a plain object",
    accepts: (it) => typeof it === "object" && it !== null && !(Symbol.iterator in it),
  },
  signal: {
    expected: "an AbortSignal",
    // By shape, so that polyfills pass.
    accepts: (it) => typeof (it as AbortSignal | null)?.aborted === "boolean",
  },
  string: { expected: "a string", accepts: (it) => typeof it === "string" },
  strings: {
    expected: "an array of strings",
    accepts: (it) =>
      (Array.isArray(it) || it instanceof Set) && [...it].every((it) => typeof it === "string"),
  },
};

/** A rule that accepts only the given strings. */
export function oneOf(values: readonly string[]): OptionRule {
  return {
    expected: `one of ${values.map((it) => `"${it}"`).join(", ")}`,
    accepts: (it) => values.includes(it as string),
  };
}

/** A rule that accepts an object whose members pass these rules. */
export function objectWith<T extends object>(rules: NoInfer<OptionRules<T>>): OptionRule {
  const members = Object.entries<OptionRule>(rules).map(([key, it]) => `"${key}" (${it.expected})`);
  return {
    expected: `an object with no other keys than ${members.join(", ")}`,
    accepts: (it) => findProblem(it, rules) === undefined,
  };
}

/** The same rules, but `null` passes too: programs use it for an absent option. */
export function nullable<T>(rules: NoInfer<OptionRules<T>>): OptionRules<T> {
  const entries = Object.entries<OptionRule>(rules).map(([key, { expected, accepts }]) => [
    key,
    { expected, accepts: (it: unknown) => it === null || accepts(it) },
  ]);
  return Object.fromEntries(entries);
}

/** Like {@linkcode validateStrictly}, for options that may be absent. */
export function validateOptions<T extends object>(
  method: string,
  options: T | undefined,
  rules: NoInfer<OptionRules<T>>,
): void {
  if (options !== undefined) validateStrictly(method, options, rules);
}

/**
 * Validates an options argument.
 * @param method the name that the caller knows, such as `store.set`.
 * @throws `code`, for a malformed value or an unknown name.
 */
export function validateStrictly<T extends object>(
  method: string,
  options: T,
  rules: NoInfer<OptionRules<T>>,
  code: "invalid_argument" | "config_invalid" = "invalid_argument",
): void {
  const problem = findProblem(options, rules);
  if (problem === undefined) return;
  if (code === "invalid_argument") throw invalidOption(method, problem);
  throw new MycnetError(code, `${method}: ${problem}`);
}

function findProblem(
  options: unknown,
  rules: Readonly<Record<string, OptionRule>>,
): string | undefined {
  if (typeof options !== "object" || options === null || Array.isArray(options)) {
    return "the options must be an object";
  }
  if (options instanceof AbortSignal) return "pass the signal as { signal }";
  for (const key of Object.keys(options)) {
    const value = (options as Record<string, unknown>)[key];
    if (value === undefined) continue;
    if (!Object.hasOwn(rules, key)) return unknownOption(key, Object.keys(rules));
    if (!rules[key].accepts(value)) return `the option "${key}" must be ${rules[key].expected}`;
  }
  return undefined;
}

/** Describes an unknown key. Durations take any unit, so `timeoutMs` stands for `timeout`. */
function unknownOption(key: string, known: readonly string[]): string {
  const hint = didYouMean(key.replace(/(?<=.)_?(ms|millis|seconds|secs)$/i, ""), known);
  return hint === "" ? unknownKey(key, known) : `unknown key "${key}"${hint}`;
}

/** The error for a mistake in a call's arguments. */
export function invalidOption(
  method: string,
  problem: string,
  remedy: string = "",
): MycnetError {
  return new MycnetError("invalid_argument", `${method}: ${problem}`, { remedy });
}
