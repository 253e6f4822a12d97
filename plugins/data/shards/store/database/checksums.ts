/**
 * The checksums of checkpoints, and of the rows in the plain table. SQLite has none of its own.
 *
 * They are a second table with the same keys, so a row that has vanished is noticed too. Triggers
 * clear the checksum of whatever is written, so a release that knows no checksums can use the file and
 * leaves no wrong ones behind. A shard's checkpoint has its checksum under the empty key.
 */
import { crc32 } from "node:zlib";
import { hashText } from "@mycnet/protocols/balancing";
import type { SqlRow, SqlValue } from "../../../../../core/mod.ts";

/** Adds the table to a database without it. The existing rows get their checksums later. */
export const checksumSchema = `
  BEGIN;
  CREATE TABLE checksums (
    type TEXT, shard INTEGER, key TEXT, sum INTEGER, PRIMARY KEY (type, shard, key)
  ) WITHOUT ROWID;
  INSERT INTO checksums SELECT type, shard, key, NULL FROM rows;
  INSERT INTO checksums SELECT type, shard, '', NULL FROM shards;
  CREATE TRIGGER row_written AFTER INSERT ON rows BEGIN
    INSERT OR REPLACE INTO checksums VALUES (new.type, new.shard, new.key, NULL);
  END;
  CREATE TRIGGER row_deleted AFTER DELETE ON rows BEGIN
    DELETE FROM checksums WHERE type = old.type AND shard = old.shard AND key = old.key;
  END;
  CREATE TRIGGER checkpoint_written AFTER INSERT ON shards BEGIN
    INSERT OR REPLACE INTO checksums VALUES (new.type, new.shard, '', NULL);
  END;
  COMMIT;
`;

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
