/**
 * The binary fields of log entries: counts as varints, numbers as 64-bit floats, and byte arrays
 * and strings with their length first.
 *
 * The general codec is not used here, because it creates a view of each byte array. A view makes
 * V8 allocate a buffer for a small array, which costs more than the rest of the decoding.
 */
import { spanIs } from "../bytes.ts";
import { decodeUtf8, utf8Length, writeUtf8 } from "../utf8.ts";

const initialBytes = 16 * 1024;
/** V8 keeps arrays up to this size on its heap, without a buffer. */
const smallBytes = 64;
const maxVarintBytes = 5;
const scratch = new DataView(new ArrayBuffer(8));
/** The latest result of `repeatedString`. Consecutive receipts mostly have the same client id. */
let lastRepeated: { readonly bytes: Uint8Array; readonly text: string } | undefined;

/** Copies a range of an array, which may be a `Buffer`. */
export function copyRange(bytes: Uint8Array, start: number, end: number): Uint8Array {
  const copy = new Uint8Array(end - start);
  if (copy.length > smallBytes) copy.set(bytes.subarray(start, end));
  else for (let at = start; at < end; at++) copy[at - start] = bytes[at]!;
  return copy;
}

/** Writes fields into a buffer that it reuses. */
export class FieldWriter {
  #bytes = new Uint8Array(initialBytes);
  #at = 0;

  start(): this {
    this.#at = 0;
    return this;
  }

  count(value: number): this {
    this.#reserve(maxVarintBytes);
    for (; value >= 0x80; value >>>= 7) this.#bytes[this.#at++] = value | 0x80;
    this.#bytes[this.#at++] = value;
    return this;
  }

  number(value: number): this {
    this.#reserve(8);
    scratch.setFloat64(0, value);
    for (let at = 0; at < 8; at++) this.#bytes[this.#at++] = scratch.getUint8(at);
    return this;
  }

  bytes(value: Uint8Array): this {
    this.count(value.length);
    this.#reserve(value.length);
    this.#bytes.set(value, this.#at);
    this.#at += value.length;
    return this;
  }

  string(value: string): this {
    const length = utf8Length(value);
    this.count(length);
    this.#reserve(length);
    writeUtf8(this.#bytes, this.#at, value);
    this.#at += length;
    return this;
  }

  /** Returns the written bytes, which are valid until the next `start`. */
  finish(): Uint8Array {
    const written = this.#bytes.subarray(0, this.#at);
    if (this.#bytes.length > initialBytes) this.#bytes = new Uint8Array(initialBytes);
    return written;
  }

  #reserve(length: number): void {
    if (this.#at + length <= this.#bytes.length) return;
    const larger = new Uint8Array(2 * (this.#at + length));
    larger.set(this.#bytes);
    this.#bytes = larger;
  }
}

/** Reads fields. Each method throws a `TypeError` if its field is truncated or invalid. */
export class FieldReader {
  readonly #bytes: Uint8Array;
  #at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  get isAtEnd(): boolean {
    return this.#at === this.#bytes.length;
  }

  get position(): number {
    return this.#at;
  }

  seek(position: number): this {
    this.#at = position;
    return this;
  }

  skipNumber(): void {
    this.#at += 8;
  }

  skipBytes(): void {
    this.#skip(this.count());
  }

  count(): number {
    // A count has at most four bytes, of seven bits each.
    for (let value = 0, shift = 0; shift < 28; shift += 7) {
      const byte = this.#bytes[this.#skip(1)]!;
      value |= (byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    throw this.#invalid();
  }

  number(): number {
    const start = this.#skip(8);
    for (let at = 0; at < 8; at++) scratch.setUint8(at, this.#bytes[start + at]!);
    const value = scratch.getFloat64(0);
    if (!Number.isFinite(value)) throw this.#invalid();
    return value;
  }

  integer(): number {
    const value = this.number();
    if (!Number.isSafeInteger(value)) throw this.#invalid();
    return value;
  }

  bytes(): Uint8Array {
    return copyRange(this.#bytes, this.#skip(this.count()), this.#at);
  }

  /** Like `bytes`, but returns a view. */
  view(): Uint8Array {
    return this.#bytes.subarray(this.#skip(this.count()), this.#at);
  }

  string(): string {
    return decodeUtf8(this.#bytes, this.#skip(this.count()), this.#at);
  }

  /** Like `string`, but faster if it equals the string that this method returned last. */
  repeatedString(): string {
    const start = this.#skip(this.count());
    if (lastRepeated === undefined || !spanIs(this.#bytes, start, this.#at, lastRepeated.bytes)) {
      const text = decodeUtf8(this.#bytes, start, this.#at);
      lastRepeated = { bytes: copyRange(this.#bytes, start, this.#at), text };
    }
    return lastRepeated.text;
  }

  /** Returns the position of the next `length` bytes, and moves past them. */
  #skip(length: number): number {
    if (this.#at + length > this.#bytes.length) throw this.#invalid();
    this.#at += length;
    return this.#at - length;
  }

  #invalid(): TypeError {
    return new TypeError(`a session log entry is malformed at byte ${this.#at}`);
  }
}
