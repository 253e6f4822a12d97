/**
 * The stored rows that a host keeps in memory, for all its shards.
 *
 * It is a circular log with a lossy index, as in MICA (Lim et al., NSDI 2014). New entries
 * overwrite the oldest, and an old one that is used moves to the front. Both parts are typed
 * arrays, so the garbage collector has no work with them, and keys that collide cannot slow a
 * lookup.
 *
 *     entry = owner:i32 keyLength:i32 valueLength:i32 key:utf16 value padding
 *
 * A lookup goes from the key's hash to a bucket of _slots_, from a slot to a _position_, and from
 * that to an _offset_ in the log. Overwriting needs no update of the index: a slot whose position
 * is more than the log's size behind its end is simply dead. A row that is known not to exist is
 * cached too, without a value.
 */
import { hashText, score } from "@mycnet/protocols/balancing";
import type { Row } from "@mycnet/protocols/sessions";
import { copyOf } from "../../../../../core/mod.ts";
import { recordMark } from "../../rows/row_order.ts";

const headerBytes = 12;
/** The positions of the header's fields, in 32-bit words. The owner is the first. */
const keyLengthWord = 1;
const valueLengthWord = 2;
/** The padding lets most new versions of a row take the place of the old one. */
const alignment = 16;
/** The value length of a row that is known not to exist. */
const absent = -1;
/**
 * The position in an unused slot, and the result of a search that finds nothing. As -Infinity, it
 * is never live, and is the first to be replaced in its bucket.
 */
const none = -Infinity;
const slotsPerBucket = 8;
/** The index has one slot for this many bytes of the log. */
const bytesPerSlot = 128;
const initialBytes = 16 * 1024;
/** Growing blocks the event loop for as long as the copy takes, and unused pages take no memory. */
const growthFactor = 8;
/** A count of the records looks at no more slots, so that it does not block the event loop. */
const maxCountedSlots = 512 * 1024;
/** The first character of the key of a _record_, the main row of a session. */
const recordMarkUnit = recordMark.charCodeAt(0);

/** Rows by _owner_, a number that stands for a shard's copy, and key. It grows up to a limit. */
export class RowCache {
  readonly #maxBytes: number;
  /** Three views of the log: for values, for keys and for headers. */
  #bytes = new Uint8Array();
  #units = new Uint16Array();
  #words = new Int32Array();
  /**
   * The number of bytes ever appended. An entry's _position_ is this number at its append, and its
   * _offset_ in the log is that modulo the log's size.
   */
  #end = 0;
  /** The index: a hash and a position for each _slot_. A key maps to one bucket of slots. */
  #hashes = new Uint32Array();
  #positions = new Float64Array();
  #lastOwner = 0;
  /** Caches the number of records of each owner, until the next change. */
  #recordCounts: Map<number, number> | undefined;

  constructor(maxBytes: number) {
    this.#maxBytes = aligned(maxBytes);
  }

  /** Returns an owner that has no rows. */
  newOwner(): number {
    this.#lastOwner++;
    return this.#lastOwner;
  }

  /** True if it has a row, which then counts as used. */
  touch(owner: number, key: string): boolean {
    return this.#findAndRefresh(owner, key) !== none;
  }

