/**
 * The index entries of a session whose values differ between versions of the code.
 *
 * A projection is an index as one version sees it, with older states migrated (projections.ts). A
 * session always has the entries of its stored state. Where a projection sees other values, it also
 * has a _conversion_, with further entries.
 *
 * One row lists a session's conversions, so that a host without their code can remove their
 * entries. The value of each entry says which projections see it, so that a query reads no other
 * row.
 *
 * Say that a session's stored state has the term "a", and projection 2 sees "b" instead. Its entry
 * for "a" then has the value `[true, [2]]`: stored, but not in projection 2. The entry for "b" has
 * `[false, [2]]`: not stored, but in projection 2.
 */
import { sameBytes } from "@mycnet/protocols/bytes";
import { decode, encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import type { Term } from "../../shards/term/term.ts";
import type { Places } from "./entries.ts";
import type { Projection } from "./projections.ts";
import {
  conversionsRow,
  positionOf,
  present,
  type RowSpace,
  storedTerms,
  termRow,
  writeOf,
} from "./rows.ts";

/** A session's entries in one projection, where they are not those of its stored state. */
export interface Conversion extends Places {
  readonly projection: number;
}

/** All entries of a session. */
export interface SessionEntries {
  readonly stored: Places;
  readonly conversions: readonly Conversion[];
}

/**
 * An entry's value: whether the stored state has it, and the projections for which the opposite
 * holds.
 */
type Visibility = readonly [isStored: boolean, exceptions: number[]];

/** Returns a session's conversions, committed or not. */
export function readConversions(term: Term, space: RowSpace, key: string): Conversion[] {
  const value = term.peek(conversionsRow(space, key));
  return value === undefined ? [] : decode(value) as Conversion[];
}

/** Returns a session's entries in one projection. */
export function placesIn({ stored, conversions }: SessionEntries, id: number | undefined): Places {
  return conversions.find((it) => it.projection === id) ?? stored;
}

/** True if the entry with this value is part of a projection, or of the stored states. */
export function isVisible(value: Uint8Array, within: Projection | "stored"): boolean {
  // Most entries are the same for all code, and have no `Visibility`.
  if (value.length === present.length) return true;
  const [isStored, exceptions] = decode(value) as Visibility;
  const isException = within !== "stored" && exceptions.includes(within.id);
  return isException ? !isStored : isStored;
}

/** Returns the rows of a session's entries and conversions. */
export function rowsOfEntries(
  space: RowSpace,
  key: string,
  { stored, conversions }: SessionEntries,
): Map<string, Uint8Array> {
  const keysOf = (places: Places) =>
    new Set(
      storedTerms(space, key, places).map((it) =>
        termRow(space, "entry", it) + positionOf(places, key)
      ),
    );
  const storedKeys = keysOf(stored);
  const exceptions = new Map<string, number[]>();
  for (const conversion of conversions) {
    for (const row of keysOf(conversion).symmetricDifference(storedKeys)) {
      exceptions.getOrInsert(row, []).push(conversion.projection);
    }
  }
  const rows = new Map(storedKeys.values().map((row) => [row, present]));
  for (const [row, ids] of exceptions) {
    rows.set(row, encode([storedKeys.has(row), ids] satisfies Visibility));
  }
  if (conversions.length > 0) rows.set(conversionsRow(space, key), encode(conversions));
  return rows;
}

/** Returns the writes that replace a session's entries and conversions. */
export function replaceEntries(
  space: RowSpace,
  key: string,
  before: SessionEntries,
  after: SessionEntries,
): Row[] {
  const oldRows = rowsOfEntries(space, key, before);
  const newRows = rowsOfEntries(space, key, after);
  const writes: Row[] = [];
  for (const row of oldRows.keys()) if (!newRows.has(row)) writes.push(writeOf(row, undefined));
  for (const [row, value] of newRows) {
    const old = oldRows.get(row);
    if (old === undefined || !sameBytes(old, value)) writes.push(writeOf(row, value));
  }
  return writes;
}

/** Returns the terms that a session has in any projection. */
export function termsOf({ stored, conversions }: SessionEntries): string[] {
  return [...new Set([stored, ...conversions].flatMap((it) => it.terms))];
}
