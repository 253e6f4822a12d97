/**
 * Copies what is intact from a damaged database into an empty one.
 *
 * A shard with any damage keeps its readable rows, but its checkpoint goes back to the log's first
 * entry, which is always empty. What follows depends on what is left:
 * - If the journal still has all entries, replaying them restores the shard.
 * - Otherwise the copy no longer matches its journal, and is rebuilt from the other hosts.
 * - If no other copy exists, an operator must accept the loss. The repair then needs the keys of
 *   the unreadable rows, so the salvage stores a note for each (loss_rows.ts).
 */
import { encode } from "@mycnet/protocols/codec";
import type { CheckpointTable } from "../database/checkpoint_table.ts";
import type { StoredRow } from "../database/checksums.ts";
import { isDamage, type ShardDatabase, unlessDamaged } from "../database/database.ts";
import type { ShardName } from "../database/shard_sql.ts";
import type { RowPage } from "../lsm/stored_tree.ts";
import { blockStoreOf, StoredRows } from "../stored/stored_rows.ts";
import { salvageTree } from "./salvaged_tree.ts";

/**
 * The checkpoint at the log's first entry. A checkpoint is stored as a row, its sequence as `due`.
 */
const firstEntry: StoredRow = { key: "", due: 1, sealed: 0, value: encode([]) };

/** A shard of the damaged database. */
export interface ShardSource {
  readonly name: ShardName;
  readonly checkpoint: CheckpointTable;
  /** Returns the next rows after a key, or undefined at the end. @throws if they are damaged. */
  page(after: string): Promise<RowPage | undefined> | RowPage | undefined;
  /** Adds the readable rows to `target`, with a note of each unreadable one. */
  copyReadable(target: StoredRows, signal: AbortSignal): Promise<void>;
}

/** Returns the damaged shards, as `type/shard`. @throws if `to` cannot be written. */
export async function salvage(
  from: ShardDatabase,
  to: ShardDatabase,
  signal: AbortSignal,
): Promise<string[]> {
  await Promise.all(StoredRows.openedOf(from).map((it) => it.idle));
  return await salvageShards(StoredRows.allOf(from).map((it) => treeSource(from, it)), to, signal);
}

/** Reads a shard from its tree. */
export function treeSource(from: ShardDatabase, rows: StoredRows): ShardSource {
  const { name, checkpoint } = rows;
  const id = `${name.type}/${name.shard}`;
  return {
    name,
    checkpoint,
    page(after) {
      if (from.diverged.has(id)) throw from.damaged(`${id} has diverged`);
      return rows.page(after);
    },
    copyReadable: (target, signal) => salvageTree(blockStoreOf(from), name, target, signal),
  };
}

/** Like {@linkcode salvage}, for these shards. */
export async function salvageShards(
  sources: readonly ShardSource[],
  to: ShardDatabase,
  signal: AbortSignal,
): Promise<string[]> {
  const damaged: string[] = [];
  for (const source of sources) {
    const { type, shard } = source.name;
    const target = StoredRows.of(to, type, shard);
    try {
      await copyIntact(source, target, signal);
    } catch (error) {
      if (!isDamage(error)) throw error;
      await copyReadable(source, target, signal);
      damaged.push(`${type}/${shard}`);
    }
    await target.merge();
  }
  return damaged;
}

/** @throws if the shard has any damage. */
async function copyIntact(
  source: ShardSource,
  target: StoredRows,
  signal: AbortSignal,
): Promise<void> {
  const checkpoint = source.checkpoint.read();
  let page = await source.page("");
  if (checkpoint === undefined && page === undefined) return;
  await target.clear();
  for (; page !== undefined; page = await source.page(page.last)) {
    signal.throwIfAborted();
    await target.write(page.rows);
  }
  if (checkpoint === undefined) return;
  await target.write([], target.checkpoint.put(checkpoint, `${checkpoint.key_id}`));
}

async function copyReadable(
  source: ShardSource,
  target: StoredRows,
  signal: AbortSignal,
): Promise<void> {
  await target.clear();
  await source.copyReadable(target, signal);
  // The sequence 0 marks the rows as an unfinished snapshot, which must not start to count as data.
  const isPartOfSnapshot = unlessDamaged(() => source.checkpoint.read())?.due === 0;
  const checkpoint = isPartOfSnapshot ? { ...firstEntry, due: 0 } : firstEntry;
  await target.write([], target.checkpoint.put(checkpoint, ""));
}
