/** The part of a shard's log that is in memory. */

/** Consecutive log entries, and the position that they follow. */
export interface EntryRun {
  /** The sequence number before the first entry. */
  readonly previous: number;
  /** The epoch of the entry at `previous`; 0 at the start of the log. */
  readonly previousEpoch: number;
  /** The epoch of each entry. */
  readonly epochs: readonly number[];
  /** The data of each entry. An empty one marks the start of an epoch. */
  readonly entries: readonly Uint8Array[];
}

/** The bytes counted for an entry in addition to its data. */
const overheadBytes = 32;
const released = new Uint8Array(0);

/** A window of log entries: those after `base`, up to `last`. */
export class EntryLog {
  #epochs: number[] = [];
  #entries: Uint8Array[] = [];
  /** The running total of bytes at the end of each entry. */
  #ends: number[] = [];
  /** The index of the entry after `base`. */
  #head = 0;
  #base = 0;
  #baseEpoch = 0;
  #baseEnd = 0;

  /** The sequence number before the first entry in memory. */
  get base(): number {
    return this.#base;
  }

  /** The sequence number of the last entry. */
  get last(): number {
    return this.#base + this.#entries.length - this.#head;
  }

  /** Returns the epoch at a position from `base` to `last`, and undefined for any other. */
  epochAt(sequence: number): number | undefined {
    if (sequence <= this.#base) return sequence === this.#base ? this.#baseEpoch : undefined;
    return this.#epochs[this.#indexOf(sequence)];
  }

  /** Returns an entry after `base`. */
  entryAt(sequence: number): Uint8Array {
    return this.#entries[this.#indexOf(sequence)];
  }

  /** Returns the size of the entries after `from` up to `to` that are in memory. */
  bytesBetween(from: number, to: number): number {
    return to <= from ? 0 : this.#endOf(to) - this.#endOf(from);
  }

  /** Appends an entry and returns its sequence number. */
  push(epoch: number, entry: Uint8Array): number {
    this.#ends.push(this.#endOf(this.last) + entry.length + overheadBytes);
    this.#epochs.push(epoch);
    this.#entries.push(entry);
    return this.last;
  }

  /** Returns the entries after `previous`: at most `maxBytes`, but at least one if there is one. */
  after(previous: number, maxBytes: number): EntryRun {
    const start = this.#indexOf(previous + 1);
    const limit = this.#endOf(previous) + maxBytes;
    let end = this.#entries.length;
    if (end > start && this.#ends[end - 1] > limit) {
      for (end = start + 1; this.#ends[end] <= limit;) end++;
    }
    return {
      previous,
      previousEpoch: this.epochAt(previous)!,
      epochs: this.#epochs.slice(start, end),
      entries: this.#entries.slice(start, end),
    };
  }

  /** Removes the entries after a position. */
  truncate(last: number): void {
    const length = this.#indexOf(last + 1);
    this.#epochs.length = this.#entries.length = this.#ends.length = length;
  }

  /** Releases the oldest entries, up to `limit` at most, until `keepBytes` or less precede it. */
  trim(limit: number, keepBytes: number): void {
    const kept = this.#endOf(limit) - keepBytes;
    while (this.#base < limit && this.#baseEnd < kept) {
      this.#baseEpoch = this.#epochs[this.#head];
      this.#baseEnd = this.#ends[this.#head];
      this.#entries[this.#head++] = released;
      this.#base++;
    }
    if (this.#head < 256 || this.#head * 2 < this.#entries.length) return;
    this.#epochs = this.#epochs.slice(this.#head);
    this.#entries = this.#entries.slice(this.#head);
    this.#ends = this.#ends.slice(this.#head);
    this.#head = 0;
  }

  /** Removes all entries and continues after the given position. */
  reset(base: number, baseEpoch: number): void {
    this.#epochs = [];
    this.#entries = [];
    this.#ends = [];
    this.#head = this.#baseEnd = 0;
    this.#base = base;
    this.#baseEpoch = baseEpoch;
  }

  #indexOf(sequence: number): number {
    return this.#head + sequence - this.#base - 1;
  }

  #endOf(sequence: number): number {
    return sequence <= this.#base ? this.#baseEnd : this.#ends[this.#indexOf(sequence)];
  }
}
