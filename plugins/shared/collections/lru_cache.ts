/**
 * A cache that is bounded by size and by age, and evicts the least recently used entries first.
 *
 * The order of use is a linked list. A Map's insertion order would do, but to find the first entry
 * V8 walks over all that were deleted before it: 10 µs for each use among 10,000 entries.
 */
import { ChurnMap } from "@mycnet/protocols/churn-map";

/** The bounds of an {@linkcode LruCache}. */
export interface LruLimits {
  readonly maxEntries: number;
  /** How long an entry is kept after its last use, in ms. */
  readonly maxAgeMs: number;
}

interface Entry<T> {
  readonly key: string;
  readonly value: T;
  usedAtMs: number;
  older: Entry<T> | undefined;
  newer: Entry<T> | undefined;
}

/** An LRU cache. `nowMs` is monotonic time, and is needed only where entries expire. */
export class LruCache<T> {
  /** Read at each use, so that the limits can be reconfigured. */
  limits: () => LruLimits;
  readonly #known = new ChurnMap<string, Entry<T>>();
  #oldest: Entry<T> | undefined;
  #newest: Entry<T> | undefined;

  /** @param limits a number is the maximum size of a cache whose entries do not expire. */
  constructor(limits: number | (() => LruLimits)) {
    this.limits = typeof limits === "number"
      ? () => ({ maxEntries: limits, maxAgeMs: Infinity })
      : limits;
  }

  /** Returns the value of a key, and marks it as used. */
  get(key: string, nowMs = 0): T | undefined {
    const expiredMs = nowMs - this.limits().maxAgeMs;
    while (this.#oldest !== undefined && this.#oldest.usedAtMs <= expiredMs) {
      this.delete(this.#oldest.key);
    }
    const entry = this.#known.get(key);
    if (entry === undefined) return undefined;
    entry.usedAtMs = nowMs;
    this.#unlink(entry);
    this.#append(entry);
    return entry.value;
  }

  /** Stores a value and returns it. */
  set(key: string, value: T, nowMs = 0): T {
    this.delete(key);
    const { maxEntries } = this.limits();
    while (this.#oldest !== undefined && this.#known.size >= maxEntries) {
      this.delete(this.#oldest.key);
    }
    const entry = { key, value, usedAtMs: nowMs, older: undefined, newer: undefined };
    this.#known.set(key, entry);
    this.#append(entry);
    return value;
  }

  delete(key: string): void {
    const entry = this.#known.get(key);
    if (entry === undefined) return;
    this.#known.delete(key);
    this.#unlink(entry);
    // A dead entry in the old generation would keep all newer ones alive.
    entry.older = undefined;
    entry.newer = undefined;
  }

  #append(entry: Entry<T>): void {
    entry.older = this.#newest;
    entry.newer = undefined;
    if (this.#newest === undefined) this.#oldest = entry;
    else this.#newest.newer = entry;
    this.#newest = entry;
  }

  #unlink({ older, newer }: Entry<T>): void {
    if (older === undefined) this.#oldest = newer;
    else older.newer = newer;
    if (newer === undefined) this.#newest = older;
    else newer.older = older;
  }
}
