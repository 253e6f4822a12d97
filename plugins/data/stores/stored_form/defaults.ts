/**
 * Writes a schema's defaults into the stored form, so that a generated one reads the same each time.
 *
 * A Standard Schema does not say which fields have defaults. So each field that the output has and
 * the input lacks is tried as input. It is kept if the schema reads it and gives it back unchanged,
 * which leaves out derived fields and defaults that pass through a transform.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { isDeepStrictEqual } from "node:util";
import { parseValue, type Schema } from "../../../../core/mod.ts";
import { childOf, entriesOf, kindOf, type Path, valueAt } from "./snapshot.ts";

/** Each round drops the fields that the one before found to be no defaults. */
const maxRounds = 4;

/** A field of the output that the input lacks. */
export interface AddedField {
  readonly parent: Path;
  readonly key: string;
  readonly value: unknown;
}

/** Finds the fields that parsing has added. */
export function addedFields(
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

/** Adds to a stored form those of `added` that are defaults. `output` is what it was parsed to. */
export async function pinDefaults(
  schema: Schema<unknown, unknown>,
  bytes: Uint8Array,
  output: unknown,
  added: readonly AddedField[],
): Promise<PinnedForm> {
  let fields = added.filter(isEncodable);
  for (let round = 0; round < maxRounds; round++) {
    const read = new Set<AddedField>();
    const input = withFields(bytes, fields, read);
    const result = await parseValue(schema, input);
    const isSame = result.issues === undefined && isDeepStrictEqual(result.value, output);
    const refused = new Set(
      result.issues?.flatMap(({ path = [] }) =>
        path.map((_, i) => pathName(path.slice(0, i + 1).map(segmentKey)))
      ),
    );
    const kept = fields.filter((field) => {
      const path = [...field.parent, field.key];
      if (!read.has(field) || refused.has(pathName(path))) return false;
      return isSame || result.issues !== undefined ||
        isDeepStrictEqual(valueAt(result.value, path), field.value);
    });
    if (kept.length < fields.length) {
      fields = kept;
      continue;
    }
    if (isSame) return { bytes: encode(input), isStable: true };
    // They are converted keys, which have been converted again.
    if (result.issues === undefined && addedFields(output, result.value).length > 0) break;
    // Another field varies. The defaults are right as long as they are all that has changed.
    const isSafe = result.issues === undefined && fields.every(({ parent }) => !inArray(parent));
    if (isSafe) return { bytes: encode(input), isStable: false };
    if (fields.length === 0) break;
    fields = fields.filter(({ parent }) => result.issues === undefined && !inArray(parent));
  }
  return { bytes, isStable: false };
}

/** A copy of a stored form with more fields, which record in `read` that they were accessed. */
function withFields(bytes: Uint8Array, fields: AddedField[], read: Set<AddedField>): unknown {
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
