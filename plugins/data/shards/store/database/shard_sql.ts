/** Runs SQL on one shard's part of the tables, and checks the results against their checksums. */
import { type SqlBatch, type SqlRow, type SqlValue, textOf } from "../../../../../core/mod.ts";
import { checksumOf, isIntact, type StoredRow } from "./checksums.ts";
import { isDamage, type ShardDatabase, unlessDamaged } from "./database.ts";

const setChecksum =
  "UPDATE checksums SET sum = ? WHERE type = ? AND shard = ? AND key = ? AND sum IS NULL";

/** A stored row that has been checked. `sum` is null if it has no checksum yet. */
export type CheckedRow = StoredRow & SqlRow;

/** A shard of a type's generation. */
export interface ShardName {
  readonly type: string;
  readonly shard: number;
  /** Names it in messages. */
  readonly label: string;
}

/** Returns the clause that joins a key's checksum as `c`. */
export function joinChecksum(key: string): string {
  return `LEFT JOIN checksums c ON c.type = ?1 AND c.shard = ?2 AND c.key = ${key}`;
}

/** One shard of a database. Reads throw the error of {@linkcode ShardDatabase.damaged}. */
export class ShardSql implements ShardName {
  readonly database: ShardDatabase;
  readonly type: string;
  readonly shard: number;
  readonly label: string;

  constructor(database: ShardDatabase, type: string, shard: number) {
    this.database = database;
    this.type = type;
    this.shard = shard;
    this.label = `shard ${shard} of "${type}"`;
  }

  /** Returns the statement that gives rows their checksums, unless they have one by then. */
  addChecksums(rows: readonly StoredRow[]): SqlBatch {
    const values: SqlValue[] = [];
    for (const it of rows) values.push(checksumOf(it), this.type, this.shard, it.key);
    return { sql: setChecksum, width: 4, values };
  }

  /** Returns the statements that delete the checkpoint. */
  erase(): SqlBatch[] {
    return ["shards", "checksums"].map((name) => ({
      sql: `DELETE FROM ${name} WHERE type = ? AND shard = ?`,
      width: 2,
      values: [this.type, this.shard],
    }));
  }

  /**
   * Checks a result of a query with `joinChecksum`, whose `summed` is the checksum's key. Returns
   * undefined if the query found no row.
   */
  checked(found: SqlRow): CheckedRow | undefined {
    if (found.key !== found.summed) throw this.damaged("a row or its checksum is missing");
    if (found.key === null) return undefined;
    if (isIntact(found, found.sum)) return found;
    throw this.damaged("a checksum is wrong");
  }

  /** Runs a query whose first two parameters are the shard's type and number. */
  all(text: string, ...values: SqlValue[]): SqlRow[] {
    try {
      return this.database.statement(text).all(this.type, this.shard, ...values);
    } catch (error) {
      throw isDamage(error) ? this.damaged(textOf(error)) : error;
    }
  }

  /** As `ShardDatabase.damaged`, naming the shard. */
  damaged(why: string): Error {
    return this.database.damaged(`${why} (${this.label})`);
  }
}

/**
 * Returns the shards that appear in any of the tables. It skips a damaged table, after noting that.
 */
export function storedShardsOf(
  database: ShardDatabase,
  tables: readonly string[] = ["shards", "checksums", "trees", "sstables"],
): ShardSql[] {
  const shards = new Map<string, ShardSql>();
  for (const name of tables) {
    const next = `SELECT type, shard FROM ${name} WHERE (type, shard) > (?, ?)
      ORDER BY type, shard LIMIT 1`;
    const after = (type: SqlValue, shard: SqlValue): SqlRow | undefined =>
      unlessDamaged(() => database.all(next, type, shard)[0]);
    // Damaged keys could make the loop return to an earlier shard forever.
    const seen = new Set<string>();
    for (let it = after("", 0); it !== undefined; it = after(it.type, it.shard)) {
      const key = `${it.type}/${it.shard}`;
      if (seen.has(key)) break;
      seen.add(key);
      shards.set(key, new ShardSql(database, `${it.type}`, Number(it.shard)));
    }
  }
  return [...shards.values()];
}
