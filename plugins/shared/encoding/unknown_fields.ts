/**
 * Keeps the stored fields that the state's schema does not know, such as those of a newer deploy.
 *
 * Parsing strips them together with any unknown field that a handler has added. A stripped field is
 * put back if the handler's state still has it, and the stored state had it as an unknown field:
 * either at the same path, or anywhere with the same value. So a field follows its array item when
 * that is moved or copied, and stored items are never matched with new ones by position.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { type AnySchema, isPlain, type SchemaResult } from "../../../core/mod.ts";
import { probeStored } from "../records/stored_values.ts";

type Fields = Record<string, unknown>;

/** A field that a value has, and its parsed form lacks. */
interface StrippedField {
  /** The parsed object that lacks it. */
  readonly target: Fields;
  readonly name: string;
  readonly value: unknown;
  /** Where it is. Undefined inside an array or a set, whose items have no stable position. */
  readonly path: string | undefined;
}

/** Returns false if parsing has stripped no field. It runs for every change, so it is kept cheap. */
export function hasStrippedFields(value: unknown, parsed: unknown): boolean {
  if (typeof value !== "object" || value === parsed) return false;
  if (isPlain(value)) {
    if (!isPlain(parsed)) return true;
    for (const name of Object.keys(value)) {
      if (value[name] === undefined) continue;
      if (!Object.hasOwn(parsed, name) || hasStrippedFields(value[name], parsed[name])) return true;
    }
    return false;
  }
  const outputs = listOf(parsed);
  return listOf(value).some((it, at) => hasStrippedFields(it, outputs[at]));
}

/** Returns the fields of a value that parsing has stripped. */
export function strippedFields(value: unknown, parsed: unknown): StrippedField[] {
  const found: StrippedField[] = [];
  compare(value, parsed, [], found);
  return found;
}

/** Returns the names that a schema strips, or undefined if the value does not match it. */
export function unknownFieldsOf(
  schema: AnySchema,
  value: unknown,
): string[] | undefined | Promise<string[] | undefined> {
  const namesOf = (parsed: SchemaResult<unknown>): string[] | undefined => {
    if (parsed.issues !== undefined) return undefined;
    if (!hasStrippedFields(value, parsed.value)) return [];
    return [...new Set(strippedFields(value, parsed.value).map((it) => it.name))];
  };
  const parsed = probeStored(schema, value);
  return parsed instanceof Promise ? parsed.then(namesOf) : namesOf(parsed);
}

/**
 * Returns the parsed form of a state, with the stripped fields that were stored put back.
 * @param parsedStored the stored state after parsing, or undefined if it does not match the schema.
 * All its fields then count as unknown.
 */
export function withStoredFields(
  state: unknown,
  parsed: unknown,
  stored: unknown,
  parsedStored: unknown,
): unknown {
  const unknown = strippedFields(stored, parsedStored ?? noMatch);
  const paths = new Set(unknown.map((it) => it.path));
  const values = new Set(unknown.map(identify));
  const wasStored = (field: StrippedField): boolean =>
    (field.path !== undefined && paths.has(field.path)) || values.has(identify(field));
  return withStrippedFields(state, parsed, wasStored);
}

/** Like {@linkcode withStoredFields} for a caller's state, so no field gets an unchecked value. */
export function withCopiedFields(
  state: unknown,
  parsed: unknown,
  stored: unknown,
  parsedStored: unknown,
): unknown {
  const values = new Set(strippedFields(stored, parsedStored).map(identify));
  return withStrippedFields(state, parsed, (field) => values.has(identify(field)));
}

function withStrippedFields(
  state: unknown,
  parsed: unknown,
  isKept: (field: StrippedField) => boolean,
): unknown {
  const copy = decode(encode(parsed, "state")); // A schema may freeze its output.
  for (const field of strippedFields(state, copy)) {
    if (isKept(field)) field.target[field.name] = field.value;
  }
  return copy;
}

/** Stands for a parsed value that has none of the fields. */
const noMatch: Fields = Object.freeze({});
/** Stands for an array's index in a path. */
const item = Symbol("item");

function identify({ name, value }: StrippedField): string {
  return encode([name, value]).toBase64();
}

function compare(value: unknown, parsed: unknown, path: unknown[], found: StrippedField[]): void {
  if (typeof value !== "object" || value === parsed) return;
  const descend = (step: unknown, inner: unknown, parsedInner: unknown): void => {
    if (typeof inner !== "object") return;
    path.push(step);
    compare(inner, parsed === noMatch ? noMatch : parsedInner, path, found);
    path.pop();
  };
  if (isPlain(value)) {
    if (!isPlain(parsed)) return;
    for (const name of Object.keys(value)) {
      if (value[name] !== undefined && !Object.hasOwn(parsed, name)) {
        const at = path.includes(item) ? undefined : encode([...path, name]).toBase64();
        found.push({ target: parsed, name, value: value[name], path: at });
      }
      descend(name, value[name], parsed[name]);
    }
  } else if (value instanceof Map) {
    for (const [key, it] of value) descend(key, it, parsed instanceof Map && parsed.get(key));
  } else if (Array.isArray(value) || value instanceof Set) {
    const items = listOf(value);
    if (!items.some((it) => typeof it === "object" && it !== null)) return;
    const outputs = outputsOf(items, listOf(parsed));
    items.forEach((it, at) => descend(item, it, outputs[at]));
  }
}

/** Returns the parsed form of each item. A schema's transform may have sorted or filtered them. */
export function outputsOf(
  items: readonly unknown[],
  parsed: readonly unknown[],
): readonly unknown[] {
  const left = new Set(parsed);
  const outputs = items.map((it) => {
    const output = left.values().find((candidate) => agrees(it, candidate));
    left.delete(output);
    return output;
  });
  // If nothing has moved, an item without a match only has values that the schema has normalized.
  const isInPlace = outputs.every((it, at) => it === undefined || it === parsed[at]);
  return isInPlace && items.length === parsed.length ? parsed : outputs;
}

/** True if a parsed value differs from another only by added and stripped fields. */
function agrees(value: unknown, parsed: unknown): boolean {
  if (typeof value !== "object" || value === null) return value === undefined || value === parsed;
  if (value instanceof Date) return parsed instanceof Date && +value === +parsed;
  if (Array.isArray(value)) {
    return Array.isArray(parsed) && value.every((it, at) => agrees(it, parsed[at]));
  }
  if (!isPlain(value)) return true;
  if (!isPlain(parsed)) return false;
  return Object.keys(parsed).every((name) => agrees(value[name], parsed[name]));
}

function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value)
    ? value
    : value instanceof Set || value instanceof Map
    ? [...value.values()]
    : [];
}
