/**
 * Copies the readable rows out of a database that turned out to be damaged while it was converted
 * from the old format. Each shard is then either in the old plain table or in its new LSM tree. In
 * place of an unreadable row, the copy gets a note of its key, from which the loss is reported.
 */
import type { StoredRow } from "../database/checksums.ts";
import { type ShardDatabase, unlessDamaged } from "../database/database.ts";
import { schemaPartsOf } from "../database/schema.ts";
import { type ShardSql, storedShardsOf } from "../database/shard_sql.ts";
import { groupRows } from "../../rows/row_order.ts";
import { unnamedRows, unreadableNote } from "../repair/loss_rows.ts";
import { salvageShards, type ShardSource, treeSource } from "../repair/salvage.ts";
import { StoredRows } from "../stored/stored_rows.ts";
import { PlainTable } from "./plain_table.ts";

const writeBytes = 1024 * 1024;

/** Returns the damaged shards, as `type/shard`. The rows of `to` are all in trees. */
export async function salvageUnconverted(
  from: ShardDatabase,
  to: ShardDatabase,
  signal: AbortSignal,
): Promise<string[] | "all"> {
  const parts = schemaPartsOf(from.file.database);
  // Without the list of keys in `checksums`, missing rows cannot be detected. All shards count as
  // lost.
  if (!parts.includes("checksums")) return "all";
  const sources = parts.includes("trees")
    ? storedShardsOf(from).map(sourceOf)
    : storedShardsOf(from, ["shards", "checksums"]).map(tableSource);
  return await salvageShards(sources, to, signal);
}

function sourceOf(shard: ShardSql): ShardSource {
  const rows = StoredRows.of(shard.database, shard.type, shard.shard);
  const tree = treeSource(shard.database, rows);
  const table = tableSource(shard);
  const isConverted = unlessDamaged(() => rows.tree.isComplete);
  if (isConverted !== undefined) return isConverted ? tree : table;
  // The damage hides which of the two has the rows.
  return {
    ...tree,
    async copyReadable(target, signal) {
      await table.copyReadable(target, signal);
      await tree.copyReadable(target, signal);
    },
  };
}

function tableSource(shard: ShardSql): ShardSource {
  const table = new PlainTable(shard);
  return {
    name: shard,
    checkpoint: StoredRows.of(shard.database, shard.type, shard.shard).checkpoint,
    page: (after) => table.page(after),
    async copyReadable(target, signal) {
      for (const group of groupRows(readableRows(table), writeBytes)) {
        signal.throwIfAborted();
        const byKey = new Map(group.map((it) => [it.key, it])); // Notes may repeat.
        await target.write([...byKey.values()]);
      }
    },
  };
}

/** Reads the rows one by one, and replaces each damaged one by a note of its key. */
function* readableRows(table: PlainTable): Generator<StoredRow> {
  const starts = new Set<string>();
  let after = "";
  // Damaged keys could make the loop return to an earlier start forever.
  while (!starts.has(after)) {
    starts.add(after);
    const keys = unlessDamaged(() => table.keysAfter(after));
    if (keys === undefined) yield unreadableNote(unnamedRows);
    if (keys === undefined || keys.length === 0) break;
    for (const key of keys) yield unlessDamaged(() => table.row(key)) ?? unreadableNote(key);
    after = keys.at(-1)!;
  }
  // A row whose checksum has vanished is in none of those pages.
  const mayHaveUnlistedRows = unlessDamaged(() => table.hasUnlistedRows()) ?? true;
  if (mayHaveUnlistedRows) yield unreadableNote(unnamedRows);
}
