/**
 * A lazily sorted list of the keys that a memtable has in one group of rows, or among its records.
 * It lets a scan find a range without sorting all keys of the memtable.
 */
import { type RowRange, sortable } from "../../rows/row_order.ts";

/** Above this many new keys, sorting all is cheaper than inserting each. */
const maxInserted = 64;

/** Distinct keys. Reads put them in order, so a group that is only written costs no comparisons. */
export class GroupKeys {
  /** The first `#sortedCount` are in order. */
  readonly #keys: string[] = [];
  #sortedCount = 0;

  add(key: string): void {
    this.#keys.push(key);
  }

  /** Returns the keys of a range within the group, in order. */
  between({ after, before }: RowRange): string[] {
    const keys = this.#keys;
    if (this.#sortedCount < keys.length) this.#sort();
    const from = this.#countBelow(after);
    return keys.slice(keys[from] === after ? from + 1 : from, this.#countBelow(before));
  }

  #sort(): void {
    const keys = this.#keys;
    if (keys.length - this.#sortedCount > maxInserted) {
      keys.sort((a, b) => sortable(a) < sortable(b) ? -1 : 1);
    } else {
      const unsorted = keys.splice(this.#sortedCount);
      for (const key of unsorted) keys.splice(this.#countBelow(key), 0, key);
    }
    this.#sortedCount = keys.length;
  }

  #countBelow(key: string): number {
    const keys = this.#keys;
    const order = sortable(key);
    let low = 0;
    let high = keys.length;
    // Most ranges are open at their end, and most new entries are the latest.
    if (high === 0 || sortable(keys[high - 1]) < order) return high;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (sortable(keys[middle]) < order) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
