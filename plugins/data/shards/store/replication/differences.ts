/**
 * Log entries that hold the difference between two values of a large row, instead of the new value.
 *
 * Such an entry is the byte 2, followed by an ordinary entry in which those rows' keys have the
 * prefix `d`. A difference is the MessagePack array `[base checksum, ...parts]`. Each part is new
 * bytes, or the `[start, end]` of a range of the base.
 */
import { Buffer } from "node:buffer";
import { crc32 } from "node:zlib";
import { joinBytes } from "@mycnet/protocols/bytes";
import { decode, encode } from "@mycnet/protocols/codec";
import {
  type Change,
  decodeChange,
  encodeChange,
  type ReadRow,
  type Row,
} from "@mycnet/protocols/sessions";

/** The cluster's format from which entries may hold differences and several results. */
export const differencesFormat = 4;

const entryVersion = 2;
const prefix = "d";
/** Smaller rows are sent whole, which saves each backup the read of the base. */
const minRowBytes = 4096;
/** The length of the sample by which unchanged bytes are found between two changes. */
const anchorBytes = 32;
/** Bounds the CPU time for a value that has changed throughout. */
const maxSearches = 32;

/** New bytes, or a range of the base. */
export type Part = Uint8Array | [start: number, end: number];

/** A decoded entry. `unmatched` is the key of a row whose base was not found, which is left out. */
export interface ResolvedChange extends Change {
  readonly unmatched: string | undefined;
}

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
    return 2 * value.length < row.value!.length ? { ...row, key: prefix + row.key, value } : row;
  });
  return joinBytes([Uint8Array.of(entryVersion), encodeChange({ ...change, rows })]);
}

/** Decodes an entry with differences from the rows that `read` returns. */
export function decodeWithDifferences(entry: Uint8Array, read: ReadRow): ResolvedChange {
  const change = decodeChange(entry.subarray(1));
  let unmatched: string | undefined;
  const rows = change.rows.flatMap((row): Row[] => {
    if (!row.key.startsWith(`${prefix}"`)) return [row];
    const key = row.key.slice(prefix.length);
    const base = read(key);
    const [checksum, ...parts] = decode(row.value!) as [number, ...Part[]];
    if (base === undefined || crc32(base) !== checksum) {
      unmatched = key;
      return [];
    }
    return [{ key, value: joinParts(base, parts), due: row.due }];
  });
  return { ...change, rows, unmatched };
}

/** Returns true for a write that may be sent as a difference. */
export function isLargeRecord({ key, value }: Row): boolean {
  return value !== undefined && value.length >= minRowBytes && key.startsWith('"');
}

/** Reverses {@linkcode partsOf}. */
export function joinParts(base: Uint8Array, parts: readonly Part[]): Uint8Array {
  return joinBytes(parts.map((it) => Array.isArray(it) ? base.subarray(...it) : it));
}

/** Copies the ends that two ranges share, and splits the rest at a sample that both contain. */
export function partsOf(base: Uint8Array, value: Uint8Array): Part[] {
  const parts: Part[] = [];
  let searches = 0;
  const compare = (start: number, end: number, from: number, to: number): void => {
    const [first, last] = [start, end];
    for (; start < end && from < to && base[start] === value[from]; from++) start++;
    for (; start < end && from < to && base[end - 1] === value[to - 1]; to--) end--;
    if (start > first) parts.push([first, start]);
    const split = to - from < 4 * anchorBytes ? undefined : findAnchor(start, end, from, to);
    if (split !== undefined) {
      compare(start, split[0], from, split[1]);
      compare(split[0], end, split[1], to);
    } else if (to > from) parts.push(value.subarray(from, to));
    if (end < last) parts.push([end, last]);
  };
  const findAnchor = (start: number, end: number, from: number, to: number) => {
    for (const fraction of [0.5, 0.25, 0.75]) {
      if (++searches > maxSearches) return undefined;
      const offset = Math.floor((to - from) * fraction);
      const anchor = value.subarray(from + offset, from + offset + anchorBytes);
      // Data may repeat, so the search starts where insertions alone would have left the sample.
      const earliest = Math.max(0, offset - Math.max(0, to - from - (end - start)));
      const searched = Buffer.from(base.buffer, base.byteOffset + start, end - start);
      const found = searched.indexOf(anchor, earliest);
      if (found >= 0) return [start + found, from + offset] as const;
    }
  };
  compare(0, base.length, 0, value.length);
  return parts;
}
