/**
 * The subset of MessagePack that memberlist's and Serf's messages use.
 *
 * A message is one map with string keys. Its values are unsigned integers, booleans, bytes and nil;
 * Serf adds lists, large maps, 64-bit integers, doubles and strings. Go's old codec writes all
 * bytes and strings in the raw family (fixraw, raw 16, raw 32), so the writer does too. The reader
 * also accepts the newer bin and str. A general codec would allocate an object and strings for each
 * message; this reader allocates nothing, and its caller compares keys in place. Every length is
 * checked against the available bytes.
 */
import { decodeUtf8, utf8Length, writeUtf8 } from "../../utf8.ts";

/** Thrown for malformed input. */
export class WireError extends Error {
  /** True if more bytes could make the input valid. */
  readonly incomplete: boolean;

  /** Creates the error. */
  constructor(message: string, incomplete = false) {
    super(message);
    this.name = "WireError";
    this.incomplete = incomplete;
  }
}

const maxDepth = 8;
const maxSkipped = 4096;
const doubleBytes = new Uint8Array(8);

/** Reads values one after the other. Every method throws {@linkcode WireError}. */
export class MsgpackReader {
  bytes: Uint8Array = empty;
  /** Where the next value starts. */
  at = 0;
  /** Where reading must stop. */
  end = 0;
  /** The range of the last string or byte value that was read. */
  from = 0;
  to = 0;

  /** Starts over on other bytes. */
  reset(bytes: Uint8Array, start = 0, end: number = bytes.length): this {
    this.bytes = bytes;
    this.at = start;
    this.end = end;
    return this;
  }

  /** The number of entries of a map. */
  map(): number {
    const type = this.#u8();
    if ((type & 0xf0) === 0x80) return type & 0x0f;
    if (type === 0xde) return this.#u16();
    throw new WireError(`expected a map, found 0x${type.toString(16)}`);
  }

