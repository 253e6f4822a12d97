/**
 * One shard's stored rows: its LSM tree and its checkpoint. The tree allows one asynchronous
 * operation at a time, so this class queues writes, merges and long reads. It also starts the
 * merges that a write makes due.
 */
import { SerialQueue, type SqlBatch } from "../../../../../core/mod.ts";
import { BlockStore } from "../lsm/block_store.ts";
import type { DueRow } from "../lsm/due_rows.ts";
import { type RowPage, StoredTree } from "../lsm/stored_tree.ts";
import { type RowRange, type RowTotal, sortable } from "../../rows/row_order.ts";
import { CheckpointTable } from "../database/checkpoint_table.ts";
import type { StoredRow, StoredWrite } from "../database/checksums.ts";
import type { ShardDatabase } from "../database/database.ts";
import { type ShardName, ShardSql, storedShardsOf } from "../database/shard_sql.ts";

/** Each shard of a database has only one object, because its tree caches the list of SSTables. */
const opened = new WeakMap<ShardDatabase, Map<string, StoredRows>>();
const stores = new WeakMap<ShardDatabase, BlockStore>();

/** Returns the blocks of a database. */
export function blockStoreOf(database: ShardDatabase): BlockStore {
  return stores.getOrInsertComputed(database, () => new BlockStore(database));
}

