/**
 * An engine's rows under one prefix, as decoded values. It adds two things to the shard's raw rows:
 * - A write buffer. Reads see the buffered writes, and `flush` appends them as one atomic change.
 * - Ordered indexes. An _index_ is the set of keys that are equal up to their last slash. Its first
 *   entries, the _head_, are cached, so that taking the first entry rarely reads the store.
 *
 * Change the entries of an index only with `insert` and `remove`, which keep its head current.
 * `set` and `create` do not. An index is named by its keys' prefix with the slash, as `delayed/`.
 */
import { decodeViews, encodeShared } from "@mycnet/protocols/codec";
import { copyOf, shortLived } from "../../../../core/mod.ts";
import type { RowLayout } from "./row_layout.ts";
import { allPrefetched, type CallResult, type RowWrite, type ShardRows } from "./engine.ts";

/**
 * The number of an index's first entries that are read at a time. Twice as many may be in memory.
 */
const pageRows = 512;
/** The rows that `prefetchSeries` reads at a time: few at first, since they may be large. */
const firstGroupRows = 4;
const maxGroupRows = 16;
/** The assumed size of a small row, in bytes. */
const rowBytes = 300;

/** A row, by its key within the table. */
export type TableRow<T> = readonly [key: string, value: T];

/** The cached first entries of an index, in order. */
interface IndexHead {
  readonly rows: TableRow<unknown>[];
  /**
   * All entries up to this key are in `rows`. Undefined if `rows` has the whole index. It starts as
   * the index's name, which sorts before all entries.
   */
  last: string | undefined;
}

/** A write that waits for the next flush. */
interface BufferedRow {
  /** Undefined deletes the row. */
  value: unknown;
  /** True if the shard does not have the row, so that deleting it writes nothing. */
  readonly isNew: boolean;
  /** Its new events, if it is a row with events. */
  events: Uint8Array[] | undefined;
}

function keyOfRow(row: TableRow<unknown>): string {
  return row[0];
}

/** Returns a string of fixed length that sorts like the number. */
export function ordered(number: number): string {
  return Math.ceil(Math.max(0, number)).toString(36).padStart(11, "0");
}

/**
 * The rows under one prefix. After any method has thrown, its caches are unreliable: use a new
 * table.
 */
export class Table {
  /** The estimated size of the buffered writes. */
  bufferedBytes = 0;
  readonly #shard: ShardRows;
  readonly #prefix: string;
  readonly #layouts: readonly RowLayout<unknown>[];
  /** Replaced at each flush, since a cleared map would keep its rows alive. See `ChurnMap`. */
  #writes = new Map<string, BufferedRow>();
  readonly #heads = new Map<string, IndexHead>();

  /** @param layouts store the objects under some prefixes as arrays, without their field names. */
  constructor(shard: ShardRows, prefix: string, layouts: readonly RowLayout<unknown>[]) {
    this.#layouts = layouts;
    this.#shard = shard;
    this.#prefix = `${prefix}/`;
  }

  get<T>(key: string): T | undefined {
    const buffered = this.#writes.get(key);
    if (buffered !== undefined) return buffered.value as T;
    const bytes = this.#shard.get(this.#prefix + key);
    return bytes && this.#decode(key, bytes) as T;
  }

  /**
   * Writes a row, or deletes it for undefined. The value is encoded by the next flush.
   * @param extraBytes the size of its large fields, for `bufferedBytes`.
   */
  set(key: string, value: unknown, extraBytes = 0): void {
    this.#buffer(key, value, extraBytes, false);
  }

