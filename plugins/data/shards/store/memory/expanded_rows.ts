/**
 * Bounds the memory of unwritten rows that a host's backups have rebuilt from differences
 * (replication/differences.ts).
 *
 * The log's limits count the bytes of entries, but a difference of 100 bytes may become a row of a
 * megabyte. A host that catches up would otherwise hold every changed row at once.
 */

/** A copy of a shard that has such rows. */
export interface ExpandingCopy {
  /**
   * Starts to store the rows. Returns a promise that never rejects, or none if the disk is stuck.
   */
  startFlush(): Promise<unknown> | undefined;
}

/** Counts the bytes by which rows exceed their entries, until they are stored. */
export class ExpandedRows {
  readonly #maxBytes: number;
  readonly #copies = new Map<ExpandingCopy, number>();
  #bytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** Returns the bytes that are counted for a copy. */
  bytesOf(copy: ExpandingCopy): number {
    return this.#copies.get(copy) ?? 0;
  }

  add(copy: ExpandingCopy, bytes: number): void {
    if (bytes > 0) this.#set(copy, this.bytesOf(copy) + bytes);
  }

  /** Stops counting some bytes of a copy, or all. */
  release(copy: ExpandingCopy, bytes: number = Infinity): void {
    this.#set(copy, Math.max(0, this.bytesOf(copy) - bytes));
  }

  /** Above the limit, starts the flushes and returns the promise of one. */
  untilRoom(): Promise<unknown> | undefined {
    if (this.#bytes <= this.#maxBytes) return undefined;
    return Array.from(this.#copies.keys(), (it) => it.startFlush()).find(Boolean);
  }

  #set(copy: ExpandingCopy, bytes: number): void {
    this.#bytes += bytes - this.bytesOf(copy);
    if (bytes === 0) this.#copies.delete(copy);
    else this.#copies.set(copy, bytes);
  }
}
