/**
 * The checksums of checkpoints. SQLite has none of its own.
 *
 * They are in a second table, under the empty key, so a checkpoint that has vanished is noticed too.
 * A trigger clears the checksum of whatever is written.
 */
import { crc32 } from "node:zlib";
import { hashText } from "@mycnet/protocols/balancing";
import type { SqlRow, SqlValue } from "../../../../../core/mod.ts";

/** A row or checkpoint as it is stored. A checkpoint has the key "", and its sequence as `due`. */
export interface StoredRow {
  readonly key: string;
  readonly due: number;
  readonly sealed: number;
  readonly value: Uint8Array;
}

/** A row to store. Without a value, it deletes the row. */
export interface StoredWrite extends Omit<StoredRow, "value"> {
  readonly value: Uint8Array | undefined;
}

/**
 * V8 keeps arrays up to this size in its heap. Passing one to native code moves it to a buffer of
 * its own, which takes several times its size until a full collection, so a copy is passed.
 */
const scratch = new Uint8Array(64);
const neverDue = hashText("0");

/** Returns a row's checksum. */
export function checksumOf({ due, sealed, value }: StoredRow): number {
  const seed = ((due === 0 ? neverDue : hashText(`${due}`)) + sealed) >>> 0;
  if (value.length > scratch.length) return crc32(value, seed);
  scratch.set(value);
  return crc32(scratch.subarray(0, value.length), seed);
}

/** True if a result row is a stored row with this checksum. With null, only its types are checked. */
export function isIntact(row: SqlRow, sum: SqlValue): row is SqlRow & StoredRow {
  const { key, due, sealed, value } = row;
  return typeof key === "string" && typeof due === "number" && typeof sealed === "number" &&
    value instanceof Uint8Array &&
    (sum === null || sum === checksumOf({ key, due, sealed, value }));
}
