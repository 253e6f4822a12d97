/**
 * Log entries that hold only the difference between a large row's new value and its previous one,
 * the _base_. A small update of a large session is then cheap to replicate.
 *
 * Such an entry is the byte 2, followed by an ordinary entry in which those rows' keys have the
 * prefix `d`. A difference is the MessagePack array `[base checksum, ...parts]`. Each part is new
 * bytes, or the `[start, end]` of a range of the base.
 */
import { crc32 } from "node:zlib";
import { joinBytes } from "@mycnet/protocols/bytes";
import { decode, encode } from "@mycnet/protocols/codec";
import {
  type Change,
  decodeChange,
  decodeKeys,
  encodeChange,
  type ReadRow,
  type Row,
} from "@mycnet/protocols/sessions";
import { recordMark } from "../../rows/row_order.ts";
import { joinParts, type Part, partsOf } from "../../rows/value_parts.ts";

const entryVersion = 2;
const prefix = "d";
/** Smaller rows are sent whole, which saves each backup the read of the base. */
const minRowBytes = 4096;

/** Returns true if an entry may hold differences. */
export function hasDifferences(entry: Uint8Array): boolean {
  return entry[0] === entryVersion;
}

/** Like `encodeChange`, but with differences from the rows that `read` returns, where they pay. */
export function encodeWithDifferences(change: Change, read: ReadRow): Uint8Array {
  if (!change.rows.some(isLargeRecord)) return encodeChange(change);
  const rows = change.rows.map((row): Row => {
    const base = isLargeRecord(row) ? read(row.key) : undefined;
    if (base === undefined) return row;
    const value = encode([crc32(base), ...partsOf(base, row.value!)]);
    const isWorthwhile = 2 * value.length < row.value!.length;
    return isWorthwhile ? { ...row, key: prefix + row.key, value } : row;
  });
  return joinBytes([Uint8Array.of(entryVersion), encodeChange(change, rows)]);
}

/**
 * Decodes an entry with differences from the rows that `read` returns.
 * @param unmatched gets the key of a row whose base was not found. Unless it throws, that row is
 * left out.
 */
export function decodeWithDifferences(
  entry: Uint8Array,
  read: ReadRow,
  unmatched: (key: string) => void,
): Change {
  const change = decodeChange(entry.subarray(1), (row) => {
    if (!isDifference(row.key)) return row;
    const key = row.key.slice(prefix.length);
    const base = read(key);
    const [checksum, ...parts] = decode(row.value!) as [number, ...Part[]];
    if (base !== undefined && crc32(base) === checksum) {
      return { key, value: joinParts(base, parts), due: row.due };
    }
    unmatched(key);
    return row;
  });
  return { ...change, rows: change.rows.filter((it) => !isDifference(it.key)) };
}

/** Returns the keys of the rows that an entry changes, whether or not it holds differences. */
export function changedKeys(entry: Uint8Array): string[] {
  if (!hasDifferences(entry)) return decodeKeys(entry);
  return decodeKeys(entry.subarray(1)).map((it) => isDifference(it) ? it.slice(prefix.length) : it);
}

function isDifference(key: string): boolean {
  return key.startsWith(prefix + recordMark);
}

/** Returns true for a write that may be sent as a difference. */
export function isLargeRecord({ key, value }: Row): boolean {
  return value !== undefined && value.length >= minRowBytes && key.startsWith(recordMark);
}