  /** An unsigned integer of at most 32 bits, or nil for 0. */
  uint(): number {
    const type = this.#u8();
    if (type < 0x80) return type;
    switch (type) {
      case 0xc0:
        return 0;
      case 0xcc:
      case 0xd0: {
        const value = this.#u8();
        if (type === 0xcc || value < 0x80) return value;
        break;
      }
      case 0xcd:
      case 0xd1: {
        const value = this.#u16();
        if (type === 0xcd || value < 0x8000) return value;
        break;
      }
      case 0xce:
      case 0xd2: {
        const value = this.#u32();
        if (type === 0xce || value < 0x80000000) return value;
        break;
      }
      case 0xcf:
      case 0xd3:
        if (this.#u32() === 0) return this.#u32();
    }
    throw new WireError("expected an unsigned integer of at most 32 bits");
  }

  /** A boolean, or nil for false. */
  bool(): boolean {
    const type = this.#u8();
    if (type === 0xc3) return true;
    if (type === 0xc2 || type === 0xc0) return false;
    throw new WireError("expected a boolean");
  }

  /**
   * Reads a string or byte value of any family, or nil as empty, and sets `from` and `to` to its
   * range. Returns its length, which must not exceed `max`.
   */
  raw(max = Infinity): number {
    const length = this.rawLength();
    if (length > this.end - this.at) throw new WireError("bytes reach beyond the end", true);
    if (length > max) throw new WireError(`${length} bytes, at most ${max}`);
    this.from = this.at;
    this.at += length;
    this.to = this.at;
    return length;
  }

  /**
   * Reads only the length of a string or byte value. Its bytes start at `at`, and need not have
   * arrived yet.
   */
  rawLength(): number {
    const type = this.#u8();
    if ((type & 0xe0) === 0xa0) return type & 0x1f;
    switch (type) {
      case 0xc0:
        return 0;
      case 0xc4:
      case 0xd9:
        return this.#u8();
      case 0xc5:
      case 0xda:
        return this.#u16();
      case 0xc6:
      case 0xdb:
        return this.#u32();
    }
    throw new WireError(`expected bytes, found 0x${type.toString(16)}`);
  }

  /** A copy of bytes or text. @throws WireError if they are more than `max`. */
  copy(max: number): Uint8Array {
    return this.raw(max) === 0 ? empty : this.bytes.slice(this.from, this.to);
  }

  /** Skips a nil and returns true, if one is next. */
  nil(): boolean {
    if (this.bytes[this.at] !== 0xc0 || this.at >= this.end) return false;
    this.at++;
    return true;
  }

  /** The number of entries of a map of any size, at most `max`; nil is none. */
  entries(max: number): number {
    return this.#count(0x80, 0xde, max, "map");
  }

  /** The number of items of a list of any size, at most `max`; nil is none. */
  items(max: number): number {
    return this.#count(0x90, 0xdc, max, "list");
  }

  /**
   * An unsigned integer of up to 64 bits, or nil for 0. Values above 2^53 are rounded, which
   * suffices to reject them.
   */
  uint64(): number {
    const type = this.bytes[this.at];
    if (type !== 0xcf && type !== 0xd3) return this.uint();
    if (type === 0xd3 && this.bytes[this.at + 1]! >= 0x80) throw new WireError("a negative number");
    this.#skipBytes(1);
    return this.#u32() * 2 ** 32 + this.#u32();
  }

  /** A signed integer of up to 64 bits, rounded above 2^53; nil for 0. */
  int64(): number {
    const type = this.at < this.end ? this.bytes[this.at]! : 0;
    if (type >= 0xe0) {
      this.at++;
      return type - 0x100;
    }
    if (type < 0xd0 || type > 0xd3) return this.uint64();
    const size = 1 << type - 0xd0;
    const negative = this.bytes[this.at + 1]! >= 0x80;
    if (!negative) return this.uint64();
    if (this.end - this.at < 1 + size) throw new WireError("a number is cut off", true);
    // The complement, so that small numbers stay exact.
    let value = 0;
    for (let i = 1; i <= size; i++) value = value * 256 + (0xff - this.bytes[this.at + i]!);
    this.at += 1 + size;
    return -value - 1;
  }

  /** A floating-point number. Integers and nil are accepted too. */
  float(): number {
    const type = this.at < this.end ? this.bytes[this.at]! : -1;
    if (type !== 0xca && type !== 0xcb) return this.int64();
    const size = type === 0xca ? 4 : 8;
    if (this.end - this.at < 1 + size) throw new WireError("a number is cut off", true);
    const view = new DataView(this.bytes.buffer, this.bytes.byteOffset + this.at + 1, size);
    this.at += 1 + size;
    return size === 4 ? view.getFloat32(0) : view.getFloat64(0);
  }

  /** A valid UTF-8 string of at most `max` bytes; nil is empty. */
  text(max: number): string {
    this.raw(max);
    try {
      return decodeUtf8(this.bytes, this.from, this.to);
    } catch {
      throw new WireError("a string is not valid UTF-8");
    }
  }

  /** A string of at most `max` bytes, with malformed bytes replaced by U+FFFD. */
  looseText(max: number): string {
    this.raw(max);
    return looseUtf8(this.bytes.subarray(this.from, this.to));
  }

  /** True if the last value read equals this ASCII string. */
  is(text: string): boolean {
    const { bytes, from, to } = this;
    if (to - from !== text.length) return false;
    for (let i = 0; i < text.length; i++) {
      if (bytes[from + i] !== text.charCodeAt(i)) return false;
    }
    return true;
  }

  /**
   * Skips a key from {@linkcode encodedKey} and returns true, if it is next. This is a fast path
   * for keys in their usual order.
   */
  passKey(key: Uint8Array): boolean {
    const { bytes, at } = this;
    const { length } = key;
    if (length > this.end - at) return false;
    for (let i = 0; i < length; i++) if (bytes[at + i] !== key[i]) return false;
    this.at = at + length;
    return true;
  }

  /** Skips one value of any type, with bounded nesting. */
  skip(): void {
    let budget = maxSkipped;
    const skip = (depth: number): void => {
      if (depth > maxDepth || --budget < 0) throw new WireError("an unknown field is too complex");
      const type = this.#u8();
      if (type < 0x80 || type >= 0xe0 || type === 0xc0 || type === 0xc2 || type === 0xc3) return;
      if ((type & 0xe0) === 0xa0) return this.#skipBytes(type & 0x1f);
      let items: number;
      if ((type & 0xf0) === 0x80) items = 2 * (type & 0x0f);
      else if ((type & 0xf0) === 0x90) items = type & 0x0f;
      else if (type === 0xdc) items = this.#u16();
      else if (type === 0xdd) items = this.#u32();
      else if (type === 0xde) items = 2 * this.#u16();
      else if (type === 0xdf) items = 2 * this.#u32();
      else return this.#skipBytes(this.#size(type));
      for (let i = 0; i < items; i++) skip(depth + 1);
    };
    skip(0);
  }

  /** Returns the bytes to skip for a type that is neither a container nor fixed. */
  #size(type: number): number {
    if (type >= 0xd4 && type <= 0xd8) return 1 + (1 << type - 0xd4); // fixext
    switch (type) {
      case 0xc4:
      case 0xd9:
        return this.#u8();
      case 0xc5:
      case 0xda:
        return this.#u16();
      case 0xc6:
      case 0xdb:
        return this.#u32();
      case 0xc7:
        return this.#u8() + 1;
      case 0xc8:
        return this.#u16() + 1;
      case 0xc9:
        return this.#u32() + 1;
      case 0xcc:
      case 0xd0:
        return 1;
      case 0xcd:
      case 0xd1:
        return 2;
      case 0xca:
      case 0xce:
      case 0xd2:
        return 4;
      case 0xcb:
      case 0xcf:
      case 0xd3:
        return 8;
    }
    throw new WireError(`0x${type.toString(16)} is not a MessagePack type`);
  }

