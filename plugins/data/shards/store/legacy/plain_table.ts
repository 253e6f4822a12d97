/**
 * Reads and deletes one shard's rows in the table `rows`, which is the layout of releases 3 and 4.
 * Each row has a checksum under the same key in a second table, so a row that has vanished is
 * noticed.
 */
import type { SqlValue } from "../../../../../core/mod.ts";
import { checksumOf, type StoredRow } from "../database/checksums.ts";
import { type CheckedRow, joinChecksum, type ShardSql } from "../database/shard_sql.ts";
import type { RowPage } from "../lsm/stored_tree.ts";
import { groupRows } from "../../rows/row_order.ts";

const ofShard = "type = ?1 AND shard = ?2";
/** The most that is read at once, which blocks the event loop. */
const pageBytes = 512 * 1024;
const pageRows = 1024;
/** Larger values are read one at a time, because each may hold a megabyte. */
const inlineBytes = 2048;
/**
 * The keys that a salvage lists at once. Few, since a damaged list ends the salvage of its shard.
 */
const listedKeys = 32;
/** The rows that one statement measures or deletes. */
const stepRows = 2048;
const range = `WHERE ${ofShard} AND key > ?3 ORDER BY key LIMIT ?4`;

const sql = {
  row: `SELECT r.key, due, sealed, value, sum, c.key AS summed FROM (SELECT 1)
    LEFT JOIN rows r ON r.type = ?1 AND r.shard = ?2 AND r.key = ?3 ${joinChecksum("?3")}`,
  // Concatenates a page into one result row, since result rows are costly. No key has a line break.
  page: `SELECT * FROM (
      SELECT group_concat(key, char(10)) AS keys, group_concat(length(value)) AS lengths,
        group_concat(iif(due, due, 0)) AS dues, group_concat(sealed, '') AS sealed,
        CAST(group_concat(value, '') AS BLOB) AS inline
      FROM (SELECT key, due, sealed, iif(length(value) <= ${inlineBytes}, value, x'') AS value
        FROM rows ${range})
    ), (
      SELECT group_concat(key, char(10)) AS summed, group_concat(ifnull(sum, -1)) AS sums
      FROM (SELECT key, sum FROM checksums ${range})
    )`,
  size: `SELECT count(*) AS count, sum(bytes) AS bytes, max(key) AS last
    FROM (SELECT key, octet_length(key) + length(value) AS bytes FROM rows ${range})`,
  any: `SELECT 1 FROM checksums WHERE ${ofShard} AND key > ''
    UNION ALL SELECT 1 FROM rows WHERE ${ofShard} LIMIT 1`,
  deleteSome: `DELETE FROM rows WHERE ${ofShard}
    AND key IN (SELECT key FROM rows WHERE ${ofShard} LIMIT ${stepRows})`,
  deleteOrphans: `DELETE FROM checksums
    WHERE NOT EXISTS (SELECT 1 FROM rows WHERE ${ofShard}) AND ${ofShard} AND key > ''`,
  keys: `SELECT key FROM checksums ${range}`,
  unlisted: `SELECT 1 FROM rows r ${joinChecksum("r.key")}
    WHERE r.type = ?1 AND r.shard = ?2 AND c.key IS NULL LIMIT 1`,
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

  /** True if the table has a row of the shard, or should have. */
  hasRows(): boolean {
    return this.#sql.all(sql.any).length > 0;
  }

  /** Returns the next rows after a key, or undefined at the end. */
  page(after: string): RowPage | undefined {
    const [rows] = groupRows(this.#rowsAfter(after), pageBytes);
    return rows && { rows, last: rows.at(-1)!.key };
  }

  /** Counts the rows and their bytes, in parts. */
  *sizes(): Generator<{ readonly rows: number; readonly bytes: number }> {
    let after = "";
    while (true) {
      const [{ count, bytes, last }] = this.#sql.all(sql.size, after, stepRows);
      if (last === null || last === after) return;
      yield { rows: Number(count), bytes: Number(bytes) };
      after = `${last}`;
    }
  }

  /** Returns the next keys that have a checksum, without looking at their rows. */
  keysAfter(key: string): string[] {
    return this.#sql.all(sql.keys, key, listedKeys).map((it) => `${it.key}`);
  }

  /** True if a row is missing from {@linkcode keysAfter}. It may read the whole shard. */
  hasUnlistedRows(): boolean {
    return this.#sql.all(sql.unlisted).length > 0;
  }

  /** Deletes the first rows. Once none is left, it also deletes the checksums of vanished rows. */
  deleteSome(): Promise<void> {
    const { database, type, shard } = this.#sql;
    const statements = [sql.deleteSome, sql.deleteOrphans];
    return database.write(statements.map((it) => ({ sql: it, width: 2, values: [type, shard] })));
  }

  /**
   * Splits the result of `sql.page`. Each of its columns lists one field of all the page's rows.
   */
  *#rowsAfter(after: string): Generator<StoredRow> {
    const [page] = this.#sql.all(sql.page, after, pageRows);
    // `summed` lists the keys that the table of checksums has in the same range.
    if (page.keys !== page.summed) throw this.#sql.damaged("a row or its checksum is missing");
    if (page.keys === null) return;
    const lengths = numbersOf(page.lengths);
    const dues = numbersOf(page.dues);
    const sums = numbersOf(page.sums);
    const inline = page.inline as Uint8Array ?? new Uint8Array();
    // One digit for each row: 1 if its value is encrypted.
    const seals = `${page.sealed}`;
    let start = 0;
    for (const [at, key] of `${page.keys}`.split("\n").entries()) {
      const value = inline.subarray(start, start + lengths[at]);
      start += lengths[at];
      const row = { key, due: dues[at], sealed: Number(seals[at]), value };
      // Anything unusual is read again: a large value, a rounded due time, no checksum, or damage.
      const isIntact = value.length > 0 && checksumOf(row) === sums[at];
      const checked = isIntact ? row : this.row(key);
      if (checked === undefined) throw this.#sql.damaged("a row is out of place");
      yield checked;
    }
  }
}

/** Parses a comma-separated list of numbers. Returns none if damage has made it malformed. */
function numbersOf(list: SqlValue): number[] {
  try {
    return JSON.parse(`[${list}]`);
  } catch {
    return [];
  }
}
