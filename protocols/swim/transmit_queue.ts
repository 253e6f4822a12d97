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

import { PlaceIndex } from "./place_index.ts";

/**
 * The columns of a row: the key if it is a number, the next older and next newer row in its bucket,
 * and the transmit count.
 */
const [keyed, older, newer, sent, linksEach] = [0, 1, 2, 3, 4] as const;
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
  readonly #rows = { numbers: new Int32Array(), each: linksEach };
  /** The head of the free list, which is linked through the `older` column. */
  #free: number = none;
  /** The newest row of each bucket. */
  readonly #newest: number[] = [];
  readonly #index: PlaceIndex = new PlaceIndex();
  /** The rows by string key. String keys are rare. */
  readonly #placesByText: Map<string, number> = new Map();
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
    return this.#placeOf(key) >= 0;
  }

  /**
   * Queues a broadcast without copying it, and replaces any with the same key. `done` is called
   * once, when it reaches the retransmit limit, is replaced or is evicted.
   */
  add(bytes: Uint8Array, key?: number | string, done?: () => void): void {
    if (key !== undefined) this.remove(key);
    if (this.#size >= this.#maxEntries) this.#evict();
    const place = this.#take();
    this.#bytes[place] = bytes;
    if (done !== undefined) this.#done.set(place, done);
    this.#rows.numbers[place * linksEach + keyed] = typeof key === "number" ? key : none;
    if (typeof key === "number") this.#index.add(this.#rows, place);
    else if (key !== undefined) {
      this.#texts.set(place, key);
      this.#placesByText.set(key, place);
    }
    this.#enter(place, 0);
    this.#size++;
  }

  /** Removes the broadcast with this key. */
  remove(key: number | string): void {
    const place = this.#placeOf(key);
    if (place < 0) return;
    this.#leave(place);
    this.#release(place)?.();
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
      let place = this.#newest[bucket]!;
      while (place !== none) {
        if (taken.length >= maxCount || misses >= maxMisses || free <= overhead) {
          this.#moveUp(limit);
          return bytes - free;
        }
        const next = this.#rows.numbers[place * linksEach + older]!;
        const rumour = this.#bytes[place]!;
        if (rumour.length + overhead > free) misses++;
        else {
          free -= rumour.length + overhead;
          into.push(rumour);
          this.#leave(place);
          taken.push(place);
        }
        place = next;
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
    this.#placesByText.clear();
    this.#size = 0;
  }

  /** Returns the row of a key, or -1. */
  #placeOf(key: number | string): number {
    return typeof key === "number"
      ? this.#index.find(this.#rows, key)
      : this.#placesByText.get(key) ?? none;
  }

  /** Moves the taken rows to their next bucket, in reverse, so that the newest stays the newest. */
  #moveUp(limit: number): void {
    const taken = this.#taken;
    let finished: (() => void)[] | undefined;
    while (taken.length > 0) {
      const place = taken.pop()!;
      const times = this.#rows.numbers[place * linksEach + sent]! + 1;
      if (times < limit) {
        this.#enter(place, times);
        continue;
      }
      const done = this.#release(place);
      if (done !== undefined) (finished ??= []).push(done);
    }
    while (this.#newest.length > 0 && this.#newest.at(-1) === none) this.#newest.pop();
    // Last, because `done` may add to the queue.
    for (const done of finished ?? []) done();
  }

  /** Allocates a row. */
  #take(): number {
    const place = this.#free;
    if (place !== none) {
      this.#free = this.#rows.numbers[place * linksEach + older]!;
      return place;
    }
    const added = this.#bytes.push(undefined) - 1;
    if (this.#rows.numbers.length <= added * linksEach) {
      const grown = new Int32Array(Math.max(8, Math.ceil(added * 1.5)) * linksEach);
      grown.set(this.#rows.numbers);
      this.#rows.numbers = grown;
    }
    return added;
  }

  /** Links a row as the newest of a bucket. */
  #enter(place: number, times: number): void {
    const newest = this.#newest;
    while (newest.length <= times) newest.push(none);
    const before = newest[times]!;
    const at = place * linksEach;
    this.#rows.numbers[at + older] = before;
    this.#rows.numbers[at + newer] = none;
    this.#rows.numbers[at + sent] = times;
    if (before !== none) this.#rows.numbers[before * linksEach + newer] = place;
    newest[times] = place;
  }

  /** Unlinks a row from its bucket. */
  #leave(place: number): void {
    const links = this.#rows.numbers;
    const at = place * linksEach;
    const [before, after] = [links[at + older]!, links[at + newer]!];
    if (before !== none) links[before * linksEach + newer] = after;
    if (after !== none) links[after * linksEach + older] = before;
    else this.#newest[links[at + sent]!] = before;
  }

  /** Frees an unlinked row. Returns its `done` callback, if any. */
  #release(place: number): (() => void) | undefined {
    this.#bytes[place] = undefined;
    if (this.#rows.numbers[place * linksEach + keyed] !== none) {
      this.#index.remove(this.#rows, place);
    }
    const text = this.#texts.size === 0 ? undefined : this.#texts.get(place);
    if (text !== undefined) {
      this.#texts.delete(place);
      this.#placesByText.delete(text);
    }
    this.#rows.numbers[place * linksEach + older] = this.#free;
    this.#free = place;
    this.#size--;
    if (this.#done.size === 0) return undefined;
    const done = this.#done.get(place);
    this.#done.delete(place);
    return done;
  }

  #evict(): void {
    for (let bucket = this.#newest.length - 1; bucket >= 0; bucket--) {
      let place = this.#newest[bucket]!;
      if (place === none) continue;
      // Evict the oldest of the most transmitted.
      for (let next = place; next !== none; next = this.#rows.numbers[place * linksEach + older]!) {
        place = next;
      }
      this.#leave(place);
      return this.#release(place)?.();
    }
  }
}
