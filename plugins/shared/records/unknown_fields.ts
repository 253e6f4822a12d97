/**
 * Keeps the stored fields that a schema does not know, such as those of a newer deploy. Its work is
 * linear in the size of a value.
 *
 * A session's handler sees such fields, and parsing strips them together with any that it has added.
 * `withStoredFields` puts one back if the stored state had it: either at the same path, or anywhere
 * with the same value. So a field follows its item when that is moved or copied.
 *
 * A table's caller does not see them. `withUnknownFields` adds them to what it writes, and pairs the
 * items of lists as a store's `update` does.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { type AnySchema, isPlain, parseValue } from "../../../core/mod.ts";
import { inputBytes } from "../calls/keyed.ts";
import { andThen, type Eventual } from "./eventual.ts";
import { mapItems } from "./declared.ts";
import { ItemPairing, outputsOf } from "./item_pairing.ts";
import { itemsOf } from "./state_defaults.ts";

type Fields = Record<string, unknown>;

/** A field that a value has, and its parsed form lacks. */
interface StrippedField {
  /** The parsed object that lacks it. */
  readonly target: Fields;
  readonly name: string;
  readonly value: unknown;
  /** Identifies the object's path. Undefined inside a list, whose items have no stable position. */
  readonly parent: string | undefined;
}

/** Returns false if parsing has stripped no field. It runs for every change, so it is kept cheap. */
export function hasStrippedFields(value: unknown, parsed: unknown): boolean {
  if (typeof value !== "object" || value === parsed) return false;
  if (isPlain(value)) {
    if (!isPlain(parsed)) return true;
    for (const name of Object.keys(value)) {
      const field = value[name];
      if (field === undefined) continue;
      if (!Object.hasOwn(parsed, name)) return true;
      if (typeof field === "object" && hasStrippedFields(field, parsed[name])) return true;
    }
    return false;
  }
  const outputs = itemsOf(parsed);
  return itemsOf(value).some((it, at) => hasStrippedFields(it, outputs[at]));
}

/** Returns the fields of a value that parsing has stripped. */
export function strippedFields(value: unknown, parsed: unknown): StrippedField[] {
  return [...strippedIn(value, parsed, [])];
}

/** Returns the names that a schema strips, or undefined if the value does not match it. */
export function unknownFieldsOf(
  schema: AnySchema,
  value: unknown,
): Eventual<ReadonlySet<string> | undefined> {
  return andThen(parseValue(schema, value), (parsed) => {
    if (parsed.issues !== undefined) return undefined;
    if (!hasStrippedFields(value, parsed.value)) return new Set<string>();
    return new Set(strippedIn(value, parsed.value, []).map((it) => it.name));
  });
}

/** Returns a test for whether parsing has stripped a name. It searches only as far as it must. */
export function strippedNameTest(value: unknown, parsed: unknown): (name: string) => boolean {
  const fields = strippedIn(value, parsed, []);
  const names = new Set<string>();
  return (name) => {
    while (!names.has(name)) {
      const next = fields.next();
      if (next.done) return false;
      names.add(next.value.name);
    }
    return true;
  };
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
  const pathOf = ({ parent, name }: StrippedField): string => `${parent} ${name}`;
  const paths = new Set(unknown.map(pathOf));
  const values = new Set(unknown.map(identify));
  const wasStored = (field: StrippedField): boolean =>
    (field.parent !== undefined && paths.has(pathOf(field))) || values.has(identify(field));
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

function* strippedIn(
  value: unknown,
  parsed: unknown,
  path: readonly unknown[],
): Generator<StrippedField> {
  if (typeof value !== "object" || value === parsed) return;
  const within = (step: unknown, part: unknown, parsedPart: unknown): Iterable<StrippedField> => {
    if (typeof part !== "object") return [];
    return strippedIn(part, parsed === noMatch ? noMatch : parsedPart, [...path, step]);
  };
  if (isPlain(value)) {
    if (!isPlain(parsed)) return;
    const parent = path.includes(item) ? undefined : encode(path).toBase64();
    for (const name of Object.keys(value)) {
      const field = value[name];
      if (field !== undefined && !Object.hasOwn(parsed, name)) {
        yield { target: parsed, name, value: field, parent };
      }
      yield* within(name, field, parsed[name]);
    }
  } else if (value instanceof Map) {
    for (const [key, it] of value) yield* within(key, it, parsed instanceof Map && parsed.get(key));
  } else if (isList(value)) {
    const items = itemsOf(value);
    if (!items.some((it) => typeof it === "object" && it !== null)) return;
    const outputs = outputsOf(items, itemsOf(parsed));
    for (const [at, it] of items.entries()) yield* within(item, it, outputs[at]);
  }
}

/** Adds the unknown fields of a stored value to a new one. @param known see `knownPart`. */
export function withUnknownFields(value: unknown, stored: unknown, known: unknown): unknown {
  if (!hasStrippedFields(stored, known)) return value;
  if (value instanceof Map && stored instanceof Map && known instanceof Map) {
    return new Map(
      [...value].map(([key, it]) => [key, withUnknownFields(it, stored.get(key), known.get(key))]),
    );
  }
  if (isList(value) && isList(stored) && isList(known)) {
    return itemsWithUnknownFields(value, [...stored], [...known]);
  }
  if (!isPlain(value) || !isPlain(stored) || !isPlain(known)) return value;
  const after = { ...value };
  for (const [name, field] of Object.entries(stored)) {
    if (Object.hasOwn(value, name) && value[name] !== undefined) {
      after[name] = withUnknownFields(value[name], field, known[name]);
    } else if (!Object.hasOwn(known, name)) after[name] = field;
  }
  return after;
}

/** True for an array or a set. */
export function isList(value: unknown): value is unknown[] | Set<unknown> {
  return Array.isArray(value) || value instanceof Set;
}

/** Items move, so a stored item passes its unknown fields to one that equals it, or has its `id`. */
function itemsWithUnknownFields(
  list: unknown[] | Set<unknown>,
  stored: unknown[],
  known: unknown[],
): unknown {
  const items = [...list];
  const contents = items.map(contentOf);
  const pairing = new ItemPairing(stored.length, items.length);
  // An item that the new list has whole must not lend its fields to another.
  const wholeContentOf = (from: number): string | undefined =>
    hasStrippedFields(stored[from], known[from]) ? contentOf(stored[from]) : undefined;
  pairing.byKey(wholeContentOf, (at) => contents[at]);
  pairing.byKey((from) => contentOf(known[from]), (at) => contents[at]);
  pairing.byKey((from) => idOf(known[from]), (at) => idOf(items[at]));
  return mapItems(list, (item, at) => {
    const from = pairing.origins[at];
    return from === undefined ? item : withUnknownFields(item, stored[from], known[from]);
  });
}

function idOf(item: unknown): string | undefined {
  return isPlain(item) && item.id !== undefined ? contentOf(item.id) : undefined;
}

function contentOf(value: unknown): string {
  return inputBytes(withoutUndefined(value)).toBase64();
}

function withoutUndefined(value: unknown): unknown {
  if (!isPlain(value)) return mapItems(value, withoutUndefined);
  const given = Object.entries(value).filter(([, it]) => it !== undefined);
  return Object.fromEntries(given.map(([name, it]) => [name, withoutUndefined(it)]));
}
