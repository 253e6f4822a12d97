/**
 * Parsing JSON, parsing with schemas, and what is told of a value that one refuses.
 *
 * Most schemas answer at once; then nothing here allocates a promise. One that answers later is
 * awaited. A schema that throws is treated as one that complained: the value goes no further either way.
 *
 * zod can compile a schema into one function, which takes a fraction of the time. That function
 * only accepts: what it refuses is parsed again by the schema, which says why.
 */
import { textOf } from "@mycnet/protocols/text";
import { z } from "zod";
import type { AnySchema } from "../contracts/services.ts";
import { eventual } from "../kernel/callback.ts";
import type { SchemaIssue, SchemaResult } from "../kernel/schema.ts";

/** One problem as callers see it. */
interface Problem {
  /** Dotted, `items.0.name`; empty for the value as a whole. */
  readonly path: string;
  readonly message: string;
}

/** At most this many problems are told. */
const mostProblems = 20;

/** Gives the parsed value, or `INVALID` where the schema itself has to be asked. */
type Shortcut = (value: unknown) => unknown;

const { INVALID } = z.core;
const noShortcut: Shortcut = () => INVALID;
const shortcuts = new WeakMap<AnySchema, Shortcut>();

function compile(schema: AnySchema): Shortcut {
  // Another copy of zod may mean something else by the same definition.
  const isOurs = schema instanceof z.core.$ZodType && schema._zod.version === z.core.version;
  if (!isOurs || z.config().jitless) return noShortcut;
  try {
    const compiled = z.core.compileFn(schema);
    // The others have refinements or transforms, which must not run twice for one value.
    return compiled.definite ? compiled : noShortcut;
  } catch {
    return noShortcut; // It is recursive, say, or asynchronous.
  }
}

/** Parses. Never throws; a promise only where the schema returns one. */
export function parseValue(
  schema: AnySchema,
  value: unknown,
): SchemaResult<unknown> | Promise<SchemaResult<unknown>> {
  try {
    let shortcut = shortcuts.get(schema);
    if (shortcut === undefined) shortcuts.set(schema, shortcut = compile(schema));
    const parsed = shortcut(value);
    if (parsed !== INVALID) return { value: parsed };
    const result = schema["~standard"].validate(value);
    return eventual(result)?.catch(complaint) ?? result as SchemaResult<unknown>;
  } catch (error) {
    return complaint(error);
  }
}

function complaint(error: unknown): SchemaResult<unknown> {
  return { issues: [{ message: `the schema failed: ${textOf(error)}` }] };
}

/** The issues as plain values that can be sent. */
export function problemsOf(issues: readonly SchemaIssue[]): Problem[] {
  return issues.slice(0, mostProblems).map(({ path, message }) => ({
    path: (path ?? []).map((key) => String(typeof key === "object" ? key.key : key)).join("."),
    message: textOf(message),
  }));
}

/** The issues in one line, `name: expected string; age: too small`. */
export function sentenceOf(issues: readonly SchemaIssue[]): string {
  return problemsOf(issues)
    .map(({ path, message }) => path === "" ? message : `${path}: ${message}`)
    .join("; ");
}

/** What a text says as JSON; `otherwise` if it is none. */
export function jsonOr(text: string, otherwise: unknown): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return otherwise;
  }
}

/** The fields of a JSON object, unchecked; none if the text is no JSON. */
export function jsonFields(text: string): Partial<Record<string, unknown>> {
  return jsonOr(text, undefined) ?? {};
}
