/**
 * The rule of a table's records: a schema decides what its code sees and replaces. The stored fields
 * that it does not declare are hidden from its reads, and outlast its writes.
 */
import { hash } from "node:crypto";
import { type AnySchema, isPlain, type SchemaResult } from "../../../core/mod.ts";
import { inputBytes } from "../calls/keyed.ts";
import { hasStrippedFields, outputsOf } from "../encoding/unknown_fields.ts";
import type { FieldPath, IsRetired } from "../fields/gaps.ts";
import { andThen, type Eventual } from "./eventual.ts";
import { Declared, mapItems, maskOf } from "./field_mask.ts";
import { fillDefaults } from "./state_defaults.ts";
import { probeStored, transformsObjects } from "./stored_values.ts";
import { isZodSchema } from "./zod_structure.ts";

const needsProbe = new WeakMap<AnySchema, boolean>();

/**
 * Returns a stored record as a schema's code sees it, with its defaults. It may change `stored`.
 * @param keepsItems leaves the items of lists whole, so that a copy of one has its unknown fields.
 */
export function visibleRecord(schema: AnySchema, stored: unknown, keepsItems = false): unknown {
  fillDefaults(schema, stored);
  const known = knownPart(schema, stored, keepsItems);
  // A listing cannot wait for an asynchronous transform, and all reads must agree.
  return known instanceof Promise ? declaredBy(schema, "output").pick(stored, keepsItems) : known;
}

/** Returns a stored record without the fields that a schema does not know. */
export function knownPart(
  schema: AnySchema,
  stored: unknown,
  keepsItems = false,
): Eventual<unknown> {
  const declared = declaredBy(schema, "output").pick(stored, keepsItems);
  if (!needsProbe.getOrInsertComputed(schema, transformsObjects)) return declared;
  const mayHaveOthers = !isZodSchema(schema) ||
    hasStrippedFields(stored, declaredBy(schema, "input").pick(stored));
  if (!mayHaveOthers) return declared;
  // Only running a transform shows which fields it derives.
  const probed = parseKnown(schema, stored, (it) => probeStored(schema, it));
  return andThen(
    probed,
    (it) => it.issues === undefined ? withoutStripped(stored, it.value, keepsItems) : declared,
  );
}

/** Parses a record. If that fails, it tries without the unknown fields, as a strict schema needs. */
export function parseKnown(
  schema: AnySchema,
  record: unknown,
  parse: (record: unknown) => Eventual<SchemaResult<unknown>>,
): Eventual<SchemaResult<unknown>> {
  return andThen(parse(record), (result) => {
    if (result.issues === undefined) return result;
    const declared = declaredBy(schema, "input").pick(record);
    return hasStrippedFields(record, declared) ? parse(declared) : result;
  });
}

/** Identifies the content of a whole record. See `TableCaller.expected`. */
export function recordDigest(record: unknown): string {
  return hash("sha256", inputBytes(record), "base64url");
}

/** Returns the fields that a schema takes or gives. */
export function declaredBy(schema: AnySchema, side: "input" | "output"): Declared {
  return new Declared(maskOf(schema, side));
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

/** Puts back the unknown fields that code has left out of a whole record, unless they are retired. */
export function withUnretiredFields(
  schema: AnySchema,
  value: unknown,
  stored: unknown,
  isRetired: IsRetired,
): Eventual<unknown> {
  return andThen(knownPart(schema, stored), (known) => {
    if (!hasStrippedFields(stored, known)) return value;
    return withUnknownFields(value, withoutRetired(stored, known, isRetired, []), known);
  });
}

/** Items move, so a stored item passes its unknown fields only to a new item that equals it. */
function itemsWithUnknownFields(
  list: unknown[] | Set<unknown>,
  stored: unknown[],
  known: unknown[],
): unknown {
  const contentOf = (item: unknown): string => inputBytes(withoutUndefined(item)).toBase64();
  const carried = Map.groupBy(list, contentOf);
  // An item that the new list has whole must not lend its fields to another.
  const unused = stored.keys().filter((at) => {
    const isWhole = hasStrippedFields(stored[at], known[at]);
    return !isWhole || (carried.get(contentOf(stored[at]))?.splice(0, 1).length ?? 0) === 0;
  });
  const positions = Map.groupBy(unused, (at) => contentOf(known[at]));
  return mapItems(list, (item) => {
    const at = positions.get(contentOf(item))?.shift();
    return at === undefined ? item : withUnknownFields(item, stored[at], known[at]);
  });
}

function withoutUndefined(value: unknown): unknown {
  if (!isPlain(value)) return mapItems(value, withoutUndefined);
  const given = Object.entries(value).filter(([, it]) => it !== undefined);
  return Object.fromEntries(given.map(([name, it]) => [name, withoutUndefined(it)]));
}

function withoutRetired(
  stored: unknown,
  known: unknown,
  isRetired: IsRetired,
  path: FieldPath,
): unknown {
  if (!isPlain(stored) || !isPlain(known)) {
    const items = valuesOf(known);
    return mapItems(stored, (it, at) => withoutRetired(it, items[at], isRetired, path));
  }
  const kept = Object.keys(stored)
    .filter((name) => Object.hasOwn(known, name) || !isRetired([...path, name]))
    .map((name) => [name, withoutRetired(stored[name], known[name], isRetired, [...path, name])]);
  return Object.fromEntries(kept);
}

/** @param parsed the stored value after parsing. */
function withoutStripped(stored: unknown, parsed: unknown, keepsItems: boolean): unknown {
  if (!hasStrippedFields(stored, parsed)) return stored;
  if (isPlain(stored)) {
    if (!isPlain(parsed)) return stored;
    const kept = Object.keys(stored).filter((name) => Object.hasOwn(parsed, name))
      .map((name) => [name, withoutStripped(stored[name], parsed[name], keepsItems)]);
    return Object.fromEntries(kept);
  }
  if (keepsItems && isList(stored)) return stored;
  const outputs = outputsOf(valuesOf(stored), valuesOf(parsed));
  return mapItems(stored, (it, at) => withoutStripped(it, outputs[at], keepsItems));
}

function valuesOf(list: unknown): unknown[] {
  return isList(list) || list instanceof Map ? [...list.values()] : [];
}

function isList(value: unknown): value is unknown[] | Set<unknown> {
  return Array.isArray(value) || value instanceof Set;
}
