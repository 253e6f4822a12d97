/** A cache of SSTable blocks. It evicts in the order of insertion (FIFO). */
import { ChurnMap } from "@mycnet/protocols/churn-map";

/** The estimated memory of an entry besides its bytes. */
const overheadBytes = 256;

/** A cache slot. Keeping it saves later lookups, but does not keep an evicted block in memory. */
export interface CacheEntry {
  readonly id: number;
  /** Undefined once it has left the cache. */
  block: Uint8Array | undefined;
}

/** Keeps blocks by their ids, up to a total size. */
export class BlockCache {
  readonly #maxBytes: number;
  readonly #entries = new ChurnMap<number, CacheEntry>();
  #bytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  get(id: number): Uint8Array | undefined {
    return this.#entries.get(id)?.block;
  }

  entryOf(id: number): CacheEntry | undefined {
    return this.#entries.get(id);
  }

  set(id: number, block: Uint8Array): void {
    this.delete(id);
    this.#entries.set(id, { id, block });
    this.#bytes += block.length + overheadBytes;
    if (this.#bytes <= this.#maxBytes) return;
    // Evict an eighth at once, since finding the oldest entry is slow after many deletions.
    for (const oldest of this.#entries.values()) {
      if (this.#bytes <= this.#maxBytes * 7 / 8) break;
      this.delete(oldest.id);
    }
  }

  delete(id: number): void {
    const entry = this.#entries.get(id);
    if (entry?.block === undefined) return;
    this.#entries.delete(id);
    this.#bytes -= entry.block.length + overheadBytes;
    entry.block = undefined;
  }
}
