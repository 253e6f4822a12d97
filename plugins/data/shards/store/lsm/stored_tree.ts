/**
 * A shard's LSM tree in the database. It holds the current immutable version (tree.ts), and
 * replaces that with each flush or merge, in one SQLite transaction for the blocks and the
 * manifest, which lists the SSTables.
 *
 * Long reads and merges take one partition at a time. They fetch its blocks in the background and
 * _pin_ them, so that the synchronous cursors find them in memory.
 *
 * It has no locking of its own. Its user, stored_rows.ts, runs one asynchronous method at a time,
 * except for `tryPage`.
 *
 * A _tombstone_ marks a deleted row until a merge drops it, and other rows are _live_. Methods that
 * take `after` handle one partition and return its `last` key, which is the next call's `after`.
 */
import type { SqlBatch, SqlValue } from "../../../../../core/mod.ts";
import type { StoredRow, StoredWrite } from "../database/checksums.ts";
import type { ShardName } from "../database/shard_sql.ts";
import { type RowRange, type RowTotal, sortable } from "../../rows/row_order.ts";
import { keyBytes, type RowCursor } from "./block.ts";
import { type BlockStore, deleteBlocks, insertBlocks } from "./block_store.ts";
import { digestOf, Manifest } from "./manifest.ts";
import { MergeCursor, type SortedRun } from "./merge_cursor.ts";
import { buildFlush, buildMerge } from "./new_sstables.ts";
import { inputOf, type Merge, type Partition, urgentMerges } from "./partition.ts";
import { countRows, type KeyWrite } from "./row_count.ts";
import { Sstable } from "./sstable.ts";
import type { NewSstable } from "./sstable_builder.ts";
import { LsmTree } from "./tree.ts";

type Blocks = ReadonlyMap<number, Uint8Array>;

/** Some consecutive rows, and the key after which the next page starts. */
export interface RowPage {
  readonly rows: readonly StoredRow[];
  readonly last: string;
}

/** How a write treats the tree. */
export interface TreeWrite {
  /** Statements for the same transaction. */
  readonly also?: readonly SqlBatch[];
  /** Sorted rows that are newer than the writes, the oldest first. */
  readonly blocks?: readonly Uint8Array[];
  /** Deletes all other rows. Nothing may read them meanwhile. */
  readonly replace?: boolean;
  /** Whether the tree has all of the shard's rows afterwards. By default, as before. */
  readonly isComplete?: boolean;
}

/** The latest version of a tree, and the transactions that change it. */
export class StoredTree {
  version: LsmTree = new LsmTree();
  /** False until the shard's first write, and while a conversion fills the tree. */
  isComplete = false;
  readonly #store: BlockStore;
  readonly #name: ShardName;
  readonly #manifest: Manifest;
  /** A checksum of the list of SSTables, as stored in the manifest. See `checkManifest`. */
  #digest = 0;

  /** Reads the list of SSTables. @throws if it is damaged. */
  constructor(store: BlockStore, name: ShardName) {
    this.#store = store;
    this.#name = name;
    this.#manifest = new Manifest(store.database, name);
    const stored = this.#manifest.read();
    if (stored === undefined) return;
    const sstables = stored.entries.map((it) => new Sstable(store, name.label, it.id, it.summary));
    this.version = this.version.with([], sstables);
    this.isComplete = stored.isComplete;
    this.#digest = stored.digest;
  }

  /** True if a partition needs a merge. @param isReadByKey as in `Partition.dueMerge`. */
  needsMerge(isReadByKey: boolean): boolean {
    return this.version.partitions.some((it) => it.dueMerge(isReadByKey) > 0);
  }

  /** Reads a range in order. Writes may happen in between. */
  *scan({ after: from, before }: RowRange): Generator<StoredRow> {
    let after = from;
    let version: LsmTree;
    // A merge may delete the blocks of the version being read, so the scan resumes in the new one.
    do {
      version = this.version;
      for (const cursor of rowsForward(version, { after, before })) {
        if (cursor.isDeleted) continue;
        const row = cursor.row()!;
        after = row.key;
        yield row;
        if (version !== this.version) break;
      }
    } while (version !== this.version);
  }

