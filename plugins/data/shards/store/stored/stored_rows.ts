/**
 * One shard's stored rows, in either layout of `sessions.db`.
 *
 * A shard starts in the plain table that release 4 reads, and is converted to an LSM tree once the
 * upgrade is finalized. The table stays the truth until the tree has all rows, so an interrupted
 * conversion only starts again. The checkpoint is in the same place for both.
 */
import { SerialQueue, type SqlBatch } from "../../../../../core/mod.ts";
import { BlockStore } from "../lsm/block_store.ts";
import type { DueRow } from "../lsm/due_rows.ts";
import { type RowPage, StoredTree } from "../lsm/stored_tree.ts";
import { PlainTable } from "./plain_table.ts";
import { groupRows, type RowRange, type RowTotal, sortable } from "../../rows/row_order.ts";
import { CheckpointTable } from "../database/checkpoint_table.ts";
import type { StoredRow, StoredWrite } from "../database/checksums.ts";
import type { ShardDatabase } from "../database/database.ts";
import { type ShardName, ShardSql, storedShardsOf } from "../database/shard_sql.ts";

/** The rows that are read from the plain table at once, which blocks the event loop, in bytes. */
const pageBytes = 512 * 1024;
const pageRows = 1024;
/** No row's key starts with the last code point. */
const lastKey = "\u{10ffff}";

/** There is one object for each shard of a database, because a tree's list is kept in memory. */
const opened = new WeakMap<ShardDatabase, Map<string, StoredRows>>();
const stores = new WeakMap<ShardDatabase, BlockStore>();

/** Returns the blocks of a database that has trees. */
export function blockStoreOf(database: ShardDatabase): BlockStore {
  return stores.getOrInsertComputed(database, () => new BlockStore(database));
}

/** A shard's rows. Reads throw the error of {@linkcode ShardDatabase.damaged}. */
export class StoredRows {
  readonly name: ShardName;
  readonly checkpoint: CheckpointTable;
  /** The rows in the older layout. */
  readonly table: PlainTable;
  readonly #sql: ShardSql;
  readonly #database: ShardDatabase;
  /** Writes, merges and long reads take turns. */
  readonly #turns = new SerialQueue(256, "operations are waiting for the rows of a shard");
  /** Long reads queue here first, so that they cannot crowd out a write. */
  readonly #reads = new SerialQueue(256, "counts and copies are waiting for the rows of a shard");
  #openedTree: StoredTree | undefined;
  /** During a conversion, the tree has the rows up to this key. */
  #convertedTo: string | undefined;
  #merging: Promise<void> | undefined;
  #isReadByKey = false;

  private constructor(shard: ShardSql) {
    this.name = shard;
    this.checkpoint = new CheckpointTable(shard);
    this.table = new PlainTable(shard);
    this.#sql = shard;
    this.#database = shard.database;
  }

  /** Returns the rows of a shard. */
  static of(database: ShardDatabase, type: string, shard: number): StoredRows {
    return opened.getOrInsertComputed(database, () => new Map()).getOrInsertComputed(
      `${type}/${shard}`,
      () => new StoredRows(new ShardSql(database, type, shard)),
    );
  }

  /** Returns all shards that are stored or have been opened. */
  static allOf(database: ShardDatabase): StoredRows[] {
    return [...new Set([...StoredRows.openedOf(database), ...StoredRows.storedOf(database)])];
  }

  /** Returns the shards that have stored something. */
  static storedOf(database: ShardDatabase): StoredRows[] {
    return storedShardsOf(database).map(({ type, shard }) => StoredRows.of(database, type, shard));
  }

  /** Returns the shards that have been opened, without a read. */
  static openedOf(database: ShardDatabase): StoredRows[] {
    return [...opened.get(database)?.values() ?? []];
  }

  /** The shard's tree, if that has its rows. */
  get tree(): StoredTree | undefined {
    return this.#anyTree?.isComplete ? this.#anyTree : undefined;
  }

  /** Resolves when the operations that have been started have ended. */
  get idle(): Promise<unknown> {
    return this.#reads.idle.then(() => this.#turns.idle);
  }