  /** Like `set`, for a row that has events. See `RowWrite`. */
  setWithEvents(key: string, value: unknown, events: readonly Uint8Array[], extraBytes = 0): void {
    const eventBytes = events.reduce((sum, it) => sum + it.length + rowBytes, 0);
    const bytes = eventBytes + (this.#writes.has(key) ? 0 : extraBytes);
    const row = this.#buffer(key, value, bytes, false);
    row.events ??= [];
    row.events.push(...events);
  }

  /** Like `set`, for a row that does not exist. */
  create(key: string, value: unknown, extraBytes = 0): void {
    this.#buffer(key, value, extraBytes, true);
  }

  /** Adds a new entry to an index, which is the part of its key up to the last slash. */
  insert(key: string, value: unknown, extraBytes = 0): void {
    this.create(key, value, extraBytes);
    const head = this.#cachedHeadAround(key);
    if (head === undefined) return;
    const at = head.rows.findLastIndex((it) => keyOfRow(it) < key) + 1;
    if (at === head.rows.length) head.rows.push([key, value]);
    else head.rows.splice(at, 0, [key, value]);
    if (head.rows.length <= 2 * pageRows) return;
    head.rows.pop();
    head.last = keyOfRow(head.rows.at(-1)!);
  }

  /** Removes an entry from its index. */
  remove(key: string): void {
    const wasNeverStored = this.#writes.get(key)?.isNew;
    if (wasNeverStored) this.#writes.delete(key);
    else this.set(key, undefined);
    const rows = this.#cachedHeadAround(key)?.rows;
    const at = rows?.findIndex((it) => keyOfRow(it) === key) ?? -1;
    if (at === 0) rows!.shift();
    else if (at > 0) rows!.splice(at, 1);
  }

  /** Returns the first entry of an index, mostly from memory. */
  first<T>(index: string): TableRow<T> | undefined {
    const head = this.#headOfIndex(index);
    if (head.rows.length === 0) this.#extendHead(index, head);
    return head.rows[0] as TableRow<T> | undefined;
  }

  /** Reads a row into memory in the background. Returns no promise if it is there already. */
  prefetch(key: string): Promise<unknown> | undefined {
    return this.#writes.has(key) ? undefined : this.#shard.prefetch?.(this.#prefix + key);
  }

  /**
   * Like `prefetch`, for the first entries of an index, up to a page of them.
   * @param follow prefetches the rows to which those entries refer.
   */
  prefetchFirst<T>(
    index: string,
    count: number,
    follow: (entries: TableRow<T>[]) => Promise<unknown> | undefined,
  ): Promise<unknown> | undefined {
    const head = this.#headOfIndex(index);
    const wanted = Math.min(count, pageRows);
    const followHead = (): Promise<unknown> | undefined => {
      if (head.rows.length < wanted) this.#extendHead(index, head);
      return follow(head.rows.slice(0, wanted) as TableRow<T>[]);
    };
    if (head.rows.length >= wanted || head.last === undefined) return followHead();
    const reading = this.#shard.prefetchRange?.(this.#prefix + head.last, pageRows);
    return this.prefetchAfter(reading, followHead);
  }

  /**
   * Like `prefetch`, for the rows `keyOf(0)`, `keyOf(1)` and so on, which may be large. It reads
   * them in small groups. It stops at the first missing row, or once they add up to `maxBytes`,
   * since more would only push each other out of the cache.
   */
  prefetchSeries(
    count: number,
    keyOf: (position: number) => string,
    maxBytes: number,
  ): Promise<unknown> | undefined {
    let position = 0;
    let bytes = 0;
    let requestedEnd = 0;
    const passCachedRows = (): Promise<unknown> | undefined => {
      for (; position < count && bytes < maxBytes; position++) {
        const key = keyOf(position);
        const reading = this.prefetch(key);
        if (reading !== undefined) {
          // A row that is missing again after its group was read has been evicted: the cache is
          // full.
          const wasEvicted = position < requestedEnd;
          return wasEvicted ? reading : readGroup();
        }
        const size = this.#sizeOf(key);
        if (size === undefined) break;
        bytes += size;
      }
      return undefined;
    };
    const readGroup = (): Promise<unknown> | undefined => {
      // Each group is as large as all before it: 4, 4, 8, 16, 16 and so on.
      const rows = Math.min(Math.max(position, firstGroupRows), maxGroupRows, count - position);
      requestedEnd = position + rows;
      const group = Array.from({ length: rows }, (_, at) => this.prefetch(keyOf(position + at)));
      return this.prefetchAfter(allPrefetched(group), passCachedRows);
    };
    return passCachedRows();
  }

  /**
   * Runs `next`, a prefetch that needs the rows of `reading`, once that has ended. Never rejects.
   */
  prefetchAfter(
    reading: Promise<unknown> | undefined,
    next: () => Promise<unknown> | undefined,
  ): Promise<unknown> | undefined {
    if (reading === undefined) return next();
    return reading.then(() => this.#shard.signal?.aborted ? undefined : next()).catch(() => {});
  }

  /**
   * Yields the stored rows under a prefix, without the buffered writes. Consume them before a
   * flush.
   */
  *stored<T>(prefix: string): Generator<TableRow<T>> {
    const start = this.#prefix + prefix;
    for (const [path, bytes] of this.#shard.scan(start, start)) {
      const key = path.slice(this.#prefix.length);
      yield [key, this.#decode(key, bytes) as T];
    }
  }

  /** Reads up to `limit` rows after a key. It is slow, so it is for pages and rare cases. */
  scan<T>(prefix: string, after: string, limit: number): TableRow<T>[] {
    const rows: TableRow<unknown>[] = [];
    for (const [path, bytes] of this.#shard.scan(this.#prefix + prefix, this.#prefix + after)) {
      const key = path.slice(this.#prefix.length);
      if (this.#writes.has(key)) continue;
      rows.push([key, this.#decode(key, bytes)]);
      if (rows.length === limit) break;
    }
    const storedCount = rows.length;
    for (const [key, { value }] of this.#writes) {
      if (value !== undefined && key.startsWith(prefix) && key > after) rows.push([key, value]);
    }
    if (rows.length > storedCount) rows.sort((a, b) => keyOfRow(a) < keyOfRow(b) ? -1 : 1);
    return rows.slice(0, limit) as TableRow<T>[];
  }

  /** Appends the buffered writes to the shard's log, as one atomic change. */
  flush(call: CallResult | undefined): void {
    const rows: RowWrite[] = [];
    this.#writes.forEach(({ value, events, isNew }, key) => {
      const bytes = value === undefined ? value : this.#encode(key, value);
      rows.push({ key: this.#prefix + key, value: bytes, events, isNew });
    });
    this.#shard.write(rows, call);
    this.#writes = new Map();
    this.bufferedBytes = 0;
  }

  /** @param isNew counts only for a row's first write since the last flush. */
  #buffer(key: string, value: unknown, extraBytes: number, isNew: boolean): BufferedRow {
    let row = this.#writes.get(key);
    if (row === undefined) {
      row = shortLived<BufferedRow>({ value, isNew, events: undefined });
      this.#writes.set(key, row);
      this.bufferedBytes += rowBytes;
    }
    row.value = value;
    this.bufferedBytes += extraBytes;
    return row;
  }

  /** Returns the stored size of a row, 0 for a buffered one, or undefined if it is missing. */
  #sizeOf(key: string): number | undefined {
    const buffered = this.#writes.get(key);
    if (buffered === undefined) return this.#shard.get(this.#prefix + key)?.length;
    return buffered.value === undefined ? undefined : 0;
  }

  #layoutOf(key: string): RowLayout<unknown> | undefined {
    for (const layout of this.#layouts) if (key.startsWith(layout.prefix)) return layout;
  }

  /** `encodeShared` reuses its buffer, so the bytes are copied until the shard has taken them. */
  #encode(key: string, value: unknown): Uint8Array {
    return copyOf(encodeShared(this.#layoutOf(key)?.pack(value) ?? value));
  }

  #decode(key: string, bytes: Uint8Array): unknown {
    const value = decodeViews(bytes);
    return Array.isArray(value) ? this.#layoutOf(key)?.unpack(value) ?? value : value;
  }

  #headOfIndex(index: string): IndexHead {
    return this.#heads.get(index) ?? this.#heads.getOrInsert(index, { rows: [], last: index });
  }

  /** Reads the next page of an index, if it has one. */
  #extendHead(index: string, head: IndexHead): void {
    if (head.last === undefined) return;
    const page = this.scan(index, head.last, pageRows);
    head.rows.push(...page);
    head.last = page.length === pageRows ? keyOfRow(page.at(-1)!) : undefined;
  }

  /** Returns the cached head of a key's index, if the key falls within that head. */
  #cachedHeadAround(key: string): IndexHead | undefined {
    const head = this.#heads.get(key.slice(0, key.lastIndexOf("/") + 1));
    if (head === undefined) return undefined;
    const isWithin = head.last === undefined || key <= head.last;
    return isWithin ? head : undefined;
  }
}
