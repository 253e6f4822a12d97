/**
 * Parses values with schemas and formats their issues, with helpers for lenient JSON parsing.
 *
 * A synchronous schema allocates no promise. A schema that throws counts as a failed validation.
 *
 * Neither the search for a value's problems nor their report grows with their number.
 */
import { shorten, textOf } from "@mycnet/protocols/text";
import { z } from "zod";
import type { AnySchema } from "../contracts/services.ts";
import { asPromise } from "../kernel/callback.ts";
import type { SchemaIssue, SchemaResult } from "../kernel/schema.ts";
import { validateWithZod } from "./bounded_zod.ts";
import { INVALID, shortcutOf } from "./compiled_zod.ts";
import { mayGrowLarge, validateWithArkType, validateWithValibot } from "./large_values.ts";

/** One problem as callers see it. */
interface Problem {
  /** Dotted, `items.0.name`; empty for the value as a whole. */
  readonly path: string;
  readonly message: string;
}

/** The size of a report of problems. A path or a message may quote the input. */
export const problemLimits = {
  /** The number of problems. */
  count: 20,
  /** The characters of a path. */
  pathLength: 200,
  /** The characters of a message. */
  messageLength: 500,
} as const;

type Parsed = SchemaResult<unknown> | Promise<SchemaResult<unknown>>;

/** Like `schema.parse`, but compiled, for a lazy schema on a hot path. */
export function parseCompiled<T>(schema: z.ZodLazy<z.ZodType<T>>, value: unknown): T {
  const parsed = shortcutOf(schema._zod.innerType)(value);
  return parsed === INVALID ? schema.parse(value) : parsed as T;
}

/** Parses. Never throws; a promise only where the schema returns one. */
export function parseValue(schema: AnySchema, value: unknown): Parsed {
  return parseBy(validateBounded, schema, value);
}

/** Like {@linkcode parseValue}, but finds all problems. Use it for stored values, never for input. */
export function parseWhole(schema: AnySchema, value: unknown): Parsed {
  return parseBy(validateWhole, schema, value);
}

function parseBy(validate: typeof validateWhole, schema: AnySchema, value: unknown): Parsed {
  try {
    const parsed = shortcutOf(schema)(value);
    if (parsed !== INVALID) return { value: parsed };
    const result = validate(schema, value);
    return asPromise(result)?.catch(thrownAsIssue) ?? result as SchemaResult<unknown>;
  } catch (error) {
    return thrownAsIssue(error);
  }
}

function validateWhole(schema: AnySchema, value: unknown): Parsed {
  return schema["~standard"].validate(value);
}

function validateBounded(schema: AnySchema, value: unknown): Parsed {
  const { vendor } = schema["~standard"];
  if (vendor === "zod" && schema instanceof z.core.$ZodType) return validateWithZod(schema, value);
  // The runtime's own schemas are envelopes, which parse their contents with `parseValue`.
  if (vendor === "mycnet" || !mayGrowLarge(value)) return validateWhole(schema, value);
  if (vendor === "valibot") return validateWithValibot(schema, value);
  if (vendor === "arktype") return validateWithArkType(schema, value);
  return validateWhole(schema, value);
}

function thrownAsIssue(error: unknown): SchemaResult<unknown> {
  return { issues: [{ message: `the schema failed: ${textOf(error)}` }] };
}

/** The issues as plain values that can be sent. */
export function problemsOf(issues: readonly SchemaIssue[]): Problem[] {
  // Some libraries' lists are of their own classes, which `slice` and `map` would keep.
  return issues.values().take(problemLimits.count).map(({ path = [], message }) => {
    const keys = Array.from(path, (key) => textOf(typeof key === "object" ? key.key : key));
    return {
      path: shorten(keys.join("."), problemLimits.pathLength),
      message: shorten(textOf(message), problemLimits.messageLength),
    };
  }).toArray();
}

/** The issues in one line, `name: expected string; age: too small`. */
export function formatIssues(issues: readonly SchemaIssue[]): string {
  return problemsOf(issues)
    .map(({ path, message }) => path === "" ? message : `${path}: ${message}`)
    .join("; ");
}

/** Parses JSON, and returns `otherwise` if the text is invalid. */
export function jsonOr(text: string, otherwise: unknown): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return otherwise;
  }
}

/** Returns the unchecked fields of a JSON object, or none if the text is invalid. */
export function jsonFields(text: string): Partial<Record<string, unknown>> {
  return jsonOr(text, undefined) ?? {};
}
