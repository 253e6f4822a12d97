/**
 * A queue of broadcasts to piggyback, each a limited number of times. The least transmitted go
 * first (SWIM section 4.1) and, as in memberlist, the newest among equals.
 *
 * Broadcasts are kept in buckets by transmit count. A newer broadcast replaces an older one with
 * the same key. `take` fills a packet greedily, and each broadcast taken moves up one bucket or is
 * finished. The queue is bounded, and evicts the most transmitted broadcast first.
 *
 * A broadcast is a row in a few arrays, and a bucket is a linked list through one of them, newest
 * first. So ten thousand views with a hundred broadcasts each do not burden the garbage collector.
 */

import { RowIndex } from "./row_index.ts";

/**
 * The columns of a row: the key if it is a number, the next older and next newer row in its bucket,
 * and the transmit count.
 */
const [keyed, older, newer, sent, columns] = [0, 1, 2, 3, 4] as const;
const none = -1;

/** `take` stops after skipping this many broadcasts that do not fit. */
const maxMisses = 32;

/** A queue of broadcasts, each sent a limited number of times. */
export class TransmitQueue {
  readonly #maxEntries: number;
  /** The broadcasts by row; undefined for a free row. */
  readonly #bytes: (Uint8Array | undefined)[] = [];
  /** The string keys by row. */
  readonly #texts: Map<number, string> = new Map();
  readonly #done: Map<number, () => void> = new Map();
  readonly #rows = { numbers: new Int32Array(), each: columns };
  /** The head of the free list, which is linked through the `older` column. */
  #free: number = none;
  /** The newest row of each bucket. */
  readonly #newest: number[] = [];
  readonly #index: RowIndex = new RowIndex();
  /** The rows by string key. String keys are rare. */
  readonly #rowsByText: Map<string, number> = new Map();
  // Used within one call only, and empty between calls.
  readonly #taken: number[] = [];
  #size = 0;

  /** Creates a queue of at most `maxEntries` broadcasts. */
  constructor(maxEntries: number) {
    this.#maxEntries = maxEntries;
  }

  /** The number of queued broadcasts. */
  get size(): number {
    return this.#size;
  }

  /** True if a broadcast with this key is queued. */
  has(key: number | string): boolean {
    return this.#rowOf(key) >= 0;
  }

