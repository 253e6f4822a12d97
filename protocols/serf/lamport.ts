/**
 * Lamport clocks (Lamport 1978) with bounded jumps, and a deduplication buffer by Lamport time.
 *
 * A clock is at least one ahead of every time that it has seen. One forged message with the maximum
 * time would leave no room to increment, and every member would then treat all later messages as
 * too old. So a message whose time is too far ahead is rejected. Push/pulls may jump further than
 * packets, because they need a connection and come first when a node joins.
 *
 * A node that may join could still advance one member's clock by several jumps, more than the
 * others accept at once. So a rejected push/pull still advances the clock by the maximum jump, and
 * members that keep synchronizing converge again.
 */

/** The largest Lamport time. Beyond it, increments are not exact. */
export const maxTime: number = Number.MAX_SAFE_INTEGER - 1;

/** A Lamport clock with a bounded witness. */
export class LamportClock {
  #time: number;

  /** Starts at `time`; by default at 1, so that a time of 0 is older than all. */
  constructor(time = 1) {
    this.#time = Math.min(Math.max(1, Math.floor(time)), maxTime);
  }

  /** The time of this node's next message. */
  get time(): number {
    return this.#time;
  }

  /** Returns the current time and increments the clock. */
  tick(): number {
    const time = this.#time;
    if (this.#time < maxTime) this.#time++;
    return time;
  }

  /** True if a remote time is at most `maxJump` ahead. */
  admits(time: number, maxJump: number): boolean {
    return time >= 0 && time < maxTime && time - this.#time <= maxJump;
  }

  /** Advances by at most `maxJump` towards a remote time that was too far ahead. */
  approach(time: number, maxJump: number): void {
    if (time < maxTime) this.witness(Math.min(time - 1, this.#time + maxJump - 1));
  }

  /** Advances past a remote time that was admitted. */
  witness(time: number): void {
    if (time >= this.#time) this.#time = Math.min(time + 1, maxTime);
  }
}

/** Items of one Lamport time. */
interface Slot<T> {
  readonly time: number;
  readonly items: T[];
}

/**
 * Deduplicates items by Lamport time.
 *
 * A ring buffer holds the items of the most recent times. An item older than the ring cannot be
 * checked and is rejected. So is an item before the minimum time, which a node sets to ignore the
 * past. The number of items is bounded too: the oldest times are evicted, and the minimum rises so
 * that they are not accepted again.
 */
export class LamportBuffer<T> {
  readonly #slots: (Slot<T> | undefined)[];
  readonly #maxItems: number;
  readonly #same: (a: T, b: T) => boolean;
  #minTime: number;
  #size = 0;

  /**
   * Keeps the last `times` Lamport times and at most `maxItems` items. `same` tests items for
   * equality.
   */
  constructor(times: number, maxItems: number, same: (a: T, b: T) => boolean, minTime = 0) {
    this.#slots = new Array<Slot<T> | undefined>(times).fill(undefined);
    this.#maxItems = Math.max(1, maxItems);
    this.#same = same;
    this.#minTime = minTime;
  }

  /** The number of buffered items. */
  get size(): number {
    return this.#size;
  }

  /** Treats all items before this time as old. */
  ignoreBefore(time: number): void {
    this.#minTime = Math.max(this.#minTime, time);
  }

  /** Adds an item. `clock` is the current Lamport time. */
  add(time: number, item: T, clock: number): "new" | "seen" | "old" {
    if (time < this.#minTime || time < clock - this.#slots.length) return "old";
    const at = time % this.#slots.length;
    let slot = this.#slots[at];
    if (slot?.time === time) {
      if (slot.items.some((other) => this.#same(other, item))) return "seen";
    } else {
      // The slot cannot hold a newer time: `time` would then have been rejected as old.
      this.#size -= slot?.items.length ?? 0;
      slot = this.#slots[at] = { time, items: [] };
    }
    while (this.#size >= this.#maxItems) this.#evictOldest();
    if (time < this.#minTime) return "old";
    slot.items.push(item);
    this.#size++;
    return "new";
  }

  /** Yields the buffered items, in no particular order. */
  *all(): IterableIterator<{ readonly time: number; readonly items: readonly T[] }> {
    for (const slot of this.#slots) if (slot !== undefined && slot.items.length > 0) yield slot;
  }

  #evictOldest(): void {
    let oldest = -1;
    for (let i = 0; i < this.#slots.length; i++) {
      const slot = this.#slots[i];
      if (slot === undefined || slot.items.length === 0) continue;
      if (oldest < 0 || slot.time < this.#slots[oldest]!.time) oldest = i;
    }
    if (oldest < 0) return;
    const slot = this.#slots[oldest]!;
    this.#size -= slot.items.length;
    this.#slots[oldest] = undefined;
    this.#minTime = Math.max(this.#minTime, slot.time + 1);
  }
}
