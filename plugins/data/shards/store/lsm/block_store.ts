/**
 * Reads and caches the blocks of SSTables, which all shards of a database keep in one SQLite table.
 *
 * `read` blocks the event loop. The other reads run on a background thread. Checksums are verified
 * by the caller, sstable.ts.
 */
import type { SqlBatch, SqlRow, SqlValue } from "../../../../../core/mod.ts";
import { Semaphore } from "../../../../shared/collections/semaphore.ts";
import type { ShardDatabase } from "../database/database.ts";
import { BlockCache } from "./block_cache.ts";

/** The most blocks that one background read fetches for lookups. */
const batchBlocks = 64;
/** The most merges at a time. Each holds its input and its output in memory. */
const maxMerges = 2;
/** The most calls of `borrow` at a time. Counts and scrubs hold a whole partition each. */
const maxLoans = 2;

const sql = {
  one: "SELECT data FROM blocks WHERE id = ?",
  // Concatenates the blocks into one result row, since a result row costs more than reading a
  // block. The subquery looks each block up from the root as `one` does, so a scrub finds the same
  // damage. OFFSET keeps SQLite from running the subquery twice.
  many: `SELECT group_concat(id) AS ids, group_concat(length(data)) AS lengths,
      CAST(group_concat(data, '') AS BLOB) AS data
    FROM (
      SELECT value AS id, (SELECT data FROM blocks WHERE blocks.id = value) AS data
      FROM json_each(?) LIMIT -1 OFFSET 0
    ) WHERE typeof(data) = 'blob'`,
  lastId: `SELECT max(
    ifnull((SELECT max(id) FROM blocks), 0), ifnull((SELECT max(id) FROM sstables), 0)
  ) AS id`,
} as const;

/** A read of one block that shares a background read with others. */
interface Lookup {
  readonly id: number;
  /** Does not throw. */
  visit(block: Uint8Array | undefined): void;
}

/** Reads blocks by their ids. */
export class BlockStore {
  readonly database: ShardDatabase;
  /**
   * The indexes take about 1% of the rows' size. With these in memory, a lookup reads one block.
   */
  readonly indexes: BlockCache;
  /** The blocks that were last read on the event loop, such as the heads of queues. */
  readonly blocks: BlockCache;
  readonly merges: Semaphore = new Semaphore(maxMerges);
  readonly #loans = new Semaphore(maxLoans);
  #lastId: number | undefined;
  readonly #lookups: Lookup[] = [];
  /** True while `#readLookups` is scheduled or runs. */
  #isReading = false;

  constructor(database: ShardDatabase) {
    this.database = database;
    this.indexes = new BlockCache(3 * database.cacheBytes);
    this.blocks = new BlockCache(database.cacheBytes / 4);
  }

  /** Reserves consecutive ids that are above all earlier ones, and returns the last of them. */
  allocate(count: number): number {
    this.#lastId ??= Number(this.database.all(sql.lastId)[0].id);
    this.#lastId += count;
    return this.#lastId;
  }

  /** Reads a block on the event loop. */
  read(id: number): Uint8Array | undefined {
    const data = this.database.all(sql.one, id)[0]?.data;
    return data instanceof Uint8Array ? data : undefined;
  }

  /**
   * Reads a block in the background, together with those that are asked for meanwhile.
   * @param take returns what is wanted of the block, which is valid only during that call. It gets
   * undefined if the block is missing or the read fails.
   */
  fetch<T>(id: number, take: (block: Uint8Array | undefined) => T | Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const visit = (block: Uint8Array | undefined): void => {
        try {
          resolve(take(block));
        } catch (error) {
          reject(error);
        }
      };
      this.#lookups.push({ id, visit });
      if (this.#isReading) return;
      this.#isReading = true;
      queueMicrotask(() => this.#readLookups());
    });
  }

  /** Reads blocks in the background. They are views of one buffer. */
  async fetchAll(ids: readonly number[]): Promise<Map<number, Uint8Array>> {
    return blocksOf(await this.database.read(sql.many, [JSON.stringify(ids)]));
  }

  /**
   * Like `fetchAll`, but the blocks are valid only during `use`. Freeing them is not left to the
   * garbage collector, which would let a pass over all shards exceed the memory limit.
   */
  async borrow<T>(
    ids: readonly number[],
    use: (blocks: ReadonlyMap<number, Uint8Array>) => T,
  ): Promise<T> {
    using _permit = await this.#loans.acquire();
    const blocks = await this.fetchAll(ids);
    try {
      return use(blocks);
    } finally {
      free([...blocks.values()]);
    }
  }

  async #readLookups(): Promise<void> {
    while (this.#lookups.length > 0) {
      const waiting = Map.groupBy(this.#lookups.splice(0, batchBlocks), (it) => it.id);
      const finish = (id: number, block: Uint8Array | undefined): void => {
        for (const lookup of waiting.get(id) ?? []) lookup.visit(block);
        waiting.delete(id);
      };
      try {
        await this.database.lookUp(sql.one, [...waiting.keys()], finish);
      } catch {
        // The read on the event loop that follows reports the error.
        for (const id of waiting.keys()) finish(id, undefined);
      }
    }
    this.#isReading = false;
  }
}

/** Splits the result of `sql.many`. */
function blocksOf([found]: readonly SqlRow[]): Map<number, Uint8Array> {
  const blocks = new Map<number, Uint8Array>();
  if (!(found.data instanceof Uint8Array)) return blocks;
  const lengths = `${found.lengths}`.split(",").map(Number);
  let start = 0;
  for (const [at, id] of `${found.ids}`.split(",").entries()) {
    blocks.set(Number(id), found.data.subarray(start, start + lengths[at]));
    start += lengths[at];
  }
  return blocks;
}

/** Frees the buffer behind these views, unless other data shares it. */
function free(blocks: readonly Uint8Array[]): void {
  const buffer = blocks[0]?.buffer;
  const bytes = blocks.reduce((sum, it) => sum + it.length, 0);
  if (buffer instanceof ArrayBuffer && buffer.byteLength === bytes) buffer.transfer(0);
}

/**
 * Returns the statement that stores blocks. It takes ownership of their buffers.
 * @param values the id, type, shard and bytes of each block.
 */
export function insertBlocks(values: readonly SqlValue[]): SqlBatch {
  return { sql: "INSERT INTO blocks VALUES (?, ?, ?, ?)", width: 4, values, isGiven: true };
}

/** Returns the statement that deletes ranges of blocks, each given as its first and last id. */
export function deleteBlocks(values: readonly number[]): SqlBatch {
  return { sql: "DELETE FROM blocks WHERE id BETWEEN ? AND ?", width: 2, values };
}
