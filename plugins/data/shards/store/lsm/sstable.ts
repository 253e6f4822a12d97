/**
 * An SSTable (sorted string table): sorted rows that never change, in blocks with consecutive ids.
 * The blocks are, in this order:
 * 1. The rows (block.ts).
 * 2. The _due rows_: the keys of the rows that have a timer or an expiry, sorted by that time.
 * 3. The index, with a Bloom filter (block_index.ts).
 *
 * The summary has the index's checksum, and the index has those of the other blocks. So a block
 * that is damaged, missing or outdated is noticed.
 *
 * A block has a _number_ within its SSTable, from 0, and an _id_ in the store: `firstId + number`.
 * `find` and the `seek...` methods read synchronously. `fetch` and the `prefetch...` methods read
 * in the background, and leave it to a synchronous read to report damage.
 */
import { crc32 } from "node:zlib";
import { encodeUtf8 } from "@mycnet/protocols/utf8";
import { type RowRange, sortable } from "../../rows/row_order.ts";
import { BackwardCursor, findInBlock, RowCursor, type SearchKey } from "./block.ts";
import type { CacheEntry } from "./block_cache.ts";
import { checksumAt, filterStartOf, firstBlockReaching, mayContain } from "./block_index.ts";
import type { BlockStore } from "./block_store.ts";

/** What is known of an SSTable without reading its blocks. */
export interface SstableSummary {
  /** The start of its partition, the key range within which SSTables are merged. */
  readonly low: string;
  /** Its first and last key. */
  readonly first: string;
  readonly last: string;
  /** The number of its blocks, without the index. */
  readonly blocks: number;
  /** The number of its blocks that hold rows. */
  readonly rowBlocks: number;
  /** The number of its rows, including tombstones. */
  readonly rows: number;
  /** The number of its tombstones. */
  readonly deletions: number;
  readonly bytes: number;
  /** The earliest due time of a row, or 0. */
  readonly earliestDue: number;
  readonly indexChecksum: number;
}

/** A place among an SSTable's due rows. */
export interface DuePosition {
  readonly due: number;
  readonly block: number;
  readonly offset: number;
}

/**
 * Receives the result of a background read, which is valid only during the call. The result is
 * undefined if the key is absent, and "unknown" if a block is damaged or was merged away meanwhile.
 */
export type TakeFound<Found> = (found: Found | "unknown" | undefined) => Promise<void> | void;

/** A stored SSTable. Reads throw the error of `ShardDatabase.damaged`. */
export class Sstable {
  /** The id of its index. A newer SSTable has a higher one. */
  readonly id: number;
  readonly summary: SstableSummary;
  /** Its first and last key, in a form that `<` orders as the stored keys are. */
  readonly firstOrder: string;
  readonly lastOrder: string;
  /** Its first due row that may be live. Newer SSTables have replaced the earlier ones. */
  firstDue: DuePosition | undefined;
  /** The size of its largest row. After a restart, it is unknown until `measureRows`. */
  largestRowBytes: number | undefined;
  readonly #store: BlockStore;
  readonly #shardLabel: string;
  /** Blocks that were read in advance, by id. See `pin`. */
  #pinned: ReadonlyMap<number, Uint8Array> | undefined;
  /**
   * The index's entry in the store's cache, and where its filter starts. They are kept here, since
   * looking them up would triple the CPU cache misses of a filter check.
   */
  #indexEntry: CacheEntry | undefined;
  #filterStart: number | undefined;

  /** @param owner names its shard in errors. */
  constructor(store: BlockStore, owner: string, id: number, summary: SstableSummary) {
    this.#store = store;
    this.#shardLabel = owner;
    this.id = id;
    this.summary = summary;
    this.firstOrder = sortable(summary.first);
    this.lastOrder = sortable(summary.last);
    const { earliestDue: due, rowBlocks: block } = summary;
    this.firstDue = due > 0 ? { due, block, offset: 0 } : undefined;
  }

  /** The id of its first block. */
  get firstId(): number {
    return this.id - this.summary.blocks;
  }

  /** The ids of its blocks, with that of its index. */
  get blockIds(): number[] {
    return Array.from({ length: this.summary.blocks + 1 }, (_, at) => this.firstId + at);
  }

  /** True if its index is in memory. */
  get hasIndex(): boolean {
    return this.#cachedIndex !== undefined;
  }

