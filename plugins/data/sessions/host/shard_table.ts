/**
 * The SQL of one shard's checkpoint, and of its rows in the plain table that release 4 reads.
 * Whatever it reads is checked against the checksums.
 */
import { textOf } from "@mycnet/protocols/text";
import type { SqlBatch, SqlRow, SqlValue } from "../../../../core/contracts/store.ts";
import { checksumOf, isIntact, type StoredRow, type StoredWrite } from "./checksums.ts";
import { isDamage, type SessionDatabase, unlessDamaged } from "./database.ts";
import { groupRows, type RowRange, sizeOfRow } from "./row_order.ts";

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
const sumOf = (key: string): string =>
  `LEFT JOIN checksums c ON c.type = ?1 AND c.shard = ?2 AND c.key = ${key}`;

// Each is one statement, so that the worker's writes cannot fall between a row and its checksum.
const sql = {
  row: `SELECT r.key, due, sealed, value, sum, c.key AS summed FROM (SELECT 1)
    LEFT JOIN rows r ON r.type = ?1 AND r.shard = ?2 AND r.key = ?3 ${sumOf("?3")}`,
  checkpoint: `SELECT iif(s.type IS NULL, NULL, '') AS key, sequence AS due, sealed,
    receipts AS value, key_id, sum, c.key AS summed FROM (SELECT 1)
    LEFT JOIN shards s ON s.type = ?1 AND s.shard = ?2 ${sumOf("''")}`,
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
  unlisted: `SELECT 1 FROM rows r ${sumOf("r.key")}
    WHERE r.type = ?1 AND r.shard = ?2 AND c.key IS NULL LIMIT 1`,
  delete: `DELETE FROM rows WHERE type = ? AND shard = ?
    AND key IN (${Array(deletedRows).fill("?")})`,
  setSum: "UPDATE checksums SET sum = ? WHERE type = ? AND shard = ? AND key = ? AND sum IS NULL",
} as const;

/** A stored row that has been checked. `sum` is null if it has no checksum yet. */
export type CheckedRow = StoredRow & SqlRow;

/** A shard of a type's generation. */
export interface ShardName {
  readonly type: string;
  readonly shard: number;
  /** Names it in messages. */
  readonly label: string;
}

/** The count or size of some rows, and the key after which the next ones start. */
export interface RowTotal {
  readonly total: number;
  readonly last: string;
}

/** One shard's part of the tables. Reads throw the error of {@linkcode SessionDatabase.damaged}. */
export class ShardTable implements ShardName {
  readonly type: string;
  readonly shard: number;
  readonly label: string;
  readonly #database: SessionDatabase;

  constructor(database: SessionDatabase, type: string, shard: number) {
    this.#database = database;
    this.type = type;
    this.shard = shard;
    this.label = `shard ${shard} of "${type}"`;
  }

  /** Returns a row, if it exists. */
  row(key: string): CheckedRow | undefined {
    return this.#checked(this.#all(sql.row, key)[0]);
  }

  /** Returns the checkpoint with its `key_id`, if there is one. */
  checkpoint(): CheckedRow | undefined {
    return this.#checked(this.#all(sql.checkpoint)[0]);
  }