  /** Reads a range from its end. Consume the rows before the next write. */
  *scanBackward(range: RowRange): Generator<StoredRow> {
    for (const cursor of this.cursors(range, true)) if (!cursor.isDeleted) yield cursor.row()!;
  }

  /** Walks over the rows and tombstones of a range. Consume them before the next write. */
  cursors(range: RowRange, isBackward: boolean): Generator<RowCursor> {
    return isBackward ? rowsBackward(this.version, range) : rowsForward(this.version, range);
  }

  /** Reads the rows of the first partition that has some after a key, in the background. */
  async page(after: string): Promise<RowPage | undefined> {
    const partition = this.#partitionAfter(after);
    if (partition === undefined) return undefined;
    return pageOf(partition, await this.#store.fetchAll(blockIdsOf(partition.sstables)), after);
  }

  /**
   * Like `page`, but may run beside writes. It also returns undefined if a merge has interfered.
   */
  async tryPage(after: string): Promise<RowPage | undefined> {
    const partition = this.#partitionAfter(after);
    if (partition === undefined) return undefined;
    const ids = blockIdsOf(partition.sstables);
    const blocks = await this.#store.fetchAll(ids);
    return ids.every((id) => blocks.has(id)) ? pageOf(partition, blocks, after) : undefined;
  }

  /**
   * Counts a range's rows, or their bytes, in its first partition. Returns undefined at its end.
   */
  async total(of: "count" | "size", range: RowRange): Promise<RowTotal | undefined> {
    const partition = this.#partitionAfter(range.after);
    if (partition === undefined || isBeyond(partition, range)) return undefined;
    const countAll = () => this.#totalByReading(of, range);
    const countsWholePartition = of === "count" && isWithin(partition, range);
    const total = countsWholePartition
      ? await countRows(partition, { countAll, writesIn: (it) => this.#writesIn(it) })
      : await countAll();
    return { total, last: lastKeyOf(partition)! };
  }

  async #totalByReading(of: "count" | "size", { after, before }: RowRange): Promise<number> {
    const end = keyBytes(before);
    let total = 0;
    await this.#visitPartitionAfter(after, (row) => {
      if (row.compareKey(end) < 0) total += of === "count" ? 1 : row.end - row.keyStart;
    });
    return total;
  }

  /** Checks the first partition that has rows after a key, and returns its size. */
  async check(after: string): Promise<RowTotal | undefined> {
    const last = await this.#visitPartitionAfter(after);
    if (last === undefined) return undefined;
    return { total: this.version.partitions[this.version.partitionAt(last)].bytes, last };
  }

  /** Reads the manifest again. @throws unless it is intact and matches the tree in memory. */
  checkManifest(): void {
    const stored = this.#manifest.read();
    const isSame = (stored?.digest ?? 0) === this.#digest &&
      (stored?.isComplete ?? false) === this.isComplete;
    if (!isSame) {
      throw this.#store.database.damaged(`a write was lost (${this.#name.label})`);
    }
  }

  /** Stores writes with distinct keys in one transaction. */
  async write(writes: Iterable<StoredWrite>, options: TreeWrite = {}): Promise<void> {
    const { replace = false } = options;
    while (!replace && this.version.partitions.some((it) => it.isOverfull)) {
      // An overfull partition is due for a merge whichever way it is read.
      await this.mergeSome(true);
    }
    const added = buildFlush(replace ? new LsmTree() : this.version, writes, options.blocks);
    await this.#commit(replace ? this.version.sstables : [], added, options);
  }

  /** Runs the most urgent merges in one transaction. */
  async mergeSome(isReadByKey: boolean): Promise<void> {
    const merges = urgentMerges(this.version.partitions, isReadByKey);
    if (merges.length > 0) await this.merge(merges);
  }