  /** Returns a copy of a row, which then counts as used. */
  get(owner: number, key: string): Row | undefined {
    const offset = this.#findAndRefresh(owner, key);
    if (offset === none) return undefined;
    const length = this.#valueLengthAt(offset);
    if (length === absent) return { key, value: undefined, due: 0 };
    const start = offset + headerBytes + 2 * key.length;
    return { key, value: copyOf(this.#bytes.subarray(start, start + length)), due: 0 };
  }

  /** True if it has a row with a value. That does not count as a use. */
  hasValue(owner: number, key: string): boolean {
    const slot = this.#find(owner, key);
    return slot !== none && this.#valueLengthAt(this.#offsetOf(slot)) !== absent;
  }

  /** Adds or replaces a row. A row larger than a quarter of the log is evicted instead. */
  set(owner: number, { key, value }: Row): void {
    const size = entryBytes(key.length, value?.length ?? 0);
    const offset = this.#placeFor(owner, key, size);
    this.#recordCounts = undefined;
    if (offset === none) return;
    this.#words[offset / 4] = owner;
    this.#words[offset / 4 + keyLengthWord] = key.length;
    this.#words[offset / 4 + valueLengthWord] = value?.length ?? absent;
    const keyStart = (offset + headerBytes) / 2;
    for (let at = 0; at < key.length; at++) this.#units[keyStart + at] = key.charCodeAt(at);
    if (value !== undefined) this.#bytes.set(value, offset + headerBytes + 2 * key.length);
  }

  delete(owner: number, key: string): void {
    const slot = this.#find(owner, key);
    if (slot === none) return;
    this.#positions[slot] = none;
    this.#recordCounts = undefined;
  }

  /** Counts the records that an owner has. Above 64 MiB, that is an estimate from a sample. */
  countRecords(owner: number): number {
    this.#recordCounts ??= this.#countAllRecords();
    return Math.round(this.#recordCounts.get(owner) ?? 0);
  }

  #countAllRecords(): Map<number, number> {
    const counts = new Map<number, number>();
    const slots = Math.min(this.#positions.length, maxCountedSlots);
    const weight = this.#positions.length / slots;
    for (let slot = 0; slot < slots; slot++) {
      if (!this.#isLive(slot)) continue;
      const offset = this.#offsetOf(slot);
      const owner = this.#ownerAt(offset);
      const isRecord = this.#keyLengthAt(offset) > 0 &&
        this.#units[(offset + headerBytes) / 2] === recordMarkUnit;
      const exists = this.#valueLengthAt(offset) !== absent;
      if (isRecord && exists) counts.set(owner, (counts.get(owner) ?? 0) + weight);
    }
    return counts;
  }

  /** Returns the offset of a row's entry, after moving it to the front if it is old. */
  #findAndRefresh(owner: number, key: string): number {
    const slot = this.#find(owner, key);
    if (slot === none) return none;
    const offset = this.#offsetOf(slot);
    if (!this.#isOld(slot)) return offset;
    const size = this.#sizeAt(offset);
    this.#positions[slot] = none;
    const moved = this.#append(this.#hashes[slot], size);
    this.#bytes.copyWithin(moved, offset, offset + size);
    return moved;
  }

  /** Returns the offset for a row's new entry, which replaces any other. */
  #placeFor(owner: number, key: string, size: number): number {
    const slot = this.#find(owner, key);
    if (slot !== none) {
      const offset = this.#offsetOf(slot);
      if (size <= this.#sizeAt(offset) && !this.#isOld(slot)) return offset;
      this.#positions[slot] = none;
    }
    return size > this.#maxBytes / 4 ? none : this.#append(hashOf(owner, key), size);
  }

  /** Returns the slot of a row. */
  #find(owner: number, key: string): number {
    if (this.#end === 0) return none;
    const hash = hashOf(owner, key);
    const first = this.#bucketOf(hash);
    for (let slot = first; slot < first + slotsPerBucket; slot++) {
      if (this.#hashes[slot] !== hash || !this.#isLive(slot)) continue;
      if (this.#isEntryOf(this.#offsetOf(slot), owner, key)) return slot;
    }
    return none;
  }

  #isEntryOf(offset: number, owner: number, key: string): boolean {
    if (
      this.#ownerAt(offset) !== owner || this.#keyLengthAt(offset) !== key.length
    ) {
      return false;
    }
    const keyStart = (offset + headerBytes) / 2;
    for (let at = 0; at < key.length; at++) {
      if (this.#units[keyStart + at] !== key.charCodeAt(at)) return false;
    }
    return true;
  }

  /** Takes room at the front of the log, adds it to the index, and returns its offset. */
  #append(hash: number, size: number): number {
    while (this.#end + size > this.#bytes.length && this.#bytes.length < this.#maxBytes) {
      this.#grow();
    }
    const leftBytes = this.#bytes.length - this.#end % this.#bytes.length;
    if (size > leftBytes) this.#end += leftBytes; // An entry never wraps around the log's end.
    const position = this.#end;
    this.#end += size;
    this.#addToIndex(hash, position);
    this.#recordCounts = undefined;
    return position % this.#bytes.length;
  }

  /** Adds a position to the index, in place of the oldest slot of its bucket. */
  #addToIndex(hash: number, position: number): void {
    const first = this.#bucketOf(hash);
    let oldest = first;
    for (let slot = first + 1; slot < first + slotsPerBucket; slot++) {
      if (this.#positions[slot] < this.#positions[oldest]) oldest = slot;
    }
    this.#hashes[oldest] = hash;
    this.#positions[oldest] = position;
  }

  /** Enlarges the log. It has not wrapped around yet, so all positions stay valid. */
  #grow(): void {
    const wanted = Math.max(initialBytes, growthFactor * this.#bytes.length);
    const length = Math.min(this.#maxBytes, wanted);
    const old = this.#bytes;
    // `transferToFixedLength` would write to every page.
    const buffer = new ArrayBuffer(length);
    this.#bytes = new Uint8Array(buffer);
    this.#bytes.set(old);
    // This frees the old buffer now, without waiting for the garbage collector.
    old.buffer.transfer(0);
    this.#units = new Uint16Array(buffer);
    this.#words = new Int32Array(buffer);
    const hashes = this.#hashes;
    const positions = this.#positions;
    const slots = slotsPerBucket * Math.ceil(length / bytesPerSlot / slotsPerBucket);
    this.#hashes = new Uint32Array(slots);
    this.#positions = new Float64Array(slots).fill(none);
    positions.forEach((position, slot) => {
      if (position !== none) this.#addToIndex(hashes[slot], position);
    });
  }

  #bucketOf(hash: number): number {
    return hash % (this.#hashes.length / slotsPerBucket) * slotsPerBucket;
  }

  /** True if a slot is in use, and the log has not overwritten its entry. */
  #isLive(slot: number): boolean {
    return this.#positions[slot] >= this.#end - this.#maxBytes;
  }

  /** True for the oldest quarter of the log. Moving newer entries would fill it with duplicates. */
  #isOld(slot: number): boolean {
    return this.#positions[slot] < this.#end - 0.75 * this.#maxBytes;
  }

  #offsetOf(slot: number): number {
    return this.#positions[slot] % this.#bytes.length;
  }

  #ownerAt(offset: number): number {
    return this.#words[offset / 4];
  }

  #keyLengthAt(offset: number): number {
    return this.#words[offset / 4 + keyLengthWord];
  }

  #valueLengthAt(offset: number): number {
    return this.#words[offset / 4 + valueLengthWord];
  }

  #sizeAt(offset: number): number {
    return entryBytes(
      this.#keyLengthAt(offset),
      Math.max(0, this.#valueLengthAt(offset)),
    );
  }
}

function hashOf(owner: number, key: string): number {
  return score(hashText(key), owner);
}

function entryBytes(keyLength: number, valueLength: number): number {
  return aligned(headerBytes + 2 * keyLength + valueLength);
}

function aligned(bytes: number): number {
  return Math.ceil(bytes / alignment) * alignment;
}