  /** Reads the rows after a key, page by page. Writes may happen in between. */
  *rows(from: string): Generator<CheckedRow> {
    for (let after = from, count = pageRows; count === pageRows;) {
      const found = this.#all(sql.page, after);
      // A scan returns what lies between its ends, without looking at it.
      if (found.some((it) => it.type !== this.type || it.shard !== this.shard)) {
        throw this.#damaged("a row is out of place");
      }
      count = found.length / 2;
      for (let at = 0; at < count; at++) {
        const [row, summed] = [found[at], found[count + at]];
        if (summed?.is_indexed !== null || row.key !== summed.key || row.key === after) {
          throw this.#damaged("a row or its checksum is missing");
        }
        if (!isIntact(row, row.sum = summed.sum)) throw this.#damaged("a checksum is wrong");
        if (!row.is_indexed) throw this.#damaged("a row is missing from the index");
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
      await this.#database.write([this.addChecksums(unchecked)]);
    }
    return { total: rows.reduce((sum, it) => sum + sizeOfRow(it), 0), last: rows.at(-1)!.key };
  }

  /** True if the table has a row of the shard, or should have. */
  hasRows(): boolean {
    return this.#all(sql.any).length > 0;
  }

  /** Reads a range in order. @param expected how many rows the caller is likely to take. */
  *scan([after, before]: RowRange, expected: number): Generator<StoredRow> {
    for (let limit = Math.min(maxScanRows, expected) + 1;; limit = Math.min(limit * 2, 128)) {
      const [page] = this.#all(sql.scan, after, before, limit);
      if (page.keys !== page.summed) throw this.#damaged("a row or its checksum is missing");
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
      const keys = this.#all(sql.lastKeys, after, before).map((it) => `${it.key}`);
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
    const [{ total, last }] = this.#all(sql[of], after, before, countedRows);
    return last === null || last === after ? undefined : { total: Number(total), last: `${last}` };
  }

  /** Returns the next keys that have a checksum, without looking at their rows. */
  keysAfter(key: string): string[] {
    return this.#all(sql.keys, key).map((it) => `${it.key}`);
  }

  /** True if a row is missing from {@linkcode keysAfter}. It may read the whole shard. */
  hasUnlistedRows(): boolean {
    return this.#all(sql.unlisted).length > 0;
  }

  /** Returns the rows with the earliest due times, in that order. */
  earliest(limit: number): Pick<StoredRow, "key" | "due">[] {
    const found = this.#all(sql.earliest, limit);
    if (found.some((it) => it.due !== it.stored)) throw this.#damaged("the index is wrong");
    return found as { key: string; due: number }[];
  }

  /** Returns the statements that store and delete rows. */
  write(writes: readonly StoredWrite[]): SqlBatch[] {
    const rows = writes.filter((it): it is StoredRow => it.value !== undefined);
    const deleted = writes.filter((it) => it.value === undefined).map((it) => it.key);
    return [...this.#put(rows), this.#delete(deleted)];
  }

  #put(rows: readonly StoredRow[]): SqlBatch[] {
    const { type, shard } = this;
    const [values, sums]: SqlValue[][] = [[], []];
    for (const it of rows) {
      values.push(type, shard, it.key, it.due, it.sealed, it.value);
      sums.push(type, shard, it.key, checksumOf(it));
    }
    return [...inserts("rows", 6, values), ...inserts("checksums", 4, sums)];
  }

  /** Returns the statements that store the checkpoint. */
  putCheckpoint(row: StoredRow, keyId: string): SqlBatch[] {
    const values = [this.type, this.shard, row.due, keyId, row.value, row.sealed];
    const insert = "INSERT OR REPLACE INTO shards VALUES (?, ?, ?, ?, ?, ?)";
    return [{ sql: insert, width: 6, values }, this.addChecksums([row])];
  }

  /** Returns the statement that gives rows their checksums, unless they have one by then. */
  addChecksums(rows: readonly StoredRow[]): SqlBatch {
    const values: SqlValue[] = [];
    for (const it of rows) values.push(checksumOf(it), this.type, this.shard, it.key);
    return { sql: sql.setSum, width: 4, values };
  }

  #delete(keys: readonly string[]): SqlBatch {
    const values: SqlValue[] = [];
    for (let from = 0; from < keys.length; from += deletedRows) {
      values.push(this.type, this.shard);
      // The last group is padded with its first key.
      for (let at = from; at < from + deletedRows; at++) values.push(keys[at] ?? keys[from]);
    }
    return { sql: sql.delete, width: 2 + deletedRows, values };
  }

  /** Returns the statement that deletes all rows. */
  deleteAll(): SqlBatch {
    return { sql: `DELETE FROM rows WHERE ${ofShard}`, width: 2, values: [this.type, this.shard] };
  }

  /** Returns the statements that delete the first rows, and at last the checksums of vanished ones. */
  deleteSome(): SqlBatch[] {
    const values = [this.type, this.shard];
    return [sql.deleteSome, sql.deleteOrphans].map((it) => ({ sql: it, width: 2, values }));
  }

  /** Returns the statements that delete the rows and the checkpoint. */
  erase(): SqlBatch[] {
    return ["rows", "shards", "checksums"].map((name) => ({
      sql: `DELETE FROM ${name} WHERE ${ofShard}`,
      width: 2,
      values: [this.type, this.shard],
    }));
  }

  #checked(found: SqlRow): CheckedRow | undefined {
    if (found.key !== found.summed) throw this.#damaged("a row or its checksum is missing");
    if (found.key === null) return undefined;
    if (isIntact(found, found.sum)) return found;
    throw this.#damaged("a checksum is wrong");
  }

  #all(text: string, ...values: SqlValue[]): SqlRow[] {
    try {
      return this.#database.statement(text).all(this.type, this.shard, ...values);
    } catch (error) {
      throw isDamage(error) ? this.#damaged(textOf(error)) : error;
    }
  }

  #damaged(why: string): Error {
    return this.#database.damaged(`${why} (${this.label})`);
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

/** Returns the shards that any table knows. A table that cannot be read is reported as damage. */
export function tablesOf(database: SessionDatabase): ShardTable[] {
  const tables = new Map<string, ShardTable>();
  const names = ["shards", "checksums", ...database.hasTrees ? ["trees", "sstables"] : []];
  for (const name of names) {
    const next = `SELECT type, shard FROM ${name} WHERE (type, shard) > (?, ?)
      ORDER BY type, shard LIMIT 1`;
    const after = (type: SqlValue, shard: SqlValue): SqlRow | undefined =>
      unlessDamaged(() => database.all(next, type, shard)[0]);
    // Damaged keys can lead in a circle.
    const seen = new Set<string>();
    for (let it = after("", 0); it !== undefined; it = after(it.type, it.shard)) {
      const key = `${it.type}/${it.shard}`;
      if (seen.has(key)) break;
      seen.add(key);
      tables.set(key, new ShardTable(database, `${it.type}`, Number(it.shard)));
    }
  }
  return [...tables.values()];
}