  /**
   * Queues a broadcast without copying it, and replaces any with the same key. `done` is called
   * once, when it reaches the retransmit limit, is replaced or is evicted.
   */
  add(bytes: Uint8Array, key?: number | string, done?: () => void): void {
    if (key !== undefined) this.remove(key);
    if (this.#size >= this.#maxEntries) this.#evict();
    const row = this.#allocate();
    this.#bytes[row] = bytes;
    if (done !== undefined) this.#done.set(row, done);
    this.#rows.numbers[row * columns + keyed] = typeof key === "number" ? key : none;
    if (typeof key === "number") this.#index.add(this.#rows, row);
    else if (key !== undefined) {
      this.#texts.set(row, key);
      this.#rowsByText.set(key, row);
    }
    this.#link(row, 0);
    this.#size++;
  }

  /** Removes the broadcast with this key. */
  remove(key: number | string): void {
    const row = this.#rowOf(key);
    if (row < 0) return;
    this.#unlink(row);
    this.#release(row)?.();
  }

  /**
   * Moves broadcasts into `into`: at most `maxCount`, and at most `bytes` counting `overhead` for
   * each. A broadcast sent `limit` times is done. Returns the bytes used, including overhead.
   */
  take(
    bytes: number,
    overhead: number,
    limit: number,
    into: Uint8Array[],
    maxCount: number,
  ): number {
    if (this.#size === 0) return 0;
    let free = bytes;
    let misses = 0;
    const taken = this.#taken;
    // Rows move to their next bucket only after the scan, or they would be taken twice.
    for (let bucket = 0; bucket < this.#newest.length; bucket++) {
      let row = this.#newest[bucket]!;
      while (row !== none) {
        if (taken.length >= maxCount || misses >= maxMisses || free <= overhead) {
          this.#moveUp(limit);
          return bytes - free;
        }
        const next = this.#rows.numbers[row * columns + older]!;
        const broadcast = this.#bytes[row]!;
        if (broadcast.length + overhead > free) misses++;
        else {
          free -= broadcast.length + overhead;
          into.push(broadcast);
          this.#unlink(row);
          taken.push(row);
        }
        row = next;
      }
    }
    this.#moveUp(limit);
    return bytes - free;
  }

  /** Drops everything; no `done` is called. */
  clear(): void {
    this.#bytes.length = 0;
    this.#texts.clear();
    this.#done.clear();
    this.#rows.numbers = new Int32Array();
    this.#free = none;
    this.#newest.length = 0;
    this.#index.clear();
    this.#rowsByText.clear();
    this.#size = 0;
  }

  /** Returns the row of a key, or -1. */
  #rowOf(key: number | string): number {
    return typeof key === "number"
      ? this.#index.find(this.#rows, key)
      : this.#rowsByText.get(key) ?? none;
  }

  /** Moves the taken rows to their next bucket, in reverse, so that the newest stays the newest. */
  #moveUp(limit: number): void {
    const taken = this.#taken;
    let finished: (() => void)[] | undefined;
    while (taken.length > 0) {
      const row = taken.pop()!;
      const times = this.#rows.numbers[row * columns + sent]! + 1;
      if (times < limit) {
        this.#link(row, times);
        continue;
      }
      const done = this.#release(row);
      if (done !== undefined) (finished ??= []).push(done);
    }
    while (this.#newest.length > 0 && this.#newest.at(-1) === none) this.#newest.pop();
    // Last, because `done` may add to the queue.
    for (const done of finished ?? []) done();
  }

  /** Allocates a row. */
  #allocate(): number {
    const row = this.#free;
    if (row !== none) {
      this.#free = this.#rows.numbers[row * columns + older]!;
      return row;
    }
    const added = this.#bytes.push(undefined) - 1;
    if (this.#rows.numbers.length <= added * columns) {
      const grown = new Int32Array(Math.max(8, Math.ceil(added * 1.5)) * columns);
      grown.set(this.#rows.numbers);
      this.#rows.numbers = grown;
    }
    return added;
  }

  /** Links a row as the newest of a bucket. */
  #link(row: number, times: number): void {
    const newest = this.#newest;
    while (newest.length <= times) newest.push(none);
    const before = newest[times]!;
    const at = row * columns;
    this.#rows.numbers[at + older] = before;
    this.#rows.numbers[at + newer] = none;
    this.#rows.numbers[at + sent] = times;
    if (before !== none) this.#rows.numbers[before * columns + newer] = row;
    newest[times] = row;
  }

  /** Unlinks a row from its bucket. */
  #unlink(row: number): void {
    const links = this.#rows.numbers;
    const at = row * columns;
    const [before, after] = [links[at + older]!, links[at + newer]!];
    if (before !== none) links[before * columns + newer] = after;
    if (after !== none) links[after * columns + older] = before;
    else this.#newest[links[at + sent]!] = before;
  }

  /** Frees an unlinked row. Returns its `done` callback, if any. */
  #release(row: number): (() => void) | undefined {
    this.#bytes[row] = undefined;
    if (this.#rows.numbers[row * columns + keyed] !== none) {
      this.#index.remove(this.#rows, row);
    }
    const text = this.#texts.size === 0 ? undefined : this.#texts.get(row);
    if (text !== undefined) {
      this.#texts.delete(row);
      this.#rowsByText.delete(text);
    }
    this.#rows.numbers[row * columns + older] = this.#free;
    this.#free = row;
    this.#size--;
    if (this.#done.size === 0) return undefined;
    const done = this.#done.get(row);
    this.#done.delete(row);
    return done;
  }

  #evict(): void {
    for (let bucket = this.#newest.length - 1; bucket >= 0; bucket--) {
      let row = this.#newest[bucket]!;
      if (row === none) continue;
      // Evict the oldest of the most transmitted.
      for (let next = row; next !== none; next = this.#rows.numbers[row * columns + older]!) {
        row = next;
      }
      this.#unlink(row);
      return this.#release(row)?.();
    }
  }
}
