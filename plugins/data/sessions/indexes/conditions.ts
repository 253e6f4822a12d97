/**
 * Translates a query's conditions and cursor into the part of an index that it reads.
 *
 * The conditions on the `on` fields give one or more terms, which are their encoded values. The
 * condition on the ordered field gives a range of positions. A position is an entry's ordered
 * value, a space, and its session's key. A cursor is the position of a page's last entry.
 */
import { hash } from "node:crypto";
import { decodeUtf8, encodeUtf8 } from "@mycnet/protocols/utf8";
import {
  type AnyOf,
  anyOfKey,
  didYouMean,
  followPath,
  indexLimits,
  type IndexRange,
  invalidOption,
  type OptionRules,
  type SessionDefinition,
  validateStrictly,
} from "../../../../core/mod.ts";
import { badCursor } from "../../../shared/shards/paging.ts";
import { LruCache } from "../../../shared/collections/lru_cache.ts";
import { fingerprintOf } from "../../../shared/records/fingerprint.ts";
import { sortable } from "../../shards/rows/row_order.ts";
import {
  allPositions,
  encodeValue,
  isIndexValue,
  type PositionRange,
  rangeFromTuple,
  rangeToTuple,
  sizeOfValue,
  termOf,
} from "./encoding.ts";
import type { EntriesInput } from "./requests.ts";
import { type IndexSpec, labelOf } from "./spec.ts";

/** The kind of indexed value for each type of a schema. */
const kindsByType = new Map<unknown, string>([
  ["string", "a string"],
  ["number", "a number"],
  ["integer", "a number"],
  ["boolean", "a boolean"],
  ["bigint", "a bigint"],
  ["date", "a date"],
  ["null", "null"],
]);

/** The kinds of an index's fields. Undefined for a field whose schema does not show them. */
const known = new WeakMap<IndexSpec, Map<string, readonly string[] | undefined>>();

const valueKinds = "a string, number, boolean, bigint or date";
/** Above the length of any position, with all its characters escaped. */
const maxPositionLength = 8 * indexLimits.valueBytes;
/** No session has this term, since each encoded value starts with a digit. */
const absentTerm = "?";
const cursorTagLength = 6;
const cursorTags = new LruCache<string>(1024);
const bound = {
  expected: `${valueKinds} of at most ${indexLimits.valueBytes} bytes`,
  accepts: (it: unknown) =>
    it !== null && isIndexValue(it) && sizeOfValue(it) <= indexLimits.valueBytes,
};
const rangeRules: OptionRules<IndexRange> = { gt: bound, gte: bound, lt: bound, lte: bound };

/** Returns the entries that match. @throws `invalid_argument`, naming the field. */
export function entriesFor(type: string, spec: IndexSpec, conditions: object): EntriesInput {
  const { signature, name, on, orderBy, stateVersion, defaulted, unchangedSince } = spec;
  const label = labelOf(type, spec);
  const given = new Map<string, unknown>(Object.entries(conditions));
  const fields = orderBy === undefined ? on : [...on, orderBy];
  const stray = given.keys().find((it) => !fields.includes(it));
  if (stray !== undefined) {
    const hint = didYouMean(stray, fields);
    throw invalidOption(label, `it has no field "${stray}"${hint}; it has ${fields.join(", ")}`);
  }
  const choices = on.map((field) => encodedValues(label, field, given.get(field)));
  const bounds = orderBy === undefined ? undefined : given.get(orderBy);
  const range = bounds === undefined ? allPositions : rangeOf(`${label}: "${orderBy}"`, bounds);
  const terms = combinations(label, choices);
  // An over-long value has no term, so its query asks for one that no session has. A query with
  // `anyOf` sends `terms`, unless it has exactly one, and its `term` is then a placeholder.
  const isSingle = terms.length === 1 || !on.some((it) => isAnyOf(given.get(it)));
  const wanted = isSingle ? { term: terms[0] ?? absentTerm } : { term: absentTerm, terms };
  return {
    signature,
    name,
    ...wanted,
    range: rangeToTuple(range),
    stateVersion,
    defaulted,
    unchangedSince,
  };
}

/** Like {@linkcode entriesFor}, for a program. It also refuses a value of the wrong kind. */
export function declaredEntries(
  definition: SessionDefinition,
  spec: IndexSpec,
  conditions: object,
): EntriesInput {
  const entries = entriesFor(definition.name, spec, conditions);
  for (const [field, condition] of Object.entries(conditions)) {
    checkKinds(definition, spec, field, valuesOf(condition));
  }
  return { ...entries, schema: fingerprintOf(definition.session.state).digest };
}

/** Returns the values or the bounds of a valid condition. */
function valuesOf(condition: unknown): readonly unknown[] {
  if (isAnyOf(condition)) return condition[anyOfKey];
  if (isIndexValue(condition)) return [condition];
  return Object.values(condition ?? {}).filter((it) => it !== undefined);
}

function isAnyOf(condition: unknown): condition is AnyOf<unknown> {
  return typeof condition === "object" && condition !== null && anyOfKey in condition;
}

