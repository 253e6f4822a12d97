/**
 * Copies the intact rows of a damaged LSM tree, by replaying its SSTables from the oldest on.
 *
 * An unreadable row must not bring back an older version of its key. So an older row is deleted too
 * if its key is damaged in a newer SSTable, or if that SSTable has unreadable keys and its Bloom
 * filter matches. If the filter is unreadable as well, older rows stay, and their range is noted as
 * possibly outdated for the operator.
 */
import { hashText } from "@mycnet/protocols/balancing";
import { decodeUtf8 } from "@mycnet/protocols/utf8";
import type { StoredWrite } from "../database/checksums.ts";
import { unlessDamaged } from "../database/database.ts";
import type { ShardName } from "../database/shard_sql.ts";
import type { StoredRows } from "../stored/stored_rows.ts";
import { RowCursor } from "../lsm/block.ts";
import { filterStartOf, mayContain } from "../lsm/block_index.ts";
import type { BlockStore } from "../lsm/block_store.ts";
import { Manifest } from "../lsm/manifest.ts";
import { Sstable } from "../lsm/sstable.ts";
import { allRows, groupRows, type RowRange } from "../../rows/row_order.ts";
import { outdatedNote, unnamedRows, unreadableNote } from "./loss_rows.ts";

const writeBytes = 1024 * 1024;
/** Finds a shard's next row block by its tag, without the manifest. */
const nextBlock =
  "SELECT id FROM blocks WHERE id > ? AND type = ? AND shard = ? ORDER BY id LIMIT 1";

/** Blocks of rows that belong together, and their SSTable if its summary is intact. */
interface Source {
  readonly ids: readonly number[];
  readonly sstable?: Sstable;
}

/** What could be read of a source. */
interface Remains {
  readonly intactRows: StoredWrite[];
  readonly damagedKeys: string[];
  /** False if rows are missing whose keys are unknown. */
  knowsAllKeys: boolean;
}

/** What the sources so far have lost. It becomes the notes for the operator. */
interface Losses {
  /** The keys whose newest version is unreadable, and `unnamedRows` if some keys are unknown. */
  readonly keys: Set<string>;
  /** The ranges in which an older version of a row may have stayed. */
  readonly outdated: RowRange[];
}

/** Adds what is readable of a shard's tree to `target`, with a note of each unreadable row. */
export async function salvageTree(
  store: BlockStore,
  name: ShardName,
  target: StoredRows,
  signal: AbortSignal,
): Promise<void> {
  const { sources, isComplete } = sourcesOf(store, name);
  const losses: Losses = { keys: new Set(), outdated: [] };
  if (!isComplete) {
    // An SSTable that has vanished with its summary may have had any key.
    losses.keys.add(unnamedRows);
    losses.outdated.push(allRows);
  }
  for (const source of sources) {
    signal.throwIfAborted();
    const writes = replay(store, source, target, losses);
    if (writes.length > 0) await target.write(writes);
  }
  const notes = [...losses.keys.values().map(unreadableNote), ...losses.outdated.map(outdatedNote)];
  const distinct = new Map(notes.map((it) => [it.key, it]));
  for (const group of groupRows(distinct.values(), writeBytes)) {
    await target.write(group);
  }
}

/** Returns the writes that apply one source to `target`, and updates `losses`. */
function replay(
  store: BlockStore,
  source: Source,
  target: StoredRows,
  losses: Losses,
): StoredWrite[] {
  const { intactRows, damagedKeys, knowsAllKeys } = remainsOf(store, source);
  if (!knowsAllKeys) losses.keys.add(unnamedRows);
  const replaced = knowsAllKeys ? [] : replacedKeys(source.sstable, target, losses.outdated);
  const writes = new Map<string, StoredWrite>();
  for (const key of [...replaced, ...damagedKeys]) {
    losses.keys.add(key);
    writes.set(key, tombstoneOf(key));
  }
  // An intact row overrides such a deletion, and also clears a loss in an older source.
  for (const row of intactRows) {
    losses.keys.delete(row.key);
    writes.set(row.key, row);
  }
  return [...writes.values()];
}

/** Lists the blocks, oldest first. Without an intact manifest, that reads the whole table. */
function sourcesOf(store: BlockStore, name: ShardName): { sources: Source[]; isComplete: boolean } {
  const manifest = new Manifest(store.database, name);
  const entries = unlessDamaged(() => manifest.entries())?.filter((it) => it !== undefined) ?? [];
  const sources = entries.map(({ id, summary }): Source => {
    const sstable = new Sstable(store, name.label, id, summary);
    return {
      sstable,
      ids: Array.from({ length: summary.rowBlocks }, (_, at) => sstable.firstId + at),
    };
  });
  const isComplete = unlessDamaged(() => manifest.read()) !== undefined;
  if (!isComplete) {
    const listed = new Set(sources.flatMap((it) => it.ids));
    for (const id of rowBlocksOf(store, name)) if (!listed.has(id)) sources.push({ ids: [id] });
  }
  return { sources: sources.sort((a, b) => a.ids[0] - b.ids[0]), isComplete };
}

/** Searches the table for the ids of a shard's row blocks, until it ends or is damaged. */
function* rowBlocksOf(store: BlockStore, { type, shard }: ShardName): Generator<number> {
  let after = 0;
  while (true) {
    const found = unlessDamaged(() => store.database.all(nextBlock, after, type, shard));
    const id = Number(found?.[0]?.id);
    if (Number.isNaN(id) || id <= after) return;
    yield id;
    after = id;
  }
}

function remainsOf(store: BlockStore, { ids, sstable }: Source): Remains {
  const remains: Remains = { intactRows: [], damagedKeys: [], knowsAllKeys: true };
  for (const id of ids) {
    const cursor = RowCursor.over(unlessDamaged(() => store.read(id)) ?? new Uint8Array());
    while (cursor.next()) {
      const key = keyOf(cursor);
      if (key === undefined) remains.knowsAllKeys = false;
      else if (!cursor.isIntact) remains.damagedKeys.push(key);
      else remains.intactRows.push(cursor.row(key) ?? tombstoneOf(key));
    }
  }
  const found = remains.intactRows.length + remains.damagedKeys.length;
  if (sstable !== undefined && found !== sstable.summary.rows) {
    remains.knowsAllKeys = false;
  }
  return remains;
}

function tombstoneOf(key: string): StoredWrite {
  return { key, value: undefined, due: 0, sealed: 0 };
}

/** Returns a row's key if it is intact. */
function keyOf({ block, keyStart, keyEnd, hash }: RowCursor): string | undefined {
  try {
    const key = decodeUtf8(block, keyStart, keyEnd);
    return hashText(key) === hash ? key : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns the keys in `target` that a damaged SSTable has probably replaced, by its Bloom filter.
 * @param outdated gets the SSTable's range if the filter is unreadable.
 */
function replacedKeys(
  sstable: Sstable | undefined,
  target: StoredRows,
  outdated: RowRange[],
): string[] {
  if (sstable === undefined) return [];
  const { first, last } = sstable.summary;
  const index = unlessDamaged(() => sstable.index());
  // Giving up all keys in between would lose megabytes of intact rows for a few outdated ones.
  if (index === undefined) {
    if (target.scan({ after: first, before: last }).some(() => true)) {
      outdated.push({ after: first, before: last });
    }
    return [first, last];
  }
  // The summary names `first` and `last`, so the SSTable certainly had those two.
  const between = target.scan({ after: first, before: last }).map((it) => it.key).filter((it) =>
    mayContain(index, filterStartOf(index), hashText(it))
  );
  return [first, ...between, last];
}
