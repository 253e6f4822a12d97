/**
 * Copies what is intact from a damaged session database into an empty one.
 *
 * A shard with any damage keeps its readable rows, but its checkpoint goes back to the log's first
 * entry, which is always empty. So the journal restores the shard if it still has all entries.
 * Otherwise the copy no longer fits its journal, and is rebuilt from the other hosts.
 */
import { encode } from "@mycnet/protocols/codec";
import type { StoredRow } from "./checksums.ts";
import { isDamage, type SessionDatabase } from "./database.ts";
import { type CheckedRow, ShardTable, tablesOf } from "./shard_table.ts";
import { groupRows } from "./stored_shard.ts";

const writeBytes = 1024 * 1024;
const firstEntry: StoredRow = { key: "", due: 1, sealed: 0, value: encode([]) };

/** Returns the damaged shards, as `type/shard`. @throws if `to` cannot be written. */
export async function salvage(
  from: SessionDatabase,
  to: SessionDatabase,
  signal: AbortSignal,
): Promise<string[]> {
  const damaged: string[] = [];
  for (const source of tablesOf(from)) {
    const name = `${source.type}/${source.shard}`;
    const target = new ShardTable(to, source.type, source.shard);
    const copy = async (rows: Iterable<StoredRow>): Promise<void> => {
      for (const group of groupRows(rows, writeBytes)) {
        signal.throwIfAborted();
        await to.write(target.put(group));
      }
    };
    try {
      if (from.diverged.has(name)) throw from.damaged(`${name} has diverged`);
      const checkpoint = source.checkpoint();
      await copy(source.rows());
      if (checkpoint) await to.write(target.putCheckpoint(checkpoint, `${checkpoint.key_id}`));
    } catch (error) {
      if (!isDamage(error)) throw error;
      await copy(readableRows(source));
      // Rows without a sequence number are the remains of a snapshot, and must stay so.
      const due = unlessDamaged(() => source.checkpoint())?.due === 0 ? 0 : firstEntry.due;
      await to.write(target.putCheckpoint({ ...firstEntry, due }, ""));
      damaged.push(name);
    }
  }
  return damaged;
}

/** Reads the rows one by one, and skips the damaged ones. */
function* readableRows(table: ShardTable): Generator<CheckedRow> {
  const starts = new Set<string>();
  // Damaged keys can lead in a circle.
  for (let after: string | undefined = ""; after !== undefined && !starts.has(after);) {
    const start: string = after;
    starts.add(start);
    const keys = unlessDamaged(() => table.keysAfter(start)) ?? [];
    for (const key of keys) {
      const row = unlessDamaged(() => table.row(key));
      if (row !== undefined) yield row;
    }
    after = keys.at(-1);
  }
}

function unlessDamaged<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (isDamage(error)) return undefined;
    throw error;
  }
}