  #count(fixed: number, wide: number, max: number, what: string): number {
    if (this.nil()) return 0;
    const type = this.#u8();
    let count: number;
    if ((type & 0xf0) === fixed) count = type & 0x0f;
    else if (type === wide) count = this.#u16();
    else if (type === wide + 1) count = this.#u32();
    else throw new WireError(`expected a ${what}, found 0x${type.toString(16)}`);
    if (count > max) throw new WireError(`a ${what} of ${count}, at most ${max}`);
    // Each entry takes a byte at least: no loop runs longer than the bytes that pay for it.
    if (count > this.end - this.at) throw new WireError(`a ${what} reaches beyond the end`, true);
    return count;
  }

  #skipBytes(length: number): void {
    if (length > this.end - this.at) throw new WireError("a value reaches beyond the end", true);
    this.at += length;
  }

  #u8(): number {
    if (this.at >= this.end) throw new WireError("a value is missing", true);
    return this.bytes[this.at++]!;
  }

  #u16(): number {
    if (this.end - this.at < 2) throw new WireError("a number is cut off", true);
    return this.bytes[this.at++]! << 8 | this.bytes[this.at++]!;
  }

  #u32(): number {
    return this.#u16() * 0x10000 + this.#u16();
  }
}

/** A MessagePack writer with a growable, reusable buffer. */
export class MsgpackWriter {
  /** The buffer; its first `at` bytes are the output. */
  bytes: Uint8Array<ArrayBuffer>;
  /** The number of bytes written. */
  at = 0;

  /** Starts empty. */
  constructor(capacity = 512) {
    this.bytes = new Uint8Array(capacity);
  }

  /** Starts over. */
  reset(): this {
    this.at = 0;
    return this;
  }

  /** Returns a view of the output, valid until the next write. */
  view(): Uint8Array<ArrayBuffer> {
    return this.bytes.subarray(0, this.at);
  }

  /** Returns a copy of the output. */
  copy(): Uint8Array<ArrayBuffer> {
    return this.bytes.slice(0, this.at);
  }

  /** Writes one raw byte: a message type, or the header of a small map. */
  byte(value: number): this {
    this.#ensureCapacity(1);
    this.bytes[this.at++] = value;
    return this;
  }

  /** Two bytes, big-endian. */
  u16(value: number): this {
    this.#ensureCapacity(2);
    this.bytes[this.at++] = value >>> 8;
    this.bytes[this.at++] = value;
    return this;
  }

  /** Four bytes, big-endian. */
  u32(value: number): this {
    return this.u16(value >>> 16).u16(value & 0xffff);
  }