  /** Waits for earlier writes, and checks the list of SSTables. */
  async open(): Promise<void> {
    await this.#turns.take(() => Promise.resolve(this.#anyTree));
  }

  /** Declares that the records are seldom scanned, so that they need fewer merges. */
  expectReadsByKey(): void {
    this.#isReadByKey = true;
  }

  /** Returns a row, if it exists. */
  row(key: string): StoredRow | undefined {
    return (this.tree?.version ?? this.table).row(key);
  }

  /** Reads a range in order. @param expected how many rows the caller is likely to take. */
  *scan([from, before]: RowRange, expected: number): Generator<StoredRow> {
    let after = from;
    if (this.tree === undefined) {
      for (const row of this.table.scan([after, before], expected)) {
        after = row.key;
        yield row;
        if (this.tree !== undefined) break;
      }
    }
    yield* this.tree?.scan([after, before]) ?? [];
  }

  /** Reads a range from its end. Take the rows before the next write. */
  scanBackward(range: RowRange): Generator<StoredRow> {
    return (this.tree ?? this.table).scanBackward(range);
  }

  /** As `LsmTree.earliest`. */
  earliest(limit: number): readonly DueRow[] {
    return (this.tree?.version ?? this.table).earliest(limit);
  }

  /** Returns the next rows after a key, or undefined at the end. */
  page(after: string): Promise<RowPage | undefined> {
    return this.#reads.take(async () => {
      // A turn would give a new copy only one page for each flush of a busy shard.
      const unqueued = await this.tree?.tryPage(after);
      if (unqueued !== undefined) return unqueued;
      return await this.#turns.take(async () =>
        this.tree === undefined ? this.#plainPage(after) : await this.tree.page(after)
      );
    });
  }

  /** Counts the rows of a range, or their bytes, in parts. Writes may happen in between. */
  async *totals(of: "count" | "size", [from, before]: RowRange): AsyncGenerator<number> {
    for (let after = from; sortable(after) < sortable(before);) {
      const range: RowRange = [after, before];
      const part = await this.#read(async () => await (this.tree ?? this.table).total(of, range));
      if (part === undefined) return;
      after = part.last;
      yield part.total;
    }
  }

  /** Checks the next rows after a key, and returns their size. Returns undefined at the end. */
  check(after: string): Promise<RowTotal | undefined> {
    return this.#turns.take(async () => {
      if (after === "") this.#anyTree?.checkManifest();
      return await (this.tree ?? this.table).check(after);
    });
  }

  /**
   * Stores writes with distinct keys, and runs other statements in the same transaction.
   * @param writes is read once, and not kept. Objects that waited for the disk would be promoted,
   * and only a full garbage collection would free them.
   * @param replace deletes all other rows. Nothing may read them meanwhile.
   * @param blocks as in `TreeWrite`, if `takesBlocks` is true.
   */
  write(
    writes: Iterable<StoredWrite>,
    also: readonly SqlBatch[] = [],
    replace = false,
    blocks: readonly Uint8Array[] = [],
  ): Promise<void> {
    return this.#turns.take(async () => {
      const tree = this.#anyTree;
      const plain = replace ? [this.table.deleteAll()] : [];
      if (tree !== undefined && (tree.isComplete || replace)) {
        await tree.write(writes, { also: [...plain, ...also], blocks, replace, isComplete: true });
      } else if (tree !== undefined && this.#convertedTo !== undefined) {
        const end = sortable(this.#convertedTo);
        const all = [...writes];
        const converted = all.filter((it) => sortable(it.key) <= end);
        await tree.write(converted, { also: [...this.table.write(all), ...also] });
      } else await this.#database.write([...plain, ...this.table.write([...writes]), ...also]);
      this.#mergeSoon();
    });
  }

  /** True if a write would go to the tree alone. */
  takesBlocks(replace: boolean): boolean {
    return (replace ? this.#anyTree : this.tree) !== undefined;
  }

  /** Runs the merges that are due. */
  merge(): Promise<void> {
    return this.#merging ??= this.#mergeWhileDue().finally(() => this.#merging = undefined);
  }

  /** As {@linkcode StoredTree.mergeIfSparse}. */
  async mergeIfSparse(key: string): Promise<boolean> {
    using _permit = await blockStoreOf(this.#database).merges.acquire();
    return await this.#turns.take(async () => {
      if (this.#database.damage.aborted || this.tree === undefined) return false;
      return await this.tree.mergeIfSparse(key);
    });
  }

  /** Removes all that is stored besides the latest version of each row. */
  purge(): Promise<void> {
    return this.#turns.take(async () => {
      const { tree } = this;
      if (tree === undefined) return await this.#dropUnfinishedTree();
      if (this.table.hasRows()) {
        await this.#database.write([this.table.deleteAll()]);
      }
      for (const partition of tree.version.partitions) {
        const count = partition.sstables.length;
        if (count > 1) await tree.merge([{ partition, count }]);
      }
    });
  }

  /** Deletes the rows and the checkpoint for good. */
  erase(): Promise<void> {
    return this.#turns.take(async () => {
      const statements = this.#sql.erase();
      await (this.#anyTree?.erase(statements) ?? this.#database.write(statements));
      this.#convertedTo = undefined;
      opened.get(this.#database)!.delete(`${this.name.type}/${this.name.shard}`);
    });
  }

  /** True if the plain table has rows of this shard, or would get them. */
  get needsConversion(): boolean {
    return this.table.hasRows() ||
      (this.tree === undefined && this.checkpoint.read() !== undefined);
  }

  /**
   * Takes one step of the conversion. Returns false if none was left.
   * @param checkRoom throws if no more rows may be copied.
   */
  convertSome(checkRoom?: () => void): Promise<boolean> {
    return this.#turns.take(async () => {
      this.#database.damage.throwIfAborted();
      if (!this.needsConversion) return false;
      if (this.tree !== undefined) {
        await this.#database.write(this.table.deleteSome());
      } else {
        await this.#copyPage(this.#anyTree!, checkRoom).catch(async (error) => {
          // The disk may be full, and the shard's own writes need the room.
          await this.#dropUnfinishedTree().catch(() => {});
          throw error;
        });
      }
      return true;
    });
  }

  /** Under steady load the merges never end, so a callback for each write would keep its rows. */
  #mergeSoon(): void {
    // A failure is reported by the write that finds too many SSTables, and by the shrinker.
    if (this.#merging === undefined) this.merge().catch(() => {});
  }

  #read<T>(work: () => Promise<T>): Promise<T> {
    return this.#reads.take(() => this.#turns.take(work));
  }

  async #copyPage(tree: StoredTree, checkRoom?: () => void): Promise<void> {
    const page = this.#plainPage(this.#convertedTo ?? "");
    if (page !== undefined) checkRoom?.();
    const replace = this.#convertedTo === undefined;
    await tree.write(page?.rows ?? [], { replace, isComplete: page === undefined });
    this.#convertedTo = page?.last;
  }

  async #dropUnfinishedTree(): Promise<void> {
    this.#convertedTo = undefined;
    if (this.#anyTree?.version.sstables.length) await this.#anyTree.erase();
  }

  /** The tree, also one that is empty or unfinished, if the database has trees. */
  get #anyTree(): StoredTree | undefined {
    if (!this.#database.hasTrees) return undefined;
    return this.#openedTree ??= new StoredTree(blockStoreOf(this.#database), this.name);
  }

  #plainPage(after: string): RowPage | undefined {
    const [rows] = groupRows(this.table.scan([after, lastKey], pageRows).take(pageRows), pageBytes);
    return rows && { rows, last: rows.at(-1)!.key };
  }

  async #mergeWhileDue(): Promise<void> {
    const { damage } = this.#database;
    while (!damage.aborted && this.tree?.needsMerge(this.#isReadByKey)) {
      using _permit = await blockStoreOf(this.#database).merges.acquire();
      await this.#turns.take(async () => {
        if (!damage.aborted) await this.tree?.mergeSome(this.#isReadByKey);
      });
    }
  }
}
