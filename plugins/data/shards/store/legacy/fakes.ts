/** Writes `sessions.db` as releases 3 and 4 did, for tests. */
import type { SqlDatabase } from "../../../../../core/mod.ts";
import { checksumOf, type StoredRow } from "../database/checksums.ts";
import { schema } from "../database/schema.ts";

/** A shard in the plain table. */
export interface PlainShard {
  readonly type: string;
  readonly shard: number;
  readonly rows: readonly StoredRow[];
  readonly checkpoint: StoredRow;
  /** The state key of its rows. */
  readonly keyId?: string;
}

/** Gives an empty database version 1, and these shards. Release 3 has no checksums. */
export function writePlainTable(
  database: SqlDatabase,
  shards: readonly PlainShard[],
  release: 3 | 4 = 4,
): void {
  database.exec(`BEGIN; ${schema.base} PRAGMA user_version = 1`);
  if (release === 4) database.exec(schema.checksums);
  const insertRow = database.prepare("INSERT INTO rows VALUES (?, ?, ?, ?, ?, ?)");
  const insertCheckpoint = database.prepare("INSERT INTO shards VALUES (?, ?, ?, ?, ?, ?)");
  for (const { type, shard, rows, checkpoint, keyId = "" } of shards) {
    for (const it of rows) insertRow.run(type, shard, it.key, it.due, it.sealed, it.value);
    insertCheckpoint.run(type, shard, checkpoint.due, keyId, checkpoint.value, checkpoint.sealed);
    if (release === 3) continue;
    const setChecksum = database.prepare("INSERT OR REPLACE INTO checksums VALUES (?, ?, ?, ?)");
    for (const it of [...rows, checkpoint]) setChecksum.run(type, shard, it.key, checksumOf(it));
  }
  database.exec("COMMIT");
}
