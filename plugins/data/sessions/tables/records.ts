/**
 * Combines a table's stored records with what callers read and write.
 *
 * A stored record is the output of its schema, so parsing it again may fail or transform it twice.
 * It is parsed only to learn which fields the schema does not know. Those are hidden from plain
 * reads, and stay stored for newer code.
 */
import { isDeepStrictEqual } from "node:util";
import { encode } from "@mycnet/protocols/codec";
import {
  type AnySchema,
  givenFields,
  hasRecordRules,
  inputError,
  isPlain,
  parseValue,
  schemaOfFields,
} from "../../../../core/mod.ts";
import {
  hasStrippedFields,
  outputsOf,
  withCopiedFields,
} from "../../../shared/encoding/unknown_fields.ts";
import { andThen, type Eventual } from "../handlers/session_type.ts";

type Fields = Record<string, unknown>;

/** Returns a stored record without the fields that its schema strips. */
export function visibleRecord(schema: AnySchema, stored: unknown): Eventual<unknown> {
  return andThen(parseValue(schema, stored), (known) => {
    return known.issues === undefined ? withoutUnknownFields(stored, known.value) : stored;
  });
}

/** Like {@linkcode visibleRecord}, but the fields that stay keep their own unknown fields. */
export function visibleFields(schema: AnySchema, stored: unknown): Eventual<unknown> {
  return andThen(visibleRecord(schema, stored), (visible) => {
    if (visible === stored || !isPlain(visible) || !isPlain(stored)) return stored;
    return Object.fromEntries(Object.keys(visible).map((name) => [name, stored[name]]));
  });
}

/** Returns what to store for a parsed record that replaces a stored one. */
export function replacedRecord(
  schema: AnySchema,
  stored: unknown,
  parsed: unknown,
): Eventual<unknown> {
  return andThen(parseValue(schema, stored), (known) => {
    return known.issues === undefined ? withUnknownFields(parsed, stored, known.value) : parsed;
  });
}

/**
 * Returns what to store after some fields have changed.
 * @param changes has undefined for each field to remove.
 * @throws `invalid_argument`.
 */
export function changedRecord(
  schema: AnySchema,
  stored: Fields,
  changes: Fields,
): Eventual<unknown> {
  const whole = givenFields({ ...stored, ...changes });
  const parseWhole = (): Eventual<unknown> => parseRecord(schema, whole);
  return andThen(parseValue(schema, stored), (known) => {
    if (known.issues !== undefined) {
      if (hasRecordRules(schema)) return parseWhole();
      const values = givenFields(changes);
      const parsed = parseRecord(schemaOfFields(schema, values)!, values);
      const kept = Object.entries(stored).filter(([name]) => Object.hasOwn(whole, name));
      return andThen(parsed, (it) => ({ ...Object.fromEntries(kept), ...it as Fields }));
    }
    return andThen(parseWhole(), (parsed) => {
      if (!isPlain(parsed) || !isPlain(known.value)) return parsed;
      const carried = hasStrippedFields(whole, parsed)
        ? withCopiedFields(whole, parsed, stored, known.value)
        : parsed;
      const after = { ...withUnknownFields(carried, stored, known.value) as Fields };
      // A field that is derived from a changed one differs between the two parsed forms.
      for (const [name, field] of Object.entries(stored)) {
        if (Object.hasOwn(changes, name)) continue;
        if (isDeepStrictEqual(parsed[name], known.value[name])) after[name] = field;
      }
      return after;
    });
  });
}

/** @throws `invalid_argument`. */
export function parseRecord(schema: AnySchema, record: unknown): Eventual<unknown> {
  return andThen(parseValue(schema, record), (parsed) => {
    if (parsed.issues === undefined) return parsed.value;
    throw inputError(parsed.issues, "the record");
  });
}

/** @param known the stored value after parsing. */
function withoutUnknownFields(stored: unknown, known: unknown): unknown {
  if (!hasStrippedFields(stored, known)) return stored;
  if (isPlain(stored) && isPlain(known)) {
    const names = Object.keys(stored).filter((name) => Object.hasOwn(known, name));
    return Object.fromEntries(names.map((it) => [it, withoutUnknownFields(stored[it], known[it])]));
  }
  if (stored instanceof Map && known instanceof Map) {
    return new Map([...stored].map(([key, it]) => [key, withoutUnknownFields(it, known.get(key))]));
  }
  if (!isList(stored) || !isList(known)) return stored;
  const knownItems = outputsOf([...stored], [...known]);
  return listLike(stored, [...stored].map((it, at) => withoutUnknownFields(it, knownItems[at])));
}

/** Adds the unknown fields of a stored value to a new one. @param known `stored` after parsing. */
function withUnknownFields(value: unknown, stored: unknown, known: unknown): unknown {
  if (!hasStrippedFields(stored, known)) return value;
  if (value instanceof Map && stored instanceof Map && known instanceof Map) {
    return new Map(
      [...value].map(([key, it]) => [key, withUnknownFields(it, stored.get(key), known.get(key))]),
    );
  }
  if (isList(value) && isList(stored) && isList(known)) {
    return listLike(value, itemsWithUnknownFields([...value], [...stored], [...known]));
  }
  if (!isPlain(value) || !isPlain(stored) || !isPlain(known)) return value;
  const after = { ...value };
  for (const [name, field] of Object.entries(stored)) {
    if (Object.hasOwn(value, name)) {
      after[name] = withUnknownFields(value[name], field, known[name]);
    } else if (!Object.hasOwn(known, name)) after[name] = field;
  }
  return after;
}

/** Items move, so a stored item passes its unknown fields only to a new item that equals it. */
function itemsWithUnknownFields(items: unknown[], stored: unknown[], known: unknown[]): unknown[] {
  const contentOf = (item: unknown): string => encode(item, "state").toBase64();
  const outputs = outputsOf(stored, known);
  const positions = Map.groupBy(outputs.keys(), (at) => contentOf(outputs[at]));
  return items.map((item) => {
    const at = positions.get(contentOf(item))?.shift();
    return at === undefined ? item : withUnknownFields(item, stored[at], outputs[at]);
  });
}

function isList(value: unknown): value is unknown[] | Set<unknown> {
  return Array.isArray(value) || value instanceof Set;
}

function listLike(list: unknown[] | Set<unknown>, items: unknown[]): unknown {
  return list instanceof Set ? new Set(items) : items;
}
