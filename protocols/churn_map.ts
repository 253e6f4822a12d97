/**
 * A map for entries that are added and deleted thousands of times a second.
 *
 * V8 replaces a `Map`'s table as deleted entries pile up, and the old table points to the new one.
 * Once one table has been promoted to the old generation, it keeps all later ones and their entries
 * alive until a full collection. Periodically starting a new `Map` cuts that chain. An
 * empty one has no `Map` at all, so the many that are used now and then promote nothing.
 * @module
 */

/** The fewest deletions between two renewals. */
const minDeletions = 64;

/** Stands for every empty map, and is never changed. */
const empty = new Map<never, never>();

/** The part of `Map` that hot paths need. Iteration is in insertion order. */
export class ChurnMap<K, V> {
  #map: Map<K, V> = empty;
  #deletions = 0;

  /** The number of entries. */
  get size(): number {
    return this.#map.size;
  }

  /** Returns true if the key has an entry. */
  has(key: K): boolean {
    return this.#map.has(key);
  }

  /** Returns the value of a key. */
  get(key: K): V | undefined {
    return this.#map.get(key);
  }

  /** Adds or replaces an entry. */
  set(key: K, value: V): void {
    if (this.#map === empty || this.#deletions >= minDeletions + 2 * this.#map.size) {
      this.#map = this.#map === empty ? new Map() : new Map(this.#map);
      this.#deletions = 0;
    }
    this.#map.set(key, value);
  }

  /** Removes an entry. This is safe during an iteration, unlike `set`. */
  delete(key: K): void {
    if (!this.#map.delete(key)) return;
    this.#deletions++;
    if (this.#map.size === 0) this.#map = empty;
  }

  /** Returns the keys. */
  keys(): MapIterator<K> {
    return this.#map.keys();
  }

  /** Returns the values. */
  values(): MapIterator<V> {
    return this.#map.values();
  }
}
