/**
 * A map of rows that copies small values into shared chunks, as an arena does.
 *
 * A buffer for each row would cost several calls of the allocator, and the garbage collector would
 * trace those objects until the next flush. Chunks are append-only, so a value that was read stays
 * valid. When most of their bytes are replaced values, the live ones are copied to new chunks.
 */
import type { Row } from "@mycnet/protocols/sessions";

/** A reader that keeps a value also keeps its chunk, so chunks are small. */
const maxChunkBytes = 8 * 1024;
/** The first chunk is smaller still, since a host may have thousands of shards with a few rows. */
const minChunkBytes = 1024;
/** A packed value follows its length, which takes two bytes. */
const lengthBytes = 2;
const maxPackedBytes = minChunkBytes - lengthBytes;
/** The estimated memory of a row besides its key and value, if it is packed and if it is not. */
const packedOverheadBytes = 96;
const looseOverheadBytes = 256;
/** The position of a row without a value. */
const noValue = -1;

/**
 * The position of a packed value (chunk number × `maxChunkBytes` + offset), or a larger value
 * itself.
 */
type Slot = number | Uint8Array;

/** The latest row of each key, in no order. */
export class PackedRows {
  readonly #slots = new Map<string, Slot>();
  /** Only of the rows that have a due time. */
  readonly #dueTimes = new Map<string, number>();
  #chunks: Uint8Array[] = [];
  /** The number of used bytes in the last chunk. */
  #end = 0;
  #bytes = 0;
  /** The part of `#bytes` that replaced and deleted values take. */
  #garbageBytes = 0;

  /** The estimated memory that it takes. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The keys of the rows that have a due time, with that time. */
  get dueTimes(): ReadonlyMap<string, number> {
    return this.#dueTimes;
  }

  /** True if some row has no value. */
  get hasDeletions(): boolean {
    return this.#slots.values().some((it) => it === noValue);
  }

  has(key: string): boolean {
    return this.#slots.has(key);
  }

  get(key: string): Row | undefined {
    const slot = this.#slots.get(key);
    return slot === undefined ? undefined : this.#rowOf(key, slot);
  }

  keys(): IteratorObject<string> {
    return this.#slots.keys();
  }

  values(): Row[] {
    const rows: Row[] = [];
    this.#slots.forEach((slot, key) => rows.push(this.#rowOf(key, slot)));
    return rows;
  }

  /** Adds or replaces a row, whose value may be a view. Returns true if its key is new. */
  set({ key, value, due }: Row): boolean {
    const before = this.#slots.get(key);
    const slot = this.#slotFor(value);
    this.#slots.set(key, slot);
    if (due > 0) this.#dueTimes.set(key, due);
    else if (this.#dueTimes.size > 0) this.#dueTimes.delete(key);
    this.#bytes += key.length + this.#sizeOf(slot);
    if (before !== undefined) this.#release(key, before);
    return before === undefined;
  }

  delete(key: string): void {
    const slot = this.#slots.get(key);
    if (slot === undefined) return;
    this.#slots.delete(key);
    this.#dueTimes.delete(key);
    this.#release(key, slot);
  }

  #rowOf(key: string, slot: Slot): Row {
    const due = this.#dueTimes.size > 0 ? this.#dueTimes.get(key) ?? 0 : 0;
    if (typeof slot !== "number") return { key, value: slot, due };
    return { key, value: slot === noValue ? undefined : valueAt(this.#chunks, slot), due };
  }

  #slotFor(value: Uint8Array | undefined): Slot {
    if (value === undefined) return noValue;
    if (value.length <= maxPackedBytes) return this.#pack(value);
    // A view is copied, since it would keep its whole buffer alive without being counted.
    return value.length < value.buffer.byteLength ? new Uint8Array(value) : value;
  }

  #pack(value: Uint8Array): number {
    let chunk = this.#chunks.at(-1);
    if (chunk === undefined || this.#end + lengthBytes + value.length > chunk.length) {
      chunk = new Uint8Array(Math.min(maxChunkBytes, minChunkBytes * 2 ** this.#chunks.length));
      this.#chunks.push(chunk);
      this.#end = 0;
    }
    const start = this.#end;
    chunk[start] = value.length;
    chunk[start + 1] = value.length >> 8;
    chunk.set(value, start + lengthBytes);
    this.#end += lengthBytes + value.length;
    return (this.#chunks.length - 1) * maxChunkBytes + start;
  }

  #sizeOf(slot: Slot): number {
    if (typeof slot !== "number") return looseOverheadBytes + slot.length;
    return packedOverheadBytes + this.#packedBytesOf(slot);
  }

  #packedBytesOf(slot: Slot): number {
    if (typeof slot !== "number" || slot === noValue) return 0;
    return lengthBytes + lengthAt(this.#chunks, slot);
  }

  /** Notes that a slot is no longer used. Its part of a chunk stays until the next compaction. */
  #release(key: string, slot: Slot): void {
    const packedBytes = this.#packedBytesOf(slot);
    this.#bytes -= key.length + this.#sizeOf(slot) - packedBytes;
    this.#garbageBytes += packedBytes;
    const liveBytes = this.#bytes - this.#garbageBytes;
    if (this.#garbageBytes > liveBytes + maxChunkBytes) this.#compact();
  }

  #compact(): void {
    const chunks = this.#chunks;
    this.#chunks = [];
    this.#slots.forEach((slot, key) => {
      if (typeof slot !== "number" || slot === noValue) return;
      this.#slots.set(key, this.#pack(valueAt(chunks, slot)));
    });
    this.#bytes -= this.#garbageBytes;
    this.#garbageBytes = 0;
  }
}

function lengthAt(chunks: readonly Uint8Array[], position: number): number {
  const chunk = chunks[Math.floor(position / maxChunkBytes)];
  const start = position % maxChunkBytes;
  return chunk[start] | chunk[start + 1] << 8;
}

function valueAt(chunks: readonly Uint8Array[], position: number): Uint8Array {
  const start = position % maxChunkBytes + lengthBytes;
  const chunk = chunks[Math.floor(position / maxChunkBytes)];
  return chunk.subarray(start, start + lengthAt(chunks, position));
}