  /** Writes bytes without a header. */
  put(bytes: Uint8Array): this {
    const { length } = bytes;
    this.#ensureCapacity(length);
    // For a short message, a loop is faster than `set`.
    if (length > 64) this.bytes.set(bytes, this.at);
    else {
      const target = this.bytes;
      let i = 0;
      let at = this.at;
      for (; i + 4 <= length; i += 4, at += 4) {
        target[at] = bytes[i]!;
        target[at + 1] = bytes[i + 1]!;
        target[at + 2] = bytes[i + 2]!;
        target[at + 3] = bytes[i + 3]!;
      }
      for (; i < length; i++) target[at++] = bytes[i]!;
    }
    this.at += length;
    return this;
  }

  /** Writes a map header. */
  map(count: number): this {
    if (count < 16) return this.byte(0x80 | count);
    return count < 0x10000 ? this.byte(0xde).u16(count) : this.byte(0xdf).u32(count);
  }

  /** A key: ASCII of fewer than 32 characters. */
  key(text: string): this {
    this.#ensureCapacity(1 + text.length);
    this.bytes[this.at++] = 0xa0 | text.length;
    for (let i = 0; i < text.length; i++) this.bytes[this.at++] = text.charCodeAt(i);
    return this;
  }

  /** An unsigned integer of at most 32 bits, in its shortest form. */
  uint(value: number): this {
    if (value < 0x80) return this.byte(value);
    if (value < 0x100) return this.byte(0xcc).byte(value);
    if (value < 0x10000) return this.byte(0xcd).u16(value);
    return this.byte(0xce).u32(value);
  }

  /** Writes an array header. */
  items(count: number): this {
    if (count < 16) return this.byte(0x90 | count);
    return count < 0x10000 ? this.byte(0xdc).u16(count) : this.byte(0xdd).u32(count);
  }

  /** An unsigned integer up to 2^53, in its shortest form. */
  uint64(value: number): this {
    if (value < 0x1_0000_0000) return this.uint(value);
    return this.byte(0xcf).u32(Math.floor(value / 0x1_0000_0000)).u32(value % 0x1_0000_0000);
  }

  /** A double. */
  float(value: number): this {
    new DataView(doubleBytes.buffer).setFloat64(0, value);
    return this.byte(0xcb).put(doubleBytes);
  }

  /** Nil. */
  nil(): this {
    return this.byte(0xc0);
  }

  /** A boolean. */
  bool(value: boolean): this {
    return this.byte(value ? 0xc3 : 0xc2);
  }

  /** Writes bytes as Go's codec does. */
  raw(bytes: Uint8Array): this {
    this.rawHead(bytes.length);
    return this.put(bytes);
  }

  /** Like `raw`, but writes nil for empty input, as Go does for a nil slice. */
  rawOrNil(bytes: Uint8Array): this {
    return bytes.length === 0 ? this.byte(0xc0) : this.raw(bytes);
  }

  /** Writes a string as Go's codec does. */
  text(text: string): this {
    this.rawHead(utf8Length(text));
    this.#ensureCapacity(3 * text.length);
    this.at = writeUtf8(this.bytes, this.at, text);
    return this;
  }

  /** Writes only the header of `raw`; `length` bytes must follow. */
  rawHead(length: number): this {
    if (length < 32) return this.byte(0xa0 | length);
    if (length < 0x10000) return this.byte(0xda).u16(length);
    return this.byte(0xdb).u32(length);
  }

  #ensureCapacity(bytes: number): void {
    if (this.at + bytes <= this.bytes.length) return;
    const grown = new Uint8Array(Math.max(2 * this.bytes.length, this.at + bytes));
    grown.set(this.bytes.subarray(0, this.at));
    this.bytes = grown;
  }
}

/** No bytes. */
export const empty: Uint8Array<ArrayBuffer> = new Uint8Array(0);

/** Encodes a key, which must be ASCII and shorter than 32 characters. */
export function encodedKey(text: string): Uint8Array {
  return new MsgpackWriter(1 + text.length).key(text).copy();
}

/** Decodes untrusted bytes. If they are not valid UTF-8, each non-ASCII byte becomes U+FFFD. */
export function looseUtf8(bytes: Uint8Array): string {
  try {
    return decodeUtf8(bytes);
  } catch {
    let text = "";
    for (const byte of bytes) text += byte < 0x80 ? String.fromCharCode(byte) : "\ufffd";
    return text;
  }
}