  /** Runs merges of distinct partitions in one transaction. */
  async merge(merges: readonly Merge[]): Promise<void> {
    const sstables = merges.flatMap(inputOf);
    // The writer thread deletes the old blocks before this thread switches versions. Reads in
    // between are served from the pinned blocks.
    using _pins = pin(sstables, await this.#store.fetchAll(blockIdsOf(sstables)));
    await this.#commit(sstables, merges.flatMap(buildMerge), {});
  }

  /**
   * Measures the partition of a key, and merges it if little is live. Returns true if it has
   * merged.
   */
  async mergeIfSparse(key: string): Promise<boolean> {
    const partition = this.version.partitions[this.version.partitionAt(key)];
    if (!partition.mayBeSparse) return false;
    const { sstables } = partition;
    partition.liveBytes ??= await this.#store.borrow(
      blockIdsOf(sstables),
      (blocks) => measureLiveBytes(sstables, blocks),
    );
    // The first test was an estimate. With `liveBytes` known, this one uses the measurement.
    if (!partition.mayBeSparse) return false;
    await this.merge([{ partition, count: sstables.length }]);
    return true;
  }

  /** Deletes the tree. */
  erase(also: readonly SqlBatch[] = []): Promise<void> {
    const statements = [this.#manifest.delete(), ...also];
    return this.write([], { replace: true, isComplete: false, also: statements });
  }

  #partitionAfter(key: string): Partition | undefined {
    const { version } = this;
    return version.partitions.slice(version.partitionAt(key))
      .find((it) => it.lastOrder > sortable(key));
  }

  /**
   * Runs `visitRows` on the first partition that has rows after a key. The visitor must keep no
   * views.
   */
  async #visitPartitionAfter(
    after: string,
    visitor?: (row: RowCursor) => void,
  ): Promise<string | undefined> {
    const partition = this.#partitionAfter(after);
    if (partition === undefined) return undefined;
    const ids = blockIdsOf(partition.sstables);
    return await this.#store.borrow(ids, (blocks) => visitRows(partition, blocks, after, visitor));
  }

  /** Returns the newest write of each key in some SSTables, including tombstones. */
  #writesIn(sstables: readonly Sstable[]): Promise<KeyWrite[]> {
    return this.#store.borrow(blockIdsOf(sstables), (blocks) => {
      using _pins = pin(sstables, blocks);
      const rows = new MergeCursor(sstables, "");
      const writes: KeyWrite[] = [];
      for (let row = rows.next(); row !== undefined; row = rows.next()) {
        writes.push({ key: row.key, isDeleted: row.isDeleted });
      }
      return writes;
    });
  }

  /** Replaces SSTables in one transaction, and then switches to the new version. */
  async #commit(
    removed: readonly Sstable[],
    built: readonly NewSstable[],
    { also = [], isComplete = this.isComplete }: TreeWrite,
  ): Promise<void> {
    const store = this.#store;
    const { type, shard, label } = this.#name;
    // Load the highest id before any block is deleted. A reused id could hit a stale cache entry.
    store.allocate(0);
    const values: SqlValue[] = [];
    const added = built.map(({ summary, blocks, largestRowBytes }) => {
      const sstable = new Sstable(store, label, store.allocate(blocks.length), summary);
      sstable.largestRowBytes = largestRowBytes;
      for (const [at, block] of blocks.entries()) {
        // Row blocks are tagged with their type, so that a salvage can find them without their
        // summary.
        const tag = at < summary.rowBlocks ? type : null;
        values.push(sstable.firstId + at, tag, shard, block);
      }
      return sstable;
    });
    // The write takes the blocks' buffers away, so the indexes are copied for the cache first.
    const indexes = built.map(({ blocks }) => blocks.at(-1)!.slice());
    const digest = digestOf(this.#digest, [...removed, ...added]);
    await store.database.write([
      // An SSTable's blocks have consecutive ids, from `firstId` to its index at `id`.
      deleteBlocks(removed.flatMap((it) => [it.firstId, it.id])),
      insertBlocks(values),
      ...this.#manifest.update(removed, added, digest, isComplete),
      ...also,
    ]);
    for (const { id } of removed) store.indexes.delete(id);
    added.forEach(({ id }, at) => store.indexes.set(id, indexes[at]));
    this.version = this.version.with(removed, added);
    this.isComplete = isComplete;
    this.#digest = digest;
  }
}

