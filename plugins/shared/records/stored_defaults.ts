/**
 * Writes a schema's defaults into a stored input, so that it reads the same each time. Stores and
 * stored work keep inputs, which each reader parses again.
 *
 * A Standard Schema does not say which fields have defaults. So each field that the output has and
 * the input lacks is tried as input. It is kept if the schema reads it and gives it back unchanged,
 * which leaves out derived fields and defaults that pass through a transform.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { isDeepStrictEqual } from "node:util";
import { type AnySchema, parseValue, type SchemaResult } from "../../../core/mod.ts";
import { childOf, entriesOf, kindOf, type Path, valueAt } from "./containers.ts";
import { andThen, type Eventual } from "./eventual.ts";

/** Each round drops the fields that the one before found to be no defaults. */
const maxRounds = 4;

/** A field of the output that the input lacks. */
interface AddedField {
  readonly parent: Path;
  readonly key: string;
  readonly value: unknown;
}

/** Finds the fields that parsing has added. */
function addedFields(
  input: unknown,
  output: unknown,
  path: unknown[] = [],
  found: AddedField[] = [],
): AddedField[] {
  const kind = input === output ? undefined : kindOf(input);
  if (kind === undefined || kind !== kindOf(output)) return found;
  const container = input instanceof Set ? [...input] : input;
  for (const [key, value] of entriesOf(output)) {
    const given = childOf(container, key);
    if (given === undefined && value !== undefined && kind === "object") {
      found.push({ parent: [...path], key: key as string, value });
    } else if (typeof given === "object") addedFields(given, value, [...path, key], found);
  }
  return found;
}

/** A stored form with its defaults. */
export interface PinnedForm {
  readonly bytes: Uint8Array;
  /** False if it still parses differently from one read to the next. */
  readonly isStable: boolean;
}

/** An encoded input, with what its schema has made of it. */
export interface ParsedInput {
  readonly bytes: Uint8Array;
  readonly input: unknown;
  readonly output: unknown;
}

/** Adds the defaults that parsing has filled in. Returns a promise only if the schema does. */
export function pinDefaults(schema: AnySchema, parsed: ParsedInput): Eventual<PinnedForm> {
  const added = addedFields(parsed.input, parsed.output);
  if (added.length === 0) return { bytes: parsed.bytes, isStable: true };
  return tryFields(schema, parsed, added.filter(isEncodable), maxRounds);
}

/** Parses the input with some fields added, and tries again without those that are no defaults. */
function tryFields(
  schema: AnySchema,
  parsed: ParsedInput,
  fields: readonly AddedField[],
  roundsLeft: number,
): Eventual<PinnedForm> {
  const { bytes, output } = parsed;
  const unpinned = { bytes, isStable: false };
  if (roundsLeft === 0) return unpinned;
  const read = new Set<AddedField>();
  const input = withFields(bytes, fields, read);
  return andThen(parseValue(schema, input), (result): Eventual<PinnedForm> => {
    const isValid = result.issues === undefined;
    const isSame = isValid && isDeepStrictEqual(result.value, output);
    const refused = refusedPaths(result);
    const kept = fields.filter((field) => {
      const path = [...field.parent, field.key];
      if (!read.has(field) || refused.has(pathName(path))) return false;
      return isSame || !isValid || isDeepStrictEqual(valueAt(result.value, path), field.value);
    });
    if (kept.length < fields.length) return tryFields(schema, parsed, kept, roundsLeft - 1);
    if (isSame) return { bytes: encode(input), isStable: true };
    // They are converted keys, which have been converted again.
    if (isValid && addedFields(output, result.value).length > 0) return unpinned;
    // Another field varies. The defaults are right as long as they are all that has changed.
    const safe = fields.filter(({ parent }) => isValid && !inArray(parent));
    if (isValid && safe.length === fields.length) return { bytes: encode(input), isStable: false };
    return fields.length === 0 ? unpinned : tryFields(schema, parsed, safe, roundsLeft - 1);
  });
}

/** Returns the names of the paths that have an issue, or lead to one. */
function refusedPaths({ issues = [] }: SchemaResult<unknown>): Set<string> {
  return new Set(
    issues.flatMap(({ path = [] }) =>
      path.map((_, i) => pathName(path.slice(0, i + 1).map(segmentKey)))
    ),
  );
}

/** A copy of a stored form with more fields, which record in `read` that they were accessed. */
function withFields(
  bytes: Uint8Array,
  fields: readonly AddedField[],
  read: Set<AddedField>,
): unknown {
  const input = decode(bytes);
  for (const field of fields) {
    let value = decode(encode(field.value));
    Object.defineProperty(valueAt(input, field.parent), field.key, {
      enumerable: true,
      configurable: true,
      get: () => (read.add(field), value),
      set: (next) => value = next,
    });
  }
  return input;
}

/** A transform may have reordered an array, so that its items no longer match by position. */
function inArray(path: Path): boolean {
  return path.some((key) => typeof key === "number");
}

function isEncodable({ parent, value }: AddedField): boolean {
  try {
    encode(value);
    return parent.every((key) => typeof key !== "object");
  } catch {
    return false;
  }
}

function segmentKey(segment: PropertyKey | { readonly key: PropertyKey }): PropertyKey {
  return typeof segment === "object" ? segment.key : segment;
}

function pathName(path: Path): string {
  return JSON.stringify(path.map(String));
}
