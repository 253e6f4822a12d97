/** Sequential big-endian writing and reading of numbers and bytes. */

/** Appends values to a growing buffer. */
export class ByteWriter {
  #bytes: Uint8Array<ArrayBuffer>;
  #view: DataView;
  #at = 0;

  /** Creates a writer with an initial capacity in bytes. */
  constructor(capacity: number) {
    this.#bytes = new Uint8Array(capacity);
    this.#view = new DataView(this.#bytes.buffer);
  }

  /** The number of bytes written. */
  get size(): number {
    return this.#at;
  }

  /** Writes one byte. */
  byte(value: number): this {
    const at = this.#room(1); // Must come first, since it may replace the view.
    this.#view.setUint8(at, value);
    return this;
  }

  /** Writes an unsigned 32-bit integer. */
  length(value: number): this {
    const at = this.#room(4);
    this.#view.setUint32(at, value);
    return this;
  }

  /** Writes an integer up to 2^53-1 in eight bytes. */
  number(value: number): this {
    const at = this.#room(8);
    this.#view.setUint32(at, value / 2 ** 32);
    this.#view.setUint32(at + 4, value);
    return this;
  }

  /** Writes raw bytes, without a length. */
  bytes(value: Uint8Array): this {
    const at = this.#room(value.length);
    this.#bytes.set(value, at);
    return this;
  }

  /** Returns a view of the written bytes. */
  finish(): Uint8Array<ArrayBuffer> {
    return this.#bytes.subarray(0, this.#at);
  }

  #room(count: number): number {
    const at = this.#at;
    this.#at += count;
    if (this.#at > this.#bytes.length) {
      const grown = new Uint8Array(Math.max(this.#at, 2 * this.#bytes.length));
      grown.set(this.#bytes);
      this.#bytes = grown;
      this.#view = new DataView(grown.buffer);
    }
    return at;
  }
}

/**
 * Reads the output of a {@linkcode ByteWriter}. Invalid input throws a TypeError that names the
 * field.
 */
export class ByteReader {
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  #at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }

  /** The number of unread bytes. */
  get left(): number {
    return this.#bytes.length - this.#at;
  }

  /** Reads one byte, which must not exceed `max`. */
  byte(name: string, max = 0xff): number {
    const value = this.#view.getUint8(this.#take(1, name));
    if (value > max) throw new TypeError(`${name}: ${value} is above ${max}`);
    return value;
  }

  /** Reads an unsigned 32-bit integer, which must not exceed `max`. */
  length(name: string, max = 0xffff_ffff): number {
    const value = this.#view.getUint32(this.#take(4, name));
    if (value > max) throw new TypeError(`${name}: ${value} is above ${max}`);
    return value;
  }

  /** Reads an eight-byte integer from `min` to 2^53-1. */
  number(name: string, min = 0): number {
    const at = this.#take(8, name);
    const value = this.#view.getUint32(at) * 2 ** 32 + this.#view.getUint32(at + 4);
    if (Number.isSafeInteger(value) && value >= min) return value;
    throw new TypeError(`${name}: a whole number from ${min} to 2^53-1 expected`);
  }

  /** Returns a view of the next `count` bytes. */
  bytes(count: number, name: string): Uint8Array {
    const at = this.#take(count, name);
    return this.#bytes.subarray(at, at + count);
  }

  /** Throws if unread bytes remain. */
  end(): void {
    if (this.left > 0) throw new TypeError(`${this.left} bytes too many`);
  }

  #take(count: number, name: string): number {
    const at = this.#at;
    if (count > this.left) throw new TypeError(`${name}: truncated`);
    this.#at += count;
    return at;
  }
}