  /**
   * False if it certainly has no key with this hash. It reads nothing, so it is true without the
   * index.
   */
  mayHave(hash: number): boolean {
    const index = this.#cachedIndex;
    return index === undefined || this.#passesFilter(index, hash);
  }

  /** Returns a cursor at a key's row or tombstone, if it has one. */
  find(key: SearchKey): RowCursor | undefined {
    const number = this.#candidateBlock(this.index(), key);
    return number === undefined ? undefined : findInBlock(this.#readBlock(number), key);
  }

  /**
   * Like `find`, but reads in the background and caches no rows. It calls `take` asynchronously.
   */
  fetch(key: SearchKey, take: TakeFound<RowCursor>): Promise<void> {
    const index = this.#cachedIndex;
    if (index !== undefined) return this.#fetchRow(index, key, take);
    return this.#fetchIndex().then((it) => it ? this.#fetchRow(it, key, take) : take("unknown"));
  }

  /** Starts to read its index in the background, unless that is cached. */
  prefetchIndex(): void {
    if (this.#cachedIndex === undefined) void this.#fetchIndex();
  }

  /**
   * Caches the first blocks of a range in the background. Returns true if further blocks follow.
   * @param share the fraction of all its row blocks to read.
   */
  async prefetch(after: Uint8Array, before: Uint8Array, share: number): Promise<boolean> {
    const store = this.#store;
    const index = this.#cachedIndex ?? await this.#fetchIndex();
    if (index === undefined) return false;
    const { rowBlocks } = this.summary;
    const first = firstBlockReaching(index, rowBlocks, after);
    const inRange = Math.max(0, this.#seekBlock(index, before) + 1 - first);
    const length = Math.min(inRange, Math.ceil(rowBlocks * share) + 1);
    const ids = Array.from({ length }, (_, at) => this.firstId + first + at)
      .filter((it) => store.blocks.get(it) === undefined);
    for (const [id, block] of ids.length > 0 ? await store.fetchAll(ids) : []) {
      if (hasChecksum(block, checksumAt(index, id - this.firstId))) store.blocks.set(id, block);
    }
    return first + length < rowBlocks;
  }

  /** Returns a cursor at the first row after a key, if there is one. */
  seek(after: Uint8Array): RowCursor | undefined {
    const { rowBlocks } = this.summary;
    const cursor = new RowCursor(
      this.#readBlock,
      firstBlockReaching(this.index(), rowBlocks, after),
      rowBlocks,
    );
    while (cursor.next()) if (cursor.compareKey(after) > 0) return cursor;
    return undefined;
  }

  /** Returns a cursor that walks backward, at the last row before a key, if there is one. */
  seekBefore(before: Uint8Array): RowCursor | undefined {
    const cursor = new BackwardCursor(this.#readBlock, this.#seekBlock(this.index(), before));
    while (cursor.next()) if (cursor.compareKey(before) < 0) return cursor;
    return undefined;
  }

  /**
   * Caches the block at which a seek starts, in the background. Returns no promise if it is cached.
   */
  prefetchAt(key: Uint8Array): Promise<unknown> | undefined {
    const store = this.#store;
    const fetch = (index: Uint8Array): Promise<void> | undefined => {
      const number = this.#seekBlock(index, key);
      const id = this.firstId + number;
      if (store.blocks.get(id) !== undefined) return undefined;
      return store.fetch(id, (block) => {
        if (hasChecksum(block, checksumAt(index, number))) store.blocks.set(id, block.slice());
      });
    };
    const index = this.#cachedIndex;
    return index === undefined ? this.#fetchIndex().then((it) => it && fetch(it)) : fetch(index);
  }

  /** Returns a cursor at one of the due rows. */
  seekDue({ block, offset }: DuePosition): RowCursor {
    const cursor = new RowCursor(this.#readBlock, block, this.summary.blocks);
    cursor.next();
    while (cursor.start < offset) cursor.next();
    return cursor;
  }

  /**
   * Verifies its blocks, which `blocks` must contain, and serves reads from those until disposed.
   */
  pin(blocks: ReadonlyMap<number, Uint8Array>): Disposable {
    const index = this.#checked(blocks.get(this.id), this.summary.indexChecksum);
    for (let at = 0; at < this.summary.blocks; at++) {
      this.#checked(blocks.get(this.firstId + at), checksumAt(index, at));
    }
    const earlier = this.#pinned;
    this.#pinned = blocks;
    return { [Symbol.dispose]: () => void (this.#pinned = earlier) };
  }

  /** Estimates the size of its rows in a range, by the share of its blocks. */
  estimateBytes({ after, before }: RowRange): number {
    const { rowBlocks, bytes } = this.summary;
    const blockAt = (key: string): number =>
      firstBlockReaching(this.index(), rowBlocks, encodeUtf8(key));
    const first = this.firstOrder > sortable(after) ? 0 : blockAt(after);
    const end = this.lastOrder < sortable(before) ? rowBlocks : blockAt(before);
    return Math.round(bytes * (end - first) / rowBlocks);
  }

  /** Finds its largest row, unless that is known. It should be pinned. */
  measureRows(): void {
    if (this.largestRowBytes !== undefined) return;
    const cursor = new RowCursor(this.#readBlock, 0, this.summary.rowBlocks);
    let largest = 0;
    while (cursor.next()) largest = Math.max(largest, cursor.end - cursor.start);
    this.largestRowBytes = largest;
  }

  /** Returns its index, and reads it synchronously if it is not in memory. */
  index(): Uint8Array {
    const known = this.#pinned?.get(this.id) ?? this.#cachedIndex;
    if (known !== undefined) return known;
    const index = this.#checked(this.#store.read(this.id), this.summary.indexChecksum);
    this.#store.indexes.set(this.id, index);
    return index;
  }

  get #cachedIndex(): Uint8Array | undefined {
    // An entry without a block has been evicted. The index may have been cached again since.
    if (this.#indexEntry?.block === undefined) {
      this.#indexEntry = this.#store.indexes.entryOf(this.id);
    }
    return this.#indexEntry?.block;
  }

  #fetchRow(index: Uint8Array, key: SearchKey, take: TakeFound<RowCursor>): Promise<void> {
    const number = this.#candidateBlock(index, key);
    if (number === undefined) return Promise.resolve(undefined).then(take);
    const id = this.firstId + number;
    const find = (block: Uint8Array | undefined) =>
      take(hasChecksum(block, checksumAt(index, number)) ? findInBlock(block, key) : "unknown");
    const cached = this.#store.blocks.get(id);
    return cached === undefined ? this.#store.fetch(id, find) : Promise.resolve(cached).then(find);
  }

  async #fetchIndex(): Promise<Uint8Array | undefined> {
    const index = await this.#store.fetch(this.id, (block) => block?.slice());
    if (!hasChecksum(index, this.summary.indexChecksum)) return undefined;
    this.#store.indexes.set(this.id, index);
    return index;
  }

  /**
   * Returns the block in which a seek for a key lands. Beyond the last key, that is the last block.
   */
  #seekBlock(index: Uint8Array, key: Uint8Array): number {
    const { rowBlocks } = this.summary;
    return Math.min(firstBlockReaching(index, rowBlocks, key), rowBlocks - 1);
  }

  #passesFilter(index: Uint8Array, hash: number): boolean {
    this.#filterStart ??= filterStartOf(index);
    return mayContain(index, this.#filterStart, hash);
  }

  /** Returns the only block that can have a key, or undefined if the index rules the key out. */
  #candidateBlock(index: Uint8Array, key: SearchKey): number | undefined {
    if (!this.#passesFilter(index, key.hash)) return undefined;
    const number = firstBlockReaching(index, this.summary.rowBlocks, key.bytes);
    return number < this.summary.rowBlocks ? number : undefined;
  }

  /** Returns a block by its number: a pinned one, a cached one, or else one that it reads now. */
  readonly #readBlock = (number: number): Uint8Array => {
    const { blocks } = this.#store;
    const id = this.firstId + number;
    const pinned = this.#pinned?.get(id);
    if (pinned !== undefined) return pinned;
    const checksum = checksumAt(this.index(), number);
    const cached = blocks.get(id);
    if (hasChecksum(cached, checksum)) return cached;
    const block = this.#checked(this.#store.read(id), checksum);
    blocks.set(id, block);
    return block;
  };

  #checked(block: Uint8Array | undefined, checksum: number): Uint8Array {
    if (hasChecksum(block, checksum)) return block;
    const why = block === undefined ? "a block is missing" : "a checksum is wrong";
    throw this.#store.database.damaged(`${why} (${this.#shardLabel})`);
  }
}

function hasChecksum(block: Uint8Array | undefined, checksum: number): block is Uint8Array {
  return block !== undefined && crc32(block) === checksum;
}