function blockIdsOf(sstables: readonly Sstable[]): number[] {
  return sstables.flatMap((it) => it.blockIds);
}

function pin(sstables: readonly Sstable[], blocks: Blocks): Disposable {
  using pins = new DisposableStack();
  for (const sstable of sstables) pins.use(sstable.pin(blocks));
  return pins.move();
}

function measureLiveBytes(sstables: readonly Sstable[], blocks: Blocks): number {
  using _pins = pin(sstables, blocks);
  for (const sstable of sstables) sstable.measureRows();
  const rows = new MergeCursor(sstables, "");
  let bytes = 0;
  for (let row = rows.nextLive(); row !== undefined; row = rows.nextLive()) {
    bytes += row.end - row.start;
  }
  return bytes;
}

/**
 * Returns a partition's rows after a key. The values are views, since copies would bloat the heap.
 */
function pageOf(partition: Partition, blocks: Blocks, after: string): RowPage | undefined {
  const rows: StoredRow[] = [];
  const last = visitRows(partition, blocks, after, (row) => rows.push(row.view()!));
  return last === undefined ? undefined : { rows, last };
}

/** Checks a partition's blocks, visits its live rows after a key, and returns its last key. */
function visitRows(
  partition: Partition,
  blocks: Blocks,
  after: string,
  visitor: ((row: RowCursor) => void) | undefined,
): string | undefined {
  const { sstables } = partition;
  using _pins = pin(sstables, blocks);
  if (visitor !== undefined) {
    const rows = new MergeCursor(sstables, after);
    for (let row = rows.nextLive(); row !== undefined; row = rows.nextLive()) visitor(row);
  }
  return lastKeyOf(partition);
}

function lastKeyOf({ sstables, lastOrder }: Partition): string | undefined {
  return sstables.find((it) => it.lastOrder === lastOrder)?.summary.last;
}

/** True if all keys of a partition are in a range. */
function isWithin({ sstables }: Partition, range: RowRange): boolean {
  const after = sortable(range.after);
  const before = sortable(range.before);
  return sstables.every((it) => it.firstOrder > after && it.lastOrder < before);
}

/** True if all keys of a partition follow a range. */
function isBeyond({ sstables }: Partition, { before }: RowRange): boolean {
  return sstables.every((it) => it.firstOrder >= sortable(before));
}

/** Yields the rows and tombstones of a range. */
function* rowsForward(tree: LsmTree, range: RowRange): Generator<RowCursor> {
  const { after, before } = range;
  const last = tree.partitionAt(before);
  for (let at = tree.partitionAt(after); at <= last; at++) {
    const runs = tree.sstablesIn(at, range);
    if (runs.length === 0) continue;
    const end = keyBytes(before);
    const rows = new MergeCursor(runs, after);
    for (let row = rows.next(); row !== undefined; row = rows.next()) {
      if (row.compareKey(end) >= 0) return;
      yield row;
    }
  }
}

/** Like `rowsForward`, from the end of the range. */
function* rowsBackward(tree: LsmTree, range: RowRange): Generator<RowCursor> {
  const { after, before } = range;
  const first = tree.partitionAt(after);
  for (let at = tree.partitionAt(before); at >= first; at--) {
    const runs = tree.sstablesIn(at, range)
      .map((it): SortedRun => ({ id: it.id, seek: (key) => it.seekBefore(key) }));
    if (runs.length === 0) continue;
    const end = keyBytes(after);
    const rows = new MergeCursor(runs, before, true);
    for (let row = rows.next(); row !== undefined; row = rows.next()) {
      if (row.compareKey(end) <= 0) return;
      yield row;
    }
  }
}
