/**
 * The checksums of checkpoints, and of rows in the old plain table. SQLite has none of its own.
 *
 * They are in a second table, so a checkpoint that has vanished is noticed too. A trigger clears
 * the checksum of whatever is written, and the writer then sets it.
 */
import { crc32 } from "node:zlib";
import { hashText } from "@mycnet/protocols/balancing";
import type { SqlRow, SqlValue } from "../../../../../core/mod.ts";

/** A row or checkpoint as it is stored. A checkpoint has the key "", and its sequence as `due`. */
export interface StoredRow {
  readonly key: string;
  readonly due: number;
  /** 1 if the value is encrypted, or else 0. */
  readonly sealed: number;
  readonly value: Uint8Array;
}

/** A row to store. Without a value, it deletes the row. */
export interface StoredWrite extends Omit<StoredRow, "value"> {
  readonly value: Uint8Array | undefined;
}

/**
 * Small values are copied here for `crc32`. V8 keeps arrays up to this size in its heap, and
 * passing one to native code would move it to a buffer of its own, which takes far more memory.
 */
const scratch = new Uint8Array(64);
/** The seed for the common case of a row without a due time. */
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