/** A shard's rows. Reads throw the error of {@linkcode ShardDatabase.damaged}. */
export class StoredRows {
  readonly name: ShardName;
  readonly checkpoint: CheckpointTable;
  readonly #sql: ShardSql;
  readonly #database: ShardDatabase;
  /** Writes, merges and long reads take turns. */
  readonly #turns = new SerialQueue(256, "operations are waiting for the rows of a shard");
  /** Long reads queue here first, so that they cannot crowd out a write. */
  readonly #longReads = new SerialQueue(
    256,
    "counts and copies are waiting for the rows of a shard",
  );
  #openedTree: StoredTree | undefined;
  /** The run of merges that is in progress, if any. */
  #merging: Promise<void> | undefined;
  #isReadByKey = false;

  private constructor(shard: ShardSql) {
    this.name = shard;
    this.checkpoint = new CheckpointTable(shard);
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
    const stored = storedShardsOf(database).map((it) => StoredRows.of(database, it.type, it.shard));
    return [...new Set([...StoredRows.openedOf(database), ...stored])];
  }

  /** Returns the shards that have been opened, without a read. */
  static openedOf(database: ShardDatabase): StoredRows[] {
    return [...opened.get(database)?.values() ?? []];
  }

  /** The shard's tree. The first use reads its list of SSTables. */
  get tree(): StoredTree {
    return this.#openedTree ??= new StoredTree(blockStoreOf(this.#database), this.name);
  }

  /** Resolves when the operations that have been started have ended. */
  get idle(): Promise<unknown> {
    return this.#longReads.idle.then(() => this.#turns.idle);
  }

  /** Waits for earlier writes, and checks the list of SSTables. */
  async open(): Promise<void> {
    await this.#turns.take(() => Promise.resolve(this.tree));
  }

  /** Declares that the records are seldom scanned, so that they need fewer merges. */
  expectReadsByKey(): void {
    this.#isReadByKey = true;
  }

  /** Returns a row, if it exists. */
  row(key: string): StoredRow | undefined {
    return this.tree.version.row(key);
  }

  /** Reads a range in order. Writes may happen in between. */
  scan(range: RowRange): Generator<StoredRow> {
    return this.tree.scan(range);
  }

  /** Reads a range from its end. Consume the rows before the next write. */
  scanBackward(range: RowRange): Generator<StoredRow> {
    return this.tree.scanBackward(range);
  }

  /** Returns the rows whose timers or expiry are due first. */
  earliest(limit: number): readonly DueRow[] {
    return this.tree.version.earliest(limit);
  }

  /** Returns the next rows after a key, or undefined at the end. */
  page(after: string): Promise<RowPage | undefined> {
    return this.#longReads.take(async () => {
      // Try without queueing first. Otherwise a busy shard's snapshot would get one page per flush.
      const unqueued = await this.tree.tryPage(after);
      return unqueued ?? await this.#turns.take(() => this.tree.page(after));
    });
  }

  /** Counts the rows of a range, or their bytes, in parts. Writes may happen in between. */
  async *totals(of: "count" | "size", { after: from, before }: RowRange): AsyncGenerator<number> {
    let after = from;
    while (sortable(after) < sortable(before)) {
      const range: RowRange = { after, before };
      const part = await this.#read(async () => await this.tree.total(of, range));
      if (part === undefined) return;
      after = part.last;
      yield part.total;
    }
  }

  /** Checks the next rows after a key, and returns their size. Returns undefined at the end. */
  check(after: string): Promise<RowTotal | undefined> {
    return this.#turns.take(async () => {
      if (after === "") this.tree.checkManifest();
      return await this.tree.check(after);
    });
  }

  /**
   * Stores writes with distinct keys, and runs the statements in `also` in the same transaction.
   * @param writes is iterated once, when the write's turn comes. Building its rows lazily keeps
   * them from waiting for the disk, which would move them to V8's old generation.
   * @param replace deletes all other rows. Nothing may read them meanwhile.
   * @param blocks as in `TreeWrite`.
   */
  write(
    writes: Iterable<StoredWrite>,
    also: readonly SqlBatch[] = [],
    replace = false,
    blocks: readonly Uint8Array[] = [],
  ): Promise<void> {
    return this.#turns.take(async () => {
      await this.tree.write(writes, { also, blocks, replace, isComplete: true });
      this.#mergeSoon();
    });
  }

  /** Deletes all rows, and leaves an empty tree. */
  clear(): Promise<void> {
    return this.write([], [], true);
  }

  /** Runs the merges that are due. */
  merge(): Promise<void> {
    return this.#merging ??= this.#mergeWhileDue().finally(() => this.#merging = undefined);
  }

  /**
   * Merges the partition, or key range, of a key if little of it is live. Returns true if it has.
   * Like every merge, it first waits for a permit, which limits the merges of all shards together.
   */
  async mergeIfSparse(key: string): Promise<boolean> {
    using _permit = await blockStoreOf(this.#database).merges.acquire();
    return await this.#turns.take(async () => {
      if (this.#database.damage.aborted) return false;
      return await this.tree.mergeIfSparse(key);
    });
  }

  /** Merges each partition fully, so that no replaced version of a row remains on disk. */
  purge(): Promise<void> {
    return this.#turns.take(async () => {
      const { tree } = this;
      for (const partition of tree.version.partitions) {
        const count = partition.sstables.length;
        if (count > 1) await tree.merge([{ partition, count }]);
      }
    });
  }

  /** Deletes the rows and the checkpoint for good. */
  erase(): Promise<void> {
    return this.#turns.take(async () => {
      await this.tree.erase(this.#sql.erase());
      opened.get(this.#database)!.delete(`${this.name.type}/${this.name.shard}`);
    });
  }

  /**
   * Starts the due merges, unless they run already. Under steady load that run never ends, so a
   * `catch` on its promise for each write would pile up.
   */
  #mergeSoon(): void {
    // A failure is reported by the write that finds too many SSTables, and by the shrinker.
    if (this.#merging === undefined) this.merge().catch(() => {});
  }

  /** Runs a long read in its turn. */
  #read<T>(work: () => Promise<T>): Promise<T> {
    return this.#longReads.take(() => this.#turns.take(work));
  }

  async #mergeWhileDue(): Promise<void> {
    const { damage } = this.#database;
    while (!damage.aborted && this.#openedTree?.needsMerge(this.#isReadByKey)) {
      using _permit = await blockStoreOf(this.#database).merges.acquire();
      await this.#turns.take(async () => {
        if (!damage.aborted) await this.tree.mergeSome(this.#isReadByKey);
      });
    }
  }
}
