/**
 * A compact hash index from member ids to rows of numbers, each of which starts with its member's
 * id.
 *
 * A `Map` would be slower. The garbage collector must trace it, which is costly with ten thousand
 * views that each have a few maps of a hundred entries, and a lookup touches three places in
 * memory. Here an entry is a two-byte row number and the key is read from the row itself, so an
 * index of a hundred rows fits in eight cache lines. It uses open addressing with linear probing.
 * Removal shifts later entries back, so there are no tombstones.
 */

const minSlots = 16;
/**
 * The multiplier for Fibonacci hashing: 2^32 over the golden ratio (Knuth, volume 3, section 6.4).
 */
const fibonacciMultiplier = 0x9e3779b1;

/**
 * Rows of numbers, each starting with a member id. The caller owns them, and may move or widen
 * them.
 */
export interface Rows {
  /** The rows, one after the other. */
  readonly numbers: Int32Array;
  /** The width of a row. */
  readonly each: number;
}

/** Maps member ids to row numbers. */
export class RowIndex {
  /** Row numbers plus one, so that 0 marks a free slot. */
  #entries: Uint16Array | Uint32Array = noEntries;
  #shift = 32;
  #size = 0;

  /** Returns the row number of a member, or -1. */
  find(rows: Rows, id: number): number {
    if (this.#size === 0) return -1;
    const entries = this.#entries;
    const { numbers, each } = rows;
    const mask = entries.length - 1;
    for (let at = Math.imul(id, fibonacciMultiplier) >>> this.#shift;; at = at + 1 & mask) {
      const row = entries[at]! - 1;
      if (row < 0 || numbers[row * each] === id) return row;
    }
  }

  /** Indexes a row. It must already be written, and its member must have no other row. */
  add(rows: Rows, row: number): void {
    // Keep the table at most half full, so that probe sequences stay short.
    if (2 * (this.#size + 1) > this.#entries.length) this.#grow(rows);
    this.#size++;
    this.#put(rows, row);
  }

  /** Removes a row from the index. The row must still hold its member's id. */
  remove(rows: Rows, row: number): void {
    const entries = this.#entries;
    const mask = entries.length - 1;
    let gap = this.#slotOf(rows, row);
    this.#size--;
    for (let at = gap + 1 & mask; entries[at] !== 0; at = at + 1 & mask) {
      // Shift an entry into the gap, unless that would put it before its home slot.
      const home = this.#home(rows, entries[at]! - 1);
      if ((at - home & mask) < (at - gap & mask)) continue;
      entries[gap] = entries[at]!;
      gap = at;
    }
    entries[gap] = 0;
  }

  /** Updates the index before a row moves. */
  move(rows: Rows, from: number, to: number): void {
    this.#entries[this.#slotOf(rows, from)] = to + 1;
  }

  /** Removes all entries and releases their memory. */
  clear(): void {
    this.#entries = noEntries;
    this.#shift = 32;
    this.#size = 0;
  }

  /** Returns the slot that holds a row's entry. */
  #slotOf(rows: Rows, row: number): number {
    const entries = this.#entries;
    const mask = entries.length - 1;
    let at = this.#home(rows, row);
    while (entries[at] !== row + 1) at = at + 1 & mask;
    return at;
  }

  #home({ numbers, each }: Rows, row: number): number {
    return Math.imul(numbers[row * each]!, fibonacciMultiplier) >>> this.#shift;
  }

  #put(rows: Rows, row: number): void {
    const entries = this.#entries;
    const mask = entries.length - 1;
    let at = this.#home(rows, row);
    while (entries[at] !== 0) at = at + 1 & mask;
    entries[at] = row + 1;
  }

  #grow(rows: Rows): void {
    const old = this.#entries;
    const length = Math.max(minSlots, 2 * old.length);
    this.#entries = length < 1 << 16 ? new Uint16Array(length) : new Uint32Array(length);
    this.#shift = Math.clz32(length) + 1;
    for (const entry of old) if (entry !== 0) this.#put(rows, entry - 1);
  }
}

const noEntries: Uint16Array = new Uint16Array();
