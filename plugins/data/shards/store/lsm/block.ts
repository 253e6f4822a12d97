/**
 * A block: rows in the order of their keys, which is that of their UTF-8 bytes.
 *
 *     row = checksum:u32 keyHash:u32 valueLength:u32 keyLength:u16 flags:u8 [due:f64] key value
 *
 * Numbers are little-endian. Reads check a whole block at once. A row's own checksum, of all that
 * follows it, and its key's hash let a salvage keep the intact rows of a block and name the others.
 *
 * `due` is the time of the row's timer or expiry, and is stored only if it has one. The flags mark
 * a tombstone (`deleted`), an encrypted value (`sealed`), and the presence of `due`.
 */
import { crc32 } from "node:zlib";
import { hashText } from "@mycnet/protocols/balancing";
import { decodeUtf8, utf8Length, writeUtf8 } from "@mycnet/protocols/utf8";
import type { Row } from "@mycnet/protocols/sessions";
import { allocate, copyOf } from "../../../../../core/mod.ts";
import type { StoredRow } from "../database/checksums.ts";

/** The offsets of the fields in a row's header. The checksum is at 0. */
const hashOffset = 4;
const valueLengthOffset = 8;
const keyLengthOffset = 12;
const flagsOffset = 14;
const headerBytes = 15;
const dueBytes = 8;
const flags = { deleted: 1, sealed: 2, hasDue: 4 } as const;
/** V8 keeps arrays up to this size on its heap, unless they are copied from a view. */
const smallBytes = 64;
const noBytes = new Uint8Array();
/** For decoding `due` without allocating a view of each block. */
const scratch = new DataView(new ArrayBuffer(dueBytes));

/** A key in the forms in which it is looked up. */
export interface SearchKey {
  readonly bytes: Uint8Array;
  readonly hash: number;
}

/**
 * Encodes a key for one search. It shares a slab, since allocating would cost more than the search.
 */
export function keyBytes(key: string): Uint8Array {
  const bytes = allocate(utf8Length(key));
  writeUtf8(bytes, 0, key);
  return bytes;
}

/** Prepares a key for lookups. */
export function searchKey(key: string): SearchKey {
  return { bytes: keyBytes(key), hash: hashText(key) };
}

/**
 * Encodes rows as one block of any size, in the given order.
 * @param offset the number of bytes to leave free before the block.
 */
export function encodeRows(
  rows: readonly (Row & { readonly sealed?: number })[],
  offset = 0,
): Uint8Array {
  let size = offset;
  for (const { key, due, value } of rows) {
    size += headerBytes + (due > 0 ? dueBytes : 0) + utf8Length(key) + (value?.length ?? 0);
  }
  const block = new Uint8Array(size);
  const view = new DataView(block.buffer);
  let start = offset;
  for (const { key, due, sealed, value } of rows) {
    const keyStart = start + headerBytes + (due > 0 ? dueBytes : 0);
    const keyLength = writeUtf8(block, keyStart, key) - keyStart;
    const end = keyStart + keyLength + (value?.length ?? 0);
    if (keyLength > 0xffff) {
      throw new RangeError(`a row's key has ${keyLength} bytes`);
    }
    view.setUint32(start + hashOffset, hashText(key), true);
    view.setUint32(start + valueLengthOffset, value?.length ?? 0, true);
    view.setUint16(start + keyLengthOffset, keyLength, true);
    if (sealed) block[start + flagsOffset] |= flags.sealed;
    if (value === undefined) block[start + flagsOffset] |= flags.deleted;
    else block.set(value, keyStart + keyLength);
    if (due > 0) {
      block[start + flagsOffset] |= flags.hasDue;
      view.setFloat64(start + headerBytes, due, true);
    }
    view.setUint32(start, crc32(block.subarray(start + hashOffset, end)), true);
    start = end;
  }
  return block;
}

/** Reads a little-endian 32-bit number. */
export function uint32At(bytes: Uint8Array, at: number): number {
  return (bytes[at] | bytes[at + 1] << 8 | bytes[at + 2] << 16 |
    bytes[at + 3] << 24) >>> 0;
}

/** Compares two ranges of bytes, like a comparator of `sort`. */
export function compareBytes(
  a: Uint8Array,
  aStart: number,
  aEnd: number,
  b: Uint8Array,
  bStart: number,
  bEnd: number,
): number {
  const length = Math.min(aEnd - aStart, bEnd - bStart);
  for (let at = 0; at < length; at++) {
    const difference = a[aStart + at] - b[bStart + at];
    if (difference !== 0) return difference;
  }
  return (aEnd - aStart) - (bEnd - bStart);
}

/** Walks over the rows of consecutive blocks, and decodes only what is asked for. */
export class RowCursor {
  block: Uint8Array = noBytes;
  /** The number of the current block. */
  blockNumber: number;
  /** The bounds of the current row and of its key. */
  start = 0;
  end = 0;
  keyStart = 0;
  keyEnd = 0;
  readonly #read: (blockNumber: number) => Uint8Array;
  readonly #endBlock: number;

