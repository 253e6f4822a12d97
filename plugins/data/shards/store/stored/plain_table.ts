/**
 * One shard's rows in the plain table, which is the layout of releases 3 and 4.
 * Whatever it reads is checked against the checksums.
 */
import type { SqlBatch, SqlValue } from "../../../../../core/mod.ts";
import { checksumOf, isIntact, type StoredRow, type StoredWrite } from "../database/checksums.ts";
import { type CheckedRow, joinChecksum, type ShardSql } from "../database/shard_sql.ts";
import { groupRows, type RowRange, type RowTotal, sizeOfRow } from "../../rows/row_order.ts";

const ofShard = "type = ?1 AND shard = ?2";
/** Small, because each row may hold a megabyte. */
const pageRows = 32;
const page = `WHERE ${ofShard} AND key > ?3 ORDER BY key LIMIT ${pageRows}`;
/** A scan reads larger values one at a time. */
const inlineBytes = 2048;
const maxScanRows = 1024;
/** The number of rows that one statement counts. */
const countedRows = 8192;
/** The rows that one step of a scrub reads, in bytes. */
const checkedBytes = 128 * 1024;
/** The rows that one step of a conversion deletes. */
const convertedRows = 2048;
const insertedRows = 32;
const deletedRows = 32;
const range = `WHERE ${ofShard} AND key > ?3 AND key < ?4 ORDER BY key LIMIT ?5`;

// Each is one statement, so that the worker's writes cannot fall between a row and its checksum.
const sql = {
  row: `SELECT r.key, due, sealed, value, sum, c.key AS summed FROM (SELECT 1)
    LEFT JOIN rows r ON r.type = ?1 AND r.shard = ?2 AND r.key = ?3 ${joinChecksum("?3")}`,
  page: `SELECT * FROM (
      SELECT type, shard, key, due, sealed, value, due <= 0 OR EXISTS (
        SELECT 1 FROM rows i INDEXED BY due_rows
        WHERE ${ofShard} AND i.due > 0 AND i.due = r.due AND i.key = r.key
      ) AS is_indexed, NULL AS sum FROM rows r ${page}
    ) UNION ALL SELECT * FROM (
      SELECT type, shard, key, NULL, NULL, NULL, NULL, sum FROM checksums ${page}
    )`,
  earliest: `SELECT key, due, (SELECT due FROM rows r WHERE ${ofShard} AND r.key = i.key) AS stored
    FROM rows i INDEXED BY due_rows WHERE ${ofShard} AND due > 0 ORDER BY due LIMIT ?3`,
  // One result row, since each costs more than the stored row's other work. No key has a line break.
  scan: `SELECT * FROM (
      SELECT group_concat(key, char(10)) AS keys, group_concat(length(value)) AS lengths,
        group_concat(iif(due, due, 0)) AS dues, group_concat(sealed, '') AS sealed,
        CAST(group_concat(value, '') AS BLOB) AS inline
      FROM (SELECT key, due, sealed, iif(length(value) <= ${inlineBytes}, value, x'') AS value
        FROM rows ${range})
    ), (
      SELECT group_concat(key, char(10)) AS summed, group_concat(ifnull(sum, -1)) AS sums
      FROM (SELECT key, sum FROM checksums ${range})
    )`,
  count: `SELECT count(*) AS total, max(key) AS last FROM (SELECT key FROM checksums ${range})`,
  size: `SELECT sum(bytes) AS total, max(key) AS last
    FROM (SELECT key, octet_length(key) + length(value) AS bytes FROM rows ${range})`,
  any: `SELECT 1 FROM checksums WHERE ${ofShard} AND key > ''
    UNION ALL SELECT 1 FROM rows WHERE ${ofShard} LIMIT 1`,
  deleteSome: `DELETE FROM rows WHERE ${ofShard}
    AND key IN (SELECT key FROM rows WHERE ${ofShard} LIMIT ${convertedRows})`,
  deleteOrphans: `DELETE FROM checksums
    WHERE NOT EXISTS (SELECT 1 FROM rows WHERE ${ofShard}) AND ${ofShard} AND key > ''`,
  keys: `SELECT key FROM checksums ${page}`,
  lastKeys: `SELECT key FROM checksums WHERE ${ofShard} AND key > ?3 AND key < ?4
    ORDER BY key DESC LIMIT ${pageRows}`,
  unlisted: `SELECT 1 FROM rows r ${joinChecksum("r.key")}
    WHERE r.type = ?1 AND r.shard = ?2 AND c.key IS NULL LIMIT 1`,
  delete: `DELETE FROM rows WHERE type = ? AND shard = ?
    AND key IN (${Array(deletedRows).fill("?")})`,
} as const;

