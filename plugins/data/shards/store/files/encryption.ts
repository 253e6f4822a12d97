/** Brings the whole database under the current state key. */
import { hashText } from "@mycnet/protocols/balancing";
import { errorFields, type Logger } from "../../../../../core/mod.ts";
import { eraseOldData } from "../../../../shared/storage/erase_old_data.ts";
import type { ShardDatabase } from "../database/database.ts";
import { DecryptedRows } from "../stored/decrypted_rows.ts";

const started = new WeakMap<ShardDatabase, Promise<void>>();

/**
 * Encrypts the shards of all types, hosted or not, and then erases the old contents from the file's
 * free pages. It runs once for each database, and never rejects.
 */
export function encryptAll(database: ShardDatabase, log: Logger): Promise<void> {
  return started.getOrInsertComputed(database, () =>
    encrypt(database).catch((error) => {
      log.warn("Sessions that were stored without the current state key may remain in the file.", {
        path: database.file.path,
        ...errorFields(error),
      });
    }));
}

async function encrypt(shards: ShardDatabase): Promise<void> {
  const { sealer, file: { database } } = shards;
  if (sealer === undefined) return;
  // SQLite's application id marks the key under which the old contents were last erased.
  const mark = hashText(sealer.keyId) | 1;
  if (database.prepare("PRAGMA application_id").get()!.application_id === mark) return;
  for (const { type, shard } of database.prepare("SELECT type, shard FROM shards").all()) {
    await new DecryptedRows(shards, type as string, shard as number).open();
  }
  eraseOldData(database);
  database.exec(`PRAGMA application_id = ${mark}`);
}
