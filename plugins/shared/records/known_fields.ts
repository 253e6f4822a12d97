/**
 * The rule of stored values: a schema decides what its code replaces. The stored fields that it does
 * not declare outlast its writes. A table and a store also hide them from its reads.
 */
import { hash } from "node:crypto";
import { type AnySchema, isPlain, parseValue, type SchemaResult } from "../../../core/mod.ts";
import { inputBytes } from "../calls/keyed.ts";
import type { FieldPath, IsRetired } from "../fields/gaps.ts";
import { andThen, type Eventual } from "./eventual.ts";
import { declaredBy, mapItems } from "./declared.ts";
import { outputsOf } from "./item_pairing.ts";
import { fillDefaults, itemsOf } from "./state_defaults.ts";
import { parseStorable } from "./storable.ts";
import { hasStrippedFields, isList, withUnknownFields } from "./unknown_fields.ts";
import { isZodSchema } from "./zod_structure.ts";

/**
 * Returns a stored record as a schema's code sees it, with its defaults. It may change `stored`.
 * @param keepsItems leaves the items of lists whole, so that a copy of one has its unknown fields.
 */
export function visibleRecord(schema: AnySchema, stored: unknown, keepsItems = false): unknown {
  fillDefaults(schema, stored);
  const known = knownPart(schema, stored, keepsItems);
  // A listing cannot wait for an asynchronous schema, and all reads must agree.
  return known instanceof Promise ? declaredBy(schema, "output").pick(stored, keepsItems) : known;
}

/** Returns a stored record without the fields that a schema does not know. */
export function knownPart(
  schema: AnySchema,
  stored: unknown,
  keepsItems = false,
): Eventual<unknown> {
  const declared = declaredBy(schema, "output").pick(stored, keepsItems);
  if (isZodSchema(schema)) return declared;
  // Another library may keep, derive or strip fields, and its description not show that.
  const probed = parseKnown(schema, stored, parseValue);
  return andThen(
    probed,
    (it) => it.issues === undefined ? withoutStripped(stored, it.value, keepsItems) : declared,
  );
}

/** True if a schema declares all fields of a value. Only zod's can show that without parsing. */
export function isAllDeclared(schema: AnySchema, value: unknown): boolean {
  return isZodSchema(schema) && declaredBy(schema, "output").pick(value) === value;
}

/** Parses a record. If that fails, it tries without the unknown fields, as a strict schema needs. */
export function parseKnown(
  schema: AnySchema,
  record: unknown,
  parse: typeof parseValue = parseStorable,
): Eventual<SchemaResult<unknown>> {
  return andThen(parse(schema, record), (result) => {
    if (result.issues === undefined) return result;
    const declared = declaredBy(schema, "input").pick(record);
    return hasStrippedFields(record, declared) ? parse(schema, declared) : result;
  });
}

/** Identifies the content of a whole record. See `TableCaller.expected`. */
export function recordDigest(record: unknown): string {
  return hash("sha256", inputBytes(record), "base64url");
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

function withoutRetired(
  stored: unknown,
  known: unknown,
  isRetired: IsRetired,
  path: FieldPath,
): unknown {
  if (!isPlain(stored) || !isPlain(known)) {
    const items = itemsOf(known);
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
  const outputs = outputsOf(itemsOf(stored), itemsOf(parsed));
  return mapItems(stored, (it, at) => withoutStripped(it, outputs[at], keepsItems));
}
