/** A cache of blocks, which forgets the oldest first. */
import { ChurnMap } from "@mycnet/protocols/churn-map";

/** The estimated memory of an entry besides its bytes. */
const overheadBytes = 256;

/** Keeps blocks by their ids, up to a total size. */
export class BlockCache {
  readonly #maxBytes: number;
  readonly #entries = new ChurnMap<
    number,
    { readonly id: number; readonly block: Uint8Array }
  >();
  #bytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  get(id: number): Uint8Array | undefined {
    return this.#entries.get(id)?.block;
  }

  set(id: number, block: Uint8Array): void {
    this.delete(id);
    this.#entries.set(id, { id, block });
    this.#bytes += block.length + overheadBytes;
    if (this.#bytes <= this.#maxBytes) return;
    // Several at once, since finding the oldest entry takes a while after many deletions.
    for (const oldest of this.#entries.values()) {
      if (this.#bytes <= this.#maxBytes * 7 / 8) break;
      this.delete(oldest.id);
    }
  }

  delete(id: number): void {
    const block = this.get(id);
    if (block === undefined) return;
    this.#entries.delete(id);
    this.#bytes -= block.length + overheadBytes;
  }
}
