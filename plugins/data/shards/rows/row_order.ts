/**
 * Sorts, merges and groups rows.
 *
 * Stored rows are ordered by Unicode code point, which is the order of their UTF-8 bytes.
 * JavaScript compares UTF-16 units instead, which differs for characters from U+D800 on. So keys in
 * memory are compared through {@linkcode sortable}.
 */
import type { Row } from "@mycnet/protocols/sessions";

/** The keys between two bounds, which are both left out. */
export interface RowRange {
  /** The lower bound. */
  readonly after: string;
  /** The upper bound. */
  readonly before: string;
}

/** All rows of a shard. Every key starts with an ASCII character below the tilde. */
export const allRows: RowRange = { after: "", before: "~" };

/**
 * Returns the first string after all that start with a prefix, which ends in an ASCII character.
 */
export function endOfPrefix(prefix: string): string {
  return prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1);
}

/** A row that exists. */
export interface LiveRow extends Row {
  readonly value: Uint8Array;
}

/** Returns the write that deletes a row. */
export function deletionOf(key: string): Row {
  return { key, value: undefined, due: 0 };
}

/** The _records_: rows that are mostly read and replaced by key. Their keys are JSON strings. */
export const recordRows: RowRange = { after: '"', before: "#" };
/** The first character of every record's key. */
export const recordMark = '"';

/** Rows that start with this letter are seldom read by key, so a flush does not cache them. */
export const archivedRowsMark = "h";

/**
 * A row that starts with this letter belongs to a group, which is its first `groupLength`
 * characters. Memtables and Bloom filters track groups, so a scan within one skips most SSTables.
 */
export const groupedRowsMark = "x";
export const groupLength = 24;

/** Returns the group of a row, if it has one. */
export function groupOfRow(key: string): string | undefined {
  const isGrouped = key[0] === groupedRowsMark && key.length >= groupLength;
  return isGrouped ? key.slice(0, groupLength) : undefined;
}

/** Returns the group that has all rows of a range, if there is one. */
export function groupOfRange({ after, before }: RowRange): string | undefined {
  const group = groupOfRow(after);
  return group !== undefined && before.startsWith(group) ? group : undefined;
}

const highUnit = /[\ud800-\uffff]/;

/**
 * Returns a string that `<` orders by code point. For that, the surrogates must sort after the
 * characters from U+E000 to U+FFFF, so the two ranges swap places.
 */
export function sortable(text: string): string {
  if (!highUnit.test(text)) return text;
  return text.replace(new RegExp(highUnit, "g"), (unit) => {
    const code = unit.charCodeAt(0);
    const isSurrogate = code < 0xe000;
    // D800..DFFF becomes F800..FFFF, and E000..FFFF becomes D800..F7FF.
    return String.fromCharCode(isSurrogate ? code + 0x2000 : code - 0x800);
  });
}

/** True if `<` compares a text with any other by code point. */
export function hasPlainOrder(text: string): boolean {
  return !highUnit.test(text);
}

/** Returns how many of the sorted keys come before a text. All must pass `hasPlainOrder`. */
export function placeAmong(keys: readonly string[], text: string): number {
  let low = 0;
  let high = keys.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (keys[middle] < text) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** True if a key comes before another. */
export function isBelow(key: string, other: string): boolean {
  return sortable(key) < sortable(other);
}

/** Returns the keys of a range, in order. */
export function sortedKeys(keys: Iterable<string>, range: RowRange): string[] {
  const after = sortable(range.after);
  const before = sortable(range.before);
  const found: { order: string; key: string }[] = [];
  // All keys in the range start with the characters that its bounds share.
  let shared = 0;
  while (shared < after.length && after[shared] === before[shared]) shared++;
  const prefix = range.after.slice(0, shared);
  // A cheap filter: if the range's end starts with ASCII, a higher first character is beyond it.
  const lastStart = before < "\x80" ? before.charCodeAt(0) : Infinity;
  for (const key of keys) {
    if (key.charCodeAt(0) > lastStart || !key.startsWith(prefix)) continue;
    const order = sortable(key);
    if (order > after && order < before) found.push({ order, key });
  }
  return found.sort(byOrder).map((it) => it.key);
}

/** Returns rows with distinct keys in order. */
export function inKeyOrder<T extends Row>(rows: readonly T[]): T[] {
  if (!rows.some((it) => highUnit.test(it.key))) {
    // Some kinds of rows are already in order. Sorting each kind by itself takes advantage of that.
    const kinds = [...Map.groupBy(rows, (it) => it.key.charAt(0)).values()];
    for (const kind of kinds) kind.sort(byKey);
    return new Array<T>().concat(...kinds.sort((a, b) => byKey(a[0], b[0])));
  }
  return rows.map((row) => ({ order: sortable(row.key), row })).sort(byOrder).map((it) => it.row);
}

function byKey(a: Row, b: Row): number {
  return a.key < b.key ? -1 : 1;
}

/** Compares items by their `order`, which is unique. */
export function byOrder(a: { readonly order: string }, b: { readonly order: string }): number {
  return a.order < b.order ? -1 : 1;
}

/**
 * Yields the rows as they are after the writes. Both must be sorted in the direction of the scan.
 */
export function* overlay(
  rows: Iterable<LiveRow>,
  writes: Iterable<Row>,
  isBackward = false,
): Generator<LiveRow> {
  const pending: Iterator<Row, undefined> = writes[Symbol.iterator]();
  let write = pending.next().value;
  for (const row of rows) {
    let isReplaced = false;
    while (write !== undefined && !follows(write.key, row.key, isBackward)) {
      isReplaced = write.key === row.key;
      if (isLive(write)) yield write;
      write = pending.next().value;
    }
    if (!isReplaced) yield row;
  }
  for (; write !== undefined; write = pending.next().value) if (isLive(write)) yield write;
}

function follows(key: string, other: string, isBackward: boolean): boolean {
  return isBackward ? sortable(key) < sortable(other) : sortable(key) > sortable(other);
}

function isLive(row: Row): row is LiveRow {
  return row.value !== undefined;
}

/** The estimated memory of a row's objects, besides its key and value. */
const rowOverheadBytes = 256;

/** Estimates the memory that a row takes, in bytes. */
export function sizeOfRow({ key, value }: Row): number {
  return rowOverheadBytes + key.length + (value?.length ?? 0);
}

/**
 * Splits rows into batches that exceed `bytes` by at most one row. These are not the groups of
 * `groupOfRow`.
 */
export function* groupRows<T extends Row>(rows: Iterable<T>, bytes: number): Generator<T[]> {
  let group: T[] = [];
  let size = 0;
  for (const row of rows) {
    group.push(row);
    size += sizeOfRow(row);
    if (size < bytes) continue;
    yield group;
    group = [];
    size = 0;
  }
  if (group.length > 0) yield group;
}

/** The count or size of some rows, and the key after which the next ones start. */
export interface RowTotal {
  readonly total: number;
  readonly last: string;
}