  /** Starts before the first row of block `from`, and ends before block `to`. */
  constructor(read: (blockNumber: number) => Uint8Array, from: number, to: number) {
    this.#read = read;
    this.blockNumber = from - 1;
    this.#endBlock = to;
  }

  /** Returns a cursor over one block. */
  static over(block: Uint8Array): RowCursor {
    return new RowCursor(() => block, 0, 1);
  }

  /** Moves to the next row. Returns false if there is none. */
  next(): boolean {
    while (this.end >= this.block.length) {
      if (this.blockNumber + 1 >= this.#endBlock) return false;
      this.block = this.#read(this.blockNumber + 1);
      this.blockNumber++;
      this.end = 0;
    }
    // The next row starts where the current one ends.
    const { block, end: start } = this;
    this.start = start;
    this.keyStart = start + headerBytes +
      (block[start + flagsOffset] & flags.hasDue ? dueBytes : 0);
    this.keyEnd = this.keyStart +
      (block[start + keyLengthOffset] | block[start + keyLengthOffset + 1] << 8);
    this.end = this.keyEnd + uint32At(block, start + valueLengthOffset);
    return true;
  }

  get key(): string {
    return decodeUtf8(this.block, this.keyStart, this.keyEnd);
  }

  get hash(): number {
    return uint32At(this.block, this.start + hashOffset);
  }

  /** True if the row is a tombstone, which hides the older versions of its key. */
  get isDeleted(): boolean {
    return (this.block[this.start + flagsOffset] & flags.deleted) !== 0;
  }

  get due(): number {
    const { block, start } = this;
    if ((block[start + flagsOffset] & flags.hasDue) === 0) return 0;
    for (let at = 0; at < dueBytes; at++) {
      scratch.setUint8(at, block[start + headerBytes + at]);
    }
    return scratch.getFloat64(0, true);
  }

  /** True if the row matches its checksum. */
  get isIntact(): boolean {
    const { block, start, end } = this;
    return end <= block.length &&
      crc32(block.subarray(start + hashOffset, end)) === uint32At(block, start);
  }

  /** Returns a copy of the row, or undefined for a tombstone. */
  row(key: string = this.key): StoredRow | undefined {
    if (this.isDeleted) return undefined;
    const { block, keyEnd, end } = this;
    if (end - keyEnd > smallBytes) return this.#rowWith(key, copyOf(block.subarray(keyEnd, end)));
    const value = new Uint8Array(end - keyEnd);
    for (let at = keyEnd; at < end; at++) value[at - keyEnd] = block[at];
    return this.#rowWith(key, value);
  }

  /** Like `row`, but its value is a view of the block. */
  view(key: string = this.key): StoredRow | undefined {
    if (this.isDeleted) return undefined;
    return this.#rowWith(key, this.block.subarray(this.keyEnd, this.end));
  }

  /** Compares the row's key with these bytes. */
  compareKey(key: Uint8Array): number {
    return compareBytes(this.block, this.keyStart, this.keyEnd, key, 0, key.length);
  }

  /** Compares the row's key with that of another cursor. */
  compare({ block, keyStart, keyEnd }: RowCursor): number {
    return compareBytes(this.block, this.keyStart, this.keyEnd, block, keyStart, keyEnd);
  }

  #rowWith(key: string, value: Uint8Array): StoredRow {
    const sealed = this.block[this.start + flagsOffset] & flags.sealed ? 1 : 0;
    return { key, due: this.due, sealed, value };
  }
}

/** Walks over the rows of consecutive blocks from the last to the first. */
export class BackwardCursor extends RowCursor {
  readonly #read: (blockNumber: number) => Uint8Array;
  /** The starts of the current block's rows that are still to come. */
  readonly #starts: number[] = [];

  /** Starts after the last row of block `from`. */
  constructor(read: (blockNumber: number) => Uint8Array, from: number) {
    super(read, 0, 0);
    this.#read = read;
    this.blockNumber = from + 1;
  }

  override next(): boolean {
    while (this.#starts.length === 0) {
      if (this.blockNumber === 0) return false;
      this.blockNumber--;
      this.block = this.#read(this.blockNumber);
      const rows = RowCursor.over(this.block);
      while (rows.next()) this.#starts.push(rows.start);
    }
    // The base class reads the row that starts at `end`.
    this.end = this.#starts.pop()!;
    return super.next();
  }
}

/** Returns a cursor at a key's row or tombstone in a block, if it has one. */
export function findInBlock(block: Uint8Array, key: SearchKey): RowCursor | undefined {
  const cursor = RowCursor.over(block);
  while (cursor.next()) {
    if (cursor.hash === key.hash && cursor.compareKey(key.bytes) === 0) {
      return cursor;
    }
  }
  return undefined;
}
