/**
 * Stores a shard's checkpoint in the SQLite table `shards`: the last log entry that its stored rows
 * reflect, and its saved call results. A checkpoint is read in the shape of a `StoredRow`, so that
 * it can share the code for checksums and encryption.
 */
import type { SqlBatch } from "../../../../../core/mod.ts";
import type { StoredRow } from "./checksums.ts";
import { type CheckedRow, joinChecksum, type ShardSql } from "./shard_sql.ts";

/**
 * Reads a checkpoint with its checksum, in one statement so that no write falls between the two. It
 * always returns one row. `key` is null there if the checkpoint is missing, and `summed` is null if
 * its entry in `checksums` is. If only one is missing, the file is damaged.
 */
const select = `SELECT iif(s.type IS NULL, NULL, '') AS key, sequence AS due, sealed,
    receipts AS value, key_id, sum, c.key AS summed FROM (SELECT 1)
    LEFT JOIN shards s ON s.type = ?1 AND s.shard = ?2 ${joinChecksum("''")}`;
const insert = "INSERT OR REPLACE INTO shards VALUES (?, ?, ?, ?, ?, ?)";

/** Reads and writes one shard's checkpoint. */
export class CheckpointTable {
  readonly #sql: ShardSql;

  constructor(shard: ShardSql) {
    this.#sql = shard;
  }

  /**
   * Returns the checkpoint if there is one. `key_id` names its encryption keys.
   * @throws if it is damaged.
   */
  read(): CheckedRow | undefined {
    return this.#sql.checked(this.#sql.all(select)[0]);
  }

  /** Returns the statements that store the checkpoint. */
  put(row: StoredRow, keyId: string): SqlBatch[] {
    const { type, shard } = this.#sql;
    const values = [type, shard, row.due, keyId, row.value, row.sealed];
    return [{ sql: insert, width: 6, values }, this.#sql.addChecksums([row])];
  }

  /** Checks the checkpoint, and adds its checksum if that is missing. */
  async check(): Promise<void> {
    const found = this.read();
    if (found?.sum === null) await this.#sql.database.write([this.#sql.addChecksums([found])]);
  }
}
