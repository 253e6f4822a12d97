/** A set for values that are added and deleted thousands of times a second. See `ChurnMap`. */
import { ChurnMap } from "@mycnet/protocols/churn-map";

/** The part of `Set` that hot paths need. Iteration is in insertion order. */
export class ChurnSet<T> {
  readonly #map = new ChurnMap<T, T>();

  get size(): number {
    return this.#map.size;
  }

  /** An iteration that is under way may miss the value, and later deletions. */
  add(value: T): void {
    this.#map.set(value, value);
  }

  has(value: T): boolean {
    return this.#map.has(value);
  }

  /** Returns false if the set did not have the value. */
  delete(value: T): boolean {
    if (!this.#map.has(value)) return false;
    this.#map.delete(value);
    return true;
  }

  values(): MapIterator<T> {
    return this.#map.values();
  }

  [Symbol.iterator](): MapIterator<T> {
    return this.#map.values();
  }
}