/** Returns the distinct values of a condition, without those that are too long for any entry. */
function encodedValues(label: string, field: string, condition: unknown): string[] {
  if (condition === undefined) throw invalidOption(label, `the condition "${field}" is missing`);
  const encoded = new Set<string>();
  for (const value of isAnyOf(condition) ? condition[anyOfKey] : [condition]) {
    if (!isIndexValue(value)) {
      const hint = Array.isArray(value) ? "; for several values, use anyOf(values)" : "";
      throw invalidOption(label, `"${field}" needs ${valueKinds}, or null${hint}`);
    }
    if (sizeOfValue(value) <= indexLimits.valueBytes) encoded.add(encodeValue(value));
  }
  // Equal live queries share their reads, in whatever order their values were given.
  return [...encoded].sort();
}

/** Returns one term for each way to choose a value of every field. */
function combinations(label: string, choices: readonly (readonly string[])[]): string[] {
  const count = choices.reduce((product, it) => product * it.length, 1);
  if (count === 0) return [];
  if (count > indexLimits.values) {
    const problem = `its values give ${count} combinations; the limit is ${indexLimits.values}`;
    throw invalidOption(label, `${problem}, so split the query`);
  }
  let chosen: string[][] = [[]];
  for (const values of choices) {
    chosen = chosen.flatMap((start) => values.map((it) => [...start, it]));
  }
  return chosen.map(termOf);
}

function rangeOf(place: string, bounds: unknown): PositionRange {
  if (typeof bounds !== "object" || isIndexValue(bounds) || isAnyOf(bounds)) {
    throw invalidOption(place, "the ordered field takes a range, such as { gte: 1, lt: 10 }");
  }
  validateStrictly<IndexRange>(place, bounds, rangeRules);
  let range = allPositions;
  for (const [operator, value] of Object.entries(bounds)) {
    if (value === undefined) continue;
    const encoded = encodeValue(value);
    // An encoded value starts with its kind, and an open end of the range stays within that kind.
    // In a position the value is followed by a space, so value + "!" sorts after all its positions.
    const [kind] = encoded;
    const nextKind = `${Number(kind) + 1}`;
    const after = { gt: `${encoded}!`, gte: encoded }[operator] ?? kind;
    const before = { lt: encoded, lte: `${encoded}!` }[operator] ?? nextKind;
    range = intersect(range, { after, before });
  }
  return range;
}

function intersect(
  a: PositionRange,
  b: PositionRange,
): PositionRange {
  return {
    after: sortable(a.after) > sortable(b.after) ? a.after : b.after,
    before: sortable(a.before) < sortable(b.before) ? a.before : b.before,
  };
}

/** Returns the cursor of a position. It starts with a tag, by which other indexes refuse it. */
export function cursorOf(signature: string, position: string): string {
  let tag = cursorTags.get(signature);
  if (tag === undefined) {
    tag = hash("sha256", signature, "hex").slice(0, cursorTagLength);
    cursorTags.set(signature, tag);
  }
  return tag + encodeUtf8(position).toBase64({ alphabet: "base64url", omitPadding: true });
}

/** Returns the part of a query's range that follows a cursor. @throws `invalid_argument`. */
export function rangeAfter(
  { signature, range }: EntriesInput,
  cursor: string,
  isBackward: boolean,
): PositionRange {
  const position = positionOfCursor(signature, cursor);
  if (position === undefined) {
    throw badCursor("page", 'the "next" of an earlier page of this index');
  }
  return restOfRange(rangeFromTuple(range), position, isBackward);
}

/** Returns the part of a range that follows a position. */
export function restOfRange(
  range: PositionRange,
  position: string,
  isBackward: boolean,
): PositionRange {
  const { after, before } = range;
  return intersect(range, isBackward ? { after, before: position } : { after: position, before });
}

function positionOfCursor(signature: string, cursor: string): string | undefined {
  try {
    const bytes = Uint8Array.fromBase64(cursor.slice(cursorTagLength), { alphabet: "base64url" });
    const position = decodeUtf8(bytes);
    // The pattern is an optional ordered value, which starts with a digit, a space, and a key.
    const isPosition = /^(\d[^ ]*)? [^ ]+$/.test(position) &&
      cursorOf(signature, position) === cursor;
    return isPosition && position.length <= maxPositionLength ? position : undefined;
  } catch {
    return undefined;
  }
}

/** @throws `invalid_argument` if the schema rules out the kind of one of a field's values. */
function checkKinds(
  definition: SessionDefinition,
  spec: IndexSpec,
  field: string,
  values: readonly unknown[],
): void {
  const fields = known.getOrInsertComputed(spec, () => new Map());
  const allowed = fields.getOrInsertComputed(field, () => kindsOfField(definition, field));
  if (allowed === undefined) return;
  for (const value of values) {
    const kind = kindOf(value);
    if (allowed.includes(kind)) continue;
    const problem = `"${field}" needs ${allowed.join(" or ")}, but got ${kind}`;
    throw invalidOption(labelOf(definition.name, spec), problem);
  }
}

function kindsOfField({ session }: SessionDefinition, field: string): string[] | undefined {
  const { schemas } = followPath(session.state, "output", field).at(-1)!;
  const kinds = schemas.map((it) => kindsByType.get(it.type));
  return kinds.every((it) => it !== undefined) ? [...new Set(kinds)] : undefined;
}

function kindOf(value: unknown): string {
  if (value === null) return "null";
  return kindsByType.get(value instanceof Date ? "date" : typeof value)!;
}
