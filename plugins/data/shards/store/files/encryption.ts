/**
 * Re-encrypts the whole database when the state key has changed. If that key is `none`, it decrypts
 * the database. Each shard notes the ids of the keys that its rows may be under, and the id ""
 * stands for plaintext.
 */
import { errorFields, type Logger, textOf } from "../../../../../core/mod.ts";
import {
  hasOldShardData,
  markShardDataErased,
  shardKeyNotes,
} from "../../../../shared/storage/database_keys.ts";
import { checkRoom, type Disk, megabytes } from "../../../../shared/storage/disk_reserve.ts";
import { eraseOldData } from "../../../../shared/storage/erase_old_data.ts";
import { fileName, type ShardDatabase } from "../database/database.ts";
import { DecryptedRows } from "../stored/decrypted_rows.ts";

/**
 * A rewritten page takes this many times its size: a write and a merge, each in the WAL and the
 * file.
 */
const copiesOfPage = 4;

/**
 * Rewrites the shards of all types, hosted or not, and then erases the old contents from the file's
 * free pages. If it fails, the shards are used as they are, and the next start tries again.
 */
export class KeyRewrite {
  readonly database: ShardDatabase;
  /** Resolves when the rewrite no longer needs the file to itself. Never rejects. */
  readonly ended: Promise<void>;
  /** How far it has come, while it runs. */
  progress: string | undefined;
  /** Why it is unfinished, if it has failed. */
  problem: string | undefined;
  readonly #disk: Disk | undefined;

  constructor(database: ShardDatabase, log: Pick<Logger, "warn">, disk?: Disk) {
    this.database = database;
    this.#disk = disk;
    this.ended = this.#run().catch((error) => {
      if (database.isClosed) return;
      const { path } = database.file;
      this.problem = `${path} is not fully rewritten for the state key, and may hold plaintext ` +
        `or data under a former key: ${textOf(error)}; restart the node when that is fixed`;
      log.warn("Sessions that were stored without the current state key may remain in the file.", {
        path,
        ...errorFields(error),
      });
    }).finally(() => this.progress = undefined);
  }

  async #run(): Promise<void> {
    const { opener, keyId, file: { database } } = this.database;
    if (opener === undefined) return; // No key is configured, neither a current nor a former one.
    const isCurrent = shardKeyNotes(database).every((it) => it === keyId);
    if (isCurrent && !hasOldShardData(database, keyId)) return;
    // Clear the mark that old data is erased. It would be wrong if the rotation were called off.
    markShardDataErased(database, "");
    await this.#rewriteShards();
    if (keyId === "") return;
    eraseOldData(database, this.#disk);
    markShardDataErased(database, keyId);
  }

  /** Tries every shard, so that one with a missing key does not hold up the others. */
  async #rewriteShards(): Promise<void> {
    const shards = this.database.all("SELECT type, shard FROM shards");
    const errors: unknown[] = [];
    let doneBytes = 0;
    for (const [at, { type, shard }] of shards.entries()) {
      const beforePage = (bytes: number): void => {
        checkRoom(this.#disk, copiesOfPage * bytes);
        this.progress = `${fileName} is being rewritten for the state key: ` +
          `${at} of ${shards.length} shards and ${megabytes(doneBytes)} are done`;
        doneBytes += bytes;
      };
      const rows = new DecryptedRows(this.database, `${type}`, Number(shard));
      await rows.rewrite(beforePage).catch((error) => errors.push(error));
    }
    if (errors.length > 0) throw errors[0];
  }
}