/** One shard's part of the table. Reads throw the error of `ShardDatabase.damaged`. */
export class PlainTable {
  readonly #sql: ShardSql;

  constructor(shard: ShardSql) {
    this.#sql = shard;
  }

  /** Returns a row, if it exists. */
  row(key: string): CheckedRow | undefined {
    return this.#sql.checked(this.#sql.all(sql.row, key)[0]);
  }

  /** Reads the rows after a key, page by page. Writes may happen in between. */
  *rows(from: string): Generator<CheckedRow> {
    for (let after = from, count = pageRows; count === pageRows;) {
      const found = this.#sql.all(sql.page, after);
      // A scan returns what lies between its ends, without looking at it.
      if (found.some((it) => it.type !== this.#sql.type || it.shard !== this.#sql.shard)) {
        throw this.#sql.damaged("a row is out of place");
      }
      count = found.length / 2;
      for (let at = 0; at < count; at++) {
        const [row, summed] = [found[at], found[count + at]];
        if (summed?.is_indexed !== null || row.key !== summed.key || row.key === after) {
          throw this.#sql.damaged("a row or its checksum is missing");
        }
        if (!isIntact(row, row.sum = summed.sum)) throw this.#sql.damaged("a checksum is wrong");
        if (!row.is_indexed) throw this.#sql.damaged("a row is missing from the index");
        after = row.key;
        yield row;
      }
    }
  }

  /** Checks some rows after a key, and adds their missing checksums. Returns their size. */
  async check(after: string): Promise<RowTotal | undefined> {
    const [rows] = groupRows(this.rows(after), checkedBytes);
    if (rows === undefined) return undefined;
    const unchecked = rows.filter((it) => it.sum === null);
    if (unchecked.length > 0) {
      await this.#sql.database.write([this.#sql.addChecksums(unchecked)]);
    }
    return { total: rows.reduce((sum, it) => sum + sizeOfRow(it), 0), last: rows.at(-1)!.key };
  }

  /** True if the table has a row of the shard, or should have. */
  hasRows(): boolean {
    return this.#sql.all(sql.any).length > 0;
  }

  /** Reads a range in order. @param expected how many rows the caller is likely to take. */
  *scan([after, before]: RowRange, expected: number): Generator<StoredRow> {
    for (let limit = Math.min(maxScanRows, expected) + 1;; limit = Math.min(limit * 2, 128)) {
      const [page] = this.#sql.all(sql.scan, after, before, limit);
      if (page.keys !== page.summed) throw this.#sql.damaged("a row or its checksum is missing");
      if (page.keys === null) return;
      const keys = `${page.keys}`.split("\n");
      const [lengths, dues, sums] = [page.lengths, page.dues, page.sums].map(numbersOf);
      const [inline, seals] = [page.inline as Uint8Array ?? new Uint8Array(), `${page.sealed}`];
      for (let at = 0, start = 0; at < keys.length; at++) {
        const value = inline.subarray(start, start += lengths[at]);
        const row = { key: after = keys[at], due: dues[at], sealed: +seals[at], value };
        // Anything unusual is read again: a large value, a rounded due time, or damage.
        const checked = value.length > 0 && checksumOf(row) === sums[at] ? row : this.row(row.key);
        if (checked !== undefined) yield checked;
      }
      if (keys.length < limit) return;
    }
  }

  /** Reads a range from its end. */
  *scanBackward([after, end]: RowRange): Generator<StoredRow> {
    for (let before = end;;) {
      const keys = this.#sql.all(sql.lastKeys, after, before).map((it) => `${it.key}`);
      for (const key of keys) {
        const row = this.row(key);
        if (row !== undefined) yield row;
      }
      if (keys.length < pageRows) return;
      before = keys.at(-1)!;
    }
  }

  /** Counts the first rows of a range, or their bytes. Returns undefined at its end. */
  total(of: "count" | "size", [after, before]: RowRange): RowTotal | undefined {
    const [{ total, last }] = this.#sql.all(sql[of], after, before, countedRows);
    return last === null || last === after ? undefined : { total: Number(total), last: `${last}` };
  }

  /** Returns the next keys that have a checksum, without looking at their rows. */
  keysAfter(key: string): string[] {
    return this.#sql.all(sql.keys, key).map((it) => `${it.key}`);
  }

  /** True if a row is missing from {@linkcode keysAfter}. It may read the whole shard. */
  hasUnlistedRows(): boolean {
    return this.#sql.all(sql.unlisted).length > 0;
  }

  /** Returns the rows with the earliest due times, in that order. */
  earliest(limit: number): Pick<StoredRow, "key" | "due">[] {
    const found = this.#sql.all(sql.earliest, limit);
    if (found.some((it) => it.due !== it.stored)) throw this.#sql.damaged("the index is wrong");
    return found as { key: string; due: number }[];
  }

  /** Returns the statements that store and delete rows. */
  write(writes: readonly StoredWrite[]): SqlBatch[] {
    const rows = writes.filter((it): it is StoredRow => it.value !== undefined);
    const deleted = writes.filter((it) => it.value === undefined).map((it) => it.key);
    return [...this.#put(rows), this.#delete(deleted)];
  }

  #put(rows: readonly StoredRow[]): SqlBatch[] {
    const { type, shard } = this.#sql;
    const [values, sums]: SqlValue[][] = [[], []];
    for (const it of rows) {
      values.push(type, shard, it.key, it.due, it.sealed, it.value);
      sums.push(type, shard, it.key, checksumOf(it));
    }
    return [...inserts("rows", 6, values), ...inserts("checksums", 4, sums)];
  }

  #delete(keys: readonly string[]): SqlBatch {
    const values: SqlValue[] = [];
    for (let from = 0; from < keys.length; from += deletedRows) {
      values.push(this.#sql.type, this.#sql.shard);
      // The last group is padded with its first key.
      for (let at = from; at < from + deletedRows; at++) values.push(keys[at] ?? keys[from]);
    }
    return { sql: sql.delete, width: 2 + deletedRows, values };
  }

  /** Returns the statement that deletes all rows. */
  deleteAll(): SqlBatch {
    return {
      sql: `DELETE FROM rows WHERE ${ofShard}`,
      width: 2,
      values: [this.#sql.type, this.#sql.shard],
    };
  }

  /** Returns the statements that delete the first rows, and at last the checksums of vanished ones. */
  deleteSome(): SqlBatch[] {
    const values = [this.#sql.type, this.#sql.shard];
    return [sql.deleteSome, sql.deleteOrphans].map((it) => ({ sql: it, width: 2, values }));
  }
}

/** Returns statements that insert many rows each, which takes a third less time than one each. */
function inserts(table: string, columns: number, values: SqlValue[]): SqlBatch[] {
  const rest = values.splice(values.length - values.length % (insertedRows * columns));
  const insert = (rows: number, values: SqlValue[]): SqlBatch => {
    const places = Array(rows).fill(`(${Array(columns).fill("?")})`);
    return {
      sql: `INSERT OR REPLACE INTO ${table} VALUES ${places}`,
      width: rows * columns,
      values,
    };
  };
  return [insert(insertedRows, values), insert(1, rest)];
}

/** Parses a list of numbers. That of damaged rows may be malformed, and is then empty. */
function numbersOf(list: SqlValue): number[] {
  try {
    return JSON.parse(`[${list}]`);
  } catch {
    return [];
  }
}
