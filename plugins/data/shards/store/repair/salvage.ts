/**
 * Copies what is intact from a damaged database into an empty one.
 *
 * A shard with any damage keeps its readable rows, but its checkpoint goes back to the log's first
 * entry, which is always empty. So the journal restores the shard if it still has all entries.
 * Otherwise the copy no longer fits its journal, and is rebuilt from the other hosts. In case there
 * are none, the keys of its unreadable rows are stored for the repair after an accepted loss.
 */
import { encode } from "@mycnet/protocols/codec";
import type { StoredRow } from "../database/checksums.ts";
import { isDamage, type ShardDatabase, unlessDamaged } from "../database/database.ts";
import { blockStoreOf, StoredRows } from "../stored/stored_rows.ts";
import type { PlainTable } from "../stored/plain_table.ts";
import { groupRows } from "../../rows/row_order.ts";
import { unnamedRows, unreadableNote } from "./loss_rows.ts";
import { salvageTree } from "./salvaged_tree.ts";

const writeBytes = 1024 * 1024;
const firstEntry: StoredRow = { key: "", due: 1, sealed: 0, value: encode([]) };

/** Returns the damaged shards, as `type/shard`. @throws if `to` cannot be written. */
export async function salvage(
  from: ShardDatabase,
  to: ShardDatabase,
  signal: AbortSignal,
): Promise<string[]> {
  const damaged: string[] = [];
  if (from.hasTrees) await to.addTrees();
  await Promise.all(StoredRows.openedOf(from).map((it) => it.idle));
  for (const source of StoredRows.allOf(from)) {
    const { type, shard } = source.name;
    const name = `${type}/${shard}`;
    const target = StoredRows.of(to, type, shard);
    try {
      if (from.diverged.has(name)) throw from.damaged(`${name} has diverged`);
      await copyIntact(source, target, signal);
    } catch (error) {
      if (!isDamage(error)) throw error;
      await copyReadable(from, source, target, signal);
      damaged.push(name);
    }
    await target.merge();
  }
  return damaged;
}

/** @throws if the shard has any damage. */
async function copyIntact(
  source: StoredRows,
  target: StoredRows,
  signal: AbortSignal,
): Promise<void> {
  const checkpoint = source.checkpoint.read();
  let page = await source.page("");
  if (checkpoint === undefined && page === undefined) return;
  await target.write([], [], true);
  for (; page !== undefined; page = await source.page(page.last)) {
    signal.throwIfAborted();
    await target.write(page.rows);
  }
  if (checkpoint === undefined) return;
  await target.write([], target.checkpoint.put(checkpoint, `${checkpoint.key_id}`));
}

async function copyReadable(
  from: ShardDatabase,
  source: StoredRows,
  target: StoredRows,
  signal: AbortSignal,
): Promise<void> {
  const { table } = source;
  await target.write([], [], true);
  // Undefined if the damage hides which of the two has the rows.
  const isTree = unlessDamaged(() => source.tree !== undefined);
  if (isTree !== true) {
    for (const group of groupRows(readableRows(table), writeBytes)) {
      signal.throwIfAborted();
      await target.write([...new Map(group.map((it) => [it.key, it])).values()]);
    }
  }
  if (isTree !== false) {
    await salvageTree(blockStoreOf(from), source.name, target, signal);
  }
  // Rows without a sequence number are the remains of a snapshot, and must stay so.
  const due = unlessDamaged(() => source.checkpoint.read())?.due === 0 ? 0 : firstEntry.due;
  await target.write([], target.checkpoint.put({ ...firstEntry, due }, ""));
}

/** Reads the rows one by one, and replaces each damaged one by a note of its key. */
function* readableRows(table: PlainTable): Generator<StoredRow> {
  const starts = new Set<string>();
  // Damaged keys can lead in a circle.
  for (let after: string | undefined = ""; after !== undefined && !starts.has(after);) {
    const start: string = after;
    starts.add(start);
    const keys = unlessDamaged(() => table.keysAfter(start));
    if (keys === undefined) yield unreadableNote(unnamedRows);
    for (const key of keys ?? []) {
      yield unlessDamaged(() => table.row(key)) ?? unreadableNote(key);
    }
    after = keys?.at(-1);
  }
  // A row whose checksum has vanished is in none of those pages.
  if (unlessDamaged(() => table.hasUnlistedRows()) !== false) {
    yield unreadableNote(unnamedRows);
  }
}
