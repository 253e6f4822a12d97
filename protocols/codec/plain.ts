/**
 * The fast path of the codec, which encodes and decodes plain values without the library.
 *
 * Other values are passed to the library one at a time. On any error the fast path gives up
 * entirely, so that error messages are produced in one place (mod.ts).
 */
import { decodeUtf8 } from "../utf8.ts";
import { minPlatformLength, readAscii, writeAscii } from "./platform_text.ts";

/** Encodes a value that is not plain. Throws if it has no encoding. */
export type EncodeRest = (value: unknown) => Uint8Array;

/** Nested too deeply; the codec finds out where. */
const tooDeep = new Error("nested too deeply");

const initialBytes = 4096;
const { charCodeAt } = String.prototype;

/**
 * Encodes plain values: null, undefined, booleans, numbers, ASCII strings, byte arrays,
 * arrays and plain objects.
 *
 * The output is identical to the library's, at less than half the cost: strings are not measured
 * before they are written, no extension codec is consulted, and the buffer and its view are reused.
 */
export class PlainEncoder {
  readonly #rest: EncodeRest;
  readonly #maxDepth: number;
  readonly #keptBytes: number;
  #buffer = new ArrayBuffer(initialBytes);
  #bytes = new Uint8Array(this.#buffer);
  #view = new DataView(this.#buffer);
  #at = 0;
  #entered = false;

  /** @param keptBytes a buffer that has grown beyond this is not kept. */
  constructor(rest: EncodeRest, maxDepth: number, keptBytes: number) {
    this.#rest = rest;
    this.#maxDepth = maxDepth;
    this.#keptBytes = keptBytes;
  }

  /**
   * Returns the encoded value, valid until the next call. Returns undefined if the slow path is
   * needed, in a reentrant call from a getter inside the value.
   * @param copy if set, the caller may keep the bytes. It is called if they need a copy for that.
   * @throws what `rest` throws, or an error when nested too deeply.
   */
  encode(
    value: unknown,
    copy?: (bytes: Uint8Array) => Uint8Array<ArrayBuffer>,
  ): Uint8Array<ArrayBuffer> | undefined {
    if (this.#entered) return undefined;
    this.#entered = true;
    this.#at = 0;
    try {
      this.#value(value, 0);
      const bytes = new Uint8Array(this.#buffer, 0, this.#at);
      if (this.#bytes.length <= this.#keptBytes) return copy ? copy(bytes) : bytes;
      this.#renew(initialBytes); // Handing over a large buffer is cheaper than copying it.
      return copy && 2 * bytes.length < bytes.buffer.byteLength ? copy(bytes) : bytes;
    } finally {
      this.#entered = false;
    }
  }

  #value(value: unknown, depth: number): void {
    // Not a switch, which would call a function to find the type.
    if (typeof value === "string") this.#text(value);
    else if (typeof value === "number") this.#number(value);
    else if (typeof value === "object") this.#object(value, depth);
    else if (typeof value === "boolean") {
      this.#reserve(1);
      this.#bytes[this.#at++] = value ? 0xc3 : 0xc2;
    } else if (value === undefined) this.#undefined();
    else this.#other(value);
  }

  /** An extension of type 0 with one byte. */
  #undefined(): void {
    this.#reserve(3);
    this.#bytes[this.#at++] = 0xd4;
    this.#bytes[this.#at++] = 0;
    this.#bytes[this.#at++] = 0;
  }

  #object(value: object | null, depth: number): void {
    if (value === null) {
      this.#reserve(1);
      this.#bytes[this.#at++] = 0xc0;
      return;
    }
    if (Array.isArray(value)) {
      const { length } = value;
      if (depth >= this.#maxDepth && length > 0) throw tooDeep;
      this.#count(length, 0x90, 0xdc);
      for (let i = 0; i < length; i++) this.#value(value[i], depth + 1);
      return;
    }
    const prototype = Object.getPrototypeOf(value);
    if (prototype === Object.prototype || prototype === null) {
      return this.#map(value as Readonly<Record<string, unknown>>, depth);
    }
    if (prototype === Uint8Array.prototype) return this.#binary(value as Uint8Array);
    this.#other(value);
  }

  #map(value: Readonly<Record<string, unknown>>, depth: number): void {
    if (depth >= this.#maxDepth && Object.keys(value).length > 0) throw tooDeep;
    this.#reserve(1);
    const start = this.#at++;
    let count = 0;
    // Once a `for...in` here had met an integer key, V8 would compile and discard it for ever.
    for (const key of Object.keys(value)) {
      count++;
      if (key === "__proto__") throw needsSlowPath;
      this.#text(key);
      this.#value(value[key], depth + 1);
    }
    if (count < 16) this.#bytes[start] = 0x80 + count;
    else this.#widen(start, count);
  }

  /** Replaces the one byte reserved for a map's header with a longer header. */
  #widen(start: number, count: number): void {
    const end = this.#at;
    const more = count < 0x10000 ? 2 : 4;
    this.#reserve(more);
    this.#bytes.copyWithin(start + 1 + more, start + 1, end);
    this.#at = start;
    this.#count(count, 0x80, 0xde);
    this.#at = end + more;
  }

  /**
   * Writes an array or map header. `short` and `long` are the type bytes of the fix and 16-bit
   * forms.
   */
  #count(count: number, short: number, long: number): void {
    this.#reserve(5);
    const bytes = this.#bytes;
    if (count < 16) bytes[this.#at++] = short + count;
    else if (count < 0x10000) {
      bytes[this.#at++] = long;
      this.#view.setUint16(this.#at, count);
      this.#at += 2;
    } else {
      bytes[this.#at++] = long + 1;
      this.#view.setUint32(this.#at, count);
      this.#at += 4;
    }
  }

  #text(text: string): void {
    // V8 has a dozen string representations. After seeing five here, it does a megamorphic lookup
    // of `length` and `charCodeAt` per character, unless it knows the value's type and the
    // function.
    const { length } = `${text}`;
    if (length >= minPlatformLength) return this.#longText(text, length);
    this.#reserve(2 + length);
    const bytes = this.#bytes;
    let at = this.#at;
    if (length < 32) bytes[at++] = 0xa0 | length;
    else {
      bytes[at++] = 0xd9;
      bytes[at++] = length;
    }
    for (let i = 0; i < length; i++) {
      const unit = charCodeAt.call(text, i);
      // Not ASCII, so the length in the header is wrong. The bytes written so far are discarded.
      if (unit >= 0x80) return this.#other(text);
      bytes[at++] = unit;
    }
    this.#at = at;
  }

  #longText(text: string, length: number): void {
    const start = this.#at;
    this.#size(length, 0xd9);
    if (writeAscii(text, new Uint8Array(this.#buffer, this.#at, length))) this.#at += length;
    else {
      this.#at = start;
      this.#other(text);
    }
  }

  #number(value: number): void {
    this.#reserve(9);
    const bytes = this.#bytes;
    const at = this.#at;
    if ((value | 0) === value) {
      if (value >= 0) {
        if (value < 0x80) bytes[this.#at++] = value;
        else if (value < 0x100) {
          bytes[at] = 0xcc;
          bytes[at + 1] = value;
          this.#at += 2;
        } else if (value < 0x10000) {
          bytes[at] = 0xcd;
          bytes[at + 1] = value >> 8;
          bytes[at + 2] = value;
          this.#at += 3;
        } else this.#word(0xce, value);
      } else if (value >= -0x20) bytes[this.#at++] = value;
      else if (value >= -0x80) {
        bytes[at] = 0xd0;
        bytes[at + 1] = value;
        this.#at += 2;
      } else if (value >= -0x8000) {
        bytes[at] = 0xd1;
        bytes[at + 1] = value >> 8;
        bytes[at + 2] = value;
        this.#at += 3;
      } else this.#word(0xd2, value);
      return;
    }
    if (Number.isSafeInteger(value)) {
      if (value > 0 && value <= 0xffffffff) return this.#word(0xce, value);
      bytes[at] = value < 0 ? 0xd3 : 0xcf;
      this.#view.setUint32(at + 1, Math.floor(value / 0x1_0000_0000));
      this.#view.setUint32(at + 5, value);
    } else {
      bytes[at] = 0xcb;
      this.#view.setFloat64(at + 1, value);
    }
    this.#at += 9;
  }

  #word(head: number, value: number): void {
    this.#bytes[this.#at] = head;
    this.#view.setUint32(this.#at + 1, value);
    this.#at += 5;
  }

  #binary(value: Uint8Array): void {
    this.#size(value.length, 0xc4);
    this.#bytes.set(value, this.#at);
    this.#at += value.length;
  }

  /** Writes a header, and reserves its `length` bytes. `short` is the type byte of the 8-bit form. */
  #size(length: number, short: number): void {
    this.#reserve(5 + length);
    const bytes = this.#bytes;
    if (length < 0x100) {
      bytes[this.#at] = short;
      bytes[this.#at + 1] = length;
      this.#at += 2;
    } else if (length < 0x10000) {
      bytes[this.#at] = short + 1;
      this.#view.setUint16(this.#at + 1, length);
      this.#at += 3;
    } else this.#word(short + 2, length);
  }

  #other(value: unknown): void {
    const bytes = this.#rest(value);
    this.#reserve(bytes.length);
    this.#bytes.set(bytes, this.#at);
    this.#at += bytes.length;
  }

  #reserve(bytes: number): void {
    if (this.#at + bytes > this.#bytes.length) this.#grow(this.#at + bytes);
  }

  #grow(wanted: number): void {
    const old = this.#bytes;
    this.#renew(Math.max(wanted, 2 * old.length));
    this.#bytes.set(old.subarray(0, this.#at));
  }

  #renew(size: number): void {
    this.#buffer = new ArrayBuffer(size);
    this.#bytes = new Uint8Array(this.#buffer);
    this.#view = new DataView(this.#buffer);
  }
}

const scratch = new DataView(new ArrayBuffer(8));
const scratchBytes = new Uint8Array(scratch.buffer);
/** Longer strings are faster in the library, which uses the platform's decoder. */
const maxInlineDecodeLength = 200;
/** The size of the key cache, a power of two. */
const slots = 512;
/** The maximum length of a fixstr, in bytes. */
const maxKeyBytes = 31;

/** Signals that the slow path is needed. It is shared, since capturing a stack is expensive. */
const needsSlowPath = new Error("not plain, or not well-formed");

/** Decodes one value that is not plain. Throws if it is malformed. */
export type DecodeRest = (bytes: Uint8Array) => unknown;

/**
 * Decodes plain values: null, undefined, booleans, numbers, strings, byte arrays, arrays, and maps
 * with short string keys.
 *
 * One pass validates and decodes, at less than half the cost of `scan` plus the library. Keys are
 * cached, since the same few recur. Extensions and long strings are passed to the library. Other
 * input, such as a numeric key, throws. The result shares no memory with the input, unless views
 * are requested.
 */
export class PlainDecoder {
  readonly #rest: DecodeRest;
  readonly #maxDepth: number;
  /** Cached keys. Their bytes are stored too, since bytes compare faster than characters. */
  readonly #keys: string[] = new Array(slots).fill("");
  readonly #keyBytes = new Uint8Array(slots * maxKeyBytes);
  #bytes: Uint8Array = scratchBytes;
  #views = false;
  #at = 0;
  #end = 0;

  constructor(rest: DecodeRest, maxDepth: number) {
    this.#rest = rest;
    this.#maxDepth = maxDepth;
  }

  /**
   * Decodes one value.
   * @param views if true, byte arrays in the result may be views of the input.
   * @throws if the slow path is needed, and what `rest` throws.
   */
  decode(bytes: Uint8Array, views = false): unknown {
    this.#bytes = bytes;
    this.#views = views;
    this.#at = 0;
    this.#end = bytes.length;
    const value = this.#value(0);
    if (this.#at !== this.#end) throw needsSlowPath;
    return value;
  }

  #value(depth: number): unknown {
    if (this.#at >= this.#end) throw needsSlowPath;
    const head = this.#bytes[this.#at++]!;
    if (head < 0x80) return head;
    if (head < 0x90) return this.#map(head & 0x0f, depth);
    if (head < 0xa0) return this.#list(head & 0x0f, depth);
    if (head < 0xc0) return this.#text(head & 0x1f);
    if (head >= 0xe0) return head - 0x100;
    switch (head) {
      case 0xc0:
        return null;
      case 0xc2:
        return false;
      case 0xc3:
        return true;
      case 0xc4:
        return this.#binary(this.#uint(1));
      case 0xc5:
        return this.#binary(this.#uint(2));
      case 0xc6:
        return this.#binary(this.#uint(4));
      case 0xc7:
        return this.#other(1, this.#uint(1), 1);
      case 0xc8:
        return this.#other(2, this.#uint(2), 1);
      case 0xc9:
        return this.#other(4, this.#uint(4), 1);
      case 0xca:
        return this.#scratch(4).getFloat32(0);
      case 0xcb:
        return this.#scratch(8).getFloat64(0);
      case 0xcc:
        return this.#uint(1);
      case 0xcd:
        return this.#uint(2);
      case 0xce:
        return this.#uint(4);
      case 0xcf:
        return this.#scratch(8).getUint32(0) * 0x1_0000_0000 + scratch.getUint32(4);
      case 0xd0:
        return this.#scratch(1).getInt8(0);
      case 0xd1:
        return this.#scratch(2).getInt16(0);
      case 0xd2:
        return this.#scratch(4).getInt32(0);
      case 0xd3:
        return this.#scratch(8).getInt32(0) * 0x1_0000_0000 + scratch.getUint32(4);
      case 0xd4:
        if (this.#bytes[this.#at] === 0 && this.#bytes[this.#at + 1] === 0) {
          this.#at += 2;
          return undefined;
        }
        return this.#other(0, 1, 1);
      case 0xd5:
      case 0xd6:
      case 0xd7:
      case 0xd8:
        return this.#other(0, 1 << (head - 0xd4), 1);
      case 0xd9: {
        const length = this.#uint(1);
        return length > maxInlineDecodeLength ? this.#other(1, length, 0) : this.#text(length);
      }
      case 0xda:
        return this.#other(2, this.#uint(2), 0);
      case 0xdb:
        return this.#other(4, this.#uint(4), 0);
      case 0xdc:
        return this.#list(this.#uint(2), depth);
      case 0xdd:
        return this.#list(this.#uint(4), depth);
      case 0xde:
        return this.#map(this.#uint(2), depth);
      case 0xdf:
        return this.#map(this.#uint(4), depth);
      default:
        throw needsSlowPath;
    }
  }

  #list(count: number, depth: number): unknown[] {
    this.#mayHold(count, count, depth);
    // Appending to an empty array allocates 17 slots. A large count is not trusted for
    // preallocation.
    const list: unknown[] = count > 0 && count < 16 ? new Array(count) : [];
    for (let i = 0; i < count; i++) list[i] = this.#value(depth + 1);
    return list;
  }

  #map(count: number, depth: number): Record<string, unknown> {
    this.#mayHold(count, 2 * count, depth);
    const map: Record<string, unknown> = {};
    for (let i = 0; i < count; i++) {
      const key = this.#key();
      map[key] = this.#value(depth + 1);
    }
    return map;
  }

  /** Throws if a container announces more values than there are bytes, or is nested too deeply. */
  #mayHold(count: number, values: number, depth: number): void {
    if (values > this.#end - this.#at || count > 0 && depth >= this.#maxDepth) throw needsSlowPath;
  }

  /** Reads a key, which must be a fixstr other than `__proto__`. */
  #key(): string {
    const bytes = this.#bytes;
    const head = bytes[this.#at++]!;
    if (!(head >= 0xa0 && head < 0xc0)) throw needsSlowPath;
    const length = head & 0x1f;
    const start = this.#skip(length);
    const slot = slotOf(bytes, start, length);
    const known = this.#keys[slot]!;
    const knownBytes = this.#keyBytes;
    const at = slot * maxKeyBytes;
    if (known.length === length) {
      let i = 0;
      while (i < length && knownBytes[at + i] === bytes[start + i]) i++;
      if (i === length) return known;
    }
    const key = textOf(bytes, start, length);
    if (key === "__proto__") throw needsSlowPath;
    // Only ASCII keys are cached, since the lookup compares a string's length with a byte count.
    if (key.length === length) {
      this.#keys[slot] = key;
      for (let i = 0; i < length; i++) knownBytes[at + i] = bytes[start + i]!;
    }
    return key;
  }

  #text(length: number): string {
    const bytes = this.#bytes;
    const start = this.#skip(length);
    if (length < minPlatformLength) return textOf(bytes, start, length);
    return readAscii(bytes, start, length) ??
      textOf(bytes, start, length);
  }

  #binary(length: number): Uint8Array {
    const start = this.#skip(length);
    // Avoids `subarray` and `slice`: on a Buffer both return a Buffer that shares memory.
    const view = new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset + start, length);
    if (this.#views) return view;
    const own = new Uint8Array(length);
    own.set(view);
    return own;
  }

  /**
   * Passes a value to the library. Its type byte and length field of `size` bytes are already read;
   * `length + extra` bytes follow.
   */
  #other(size: number, length: number, extra: number): unknown {
    const start = this.#at - size - 1;
    this.#skip(length + extra);
    return this.#rest(this.#bytes.subarray(start, this.#at));
  }

  #uint(size: 1 | 2 | 4): number {
    const bytes = this.#bytes;
    const at = this.#skip(size);
    if (size === 1) return bytes[at]!;
    if (size === 2) return bytes[at]! << 8 | bytes[at + 1]!;
    return (bytes[at]! << 24 | bytes[at + 1]! << 16 | bytes[at + 2]! << 8 | bytes[at + 3]!) >>> 0;
  }

  /** Copies the next bytes to the scratch view. */
  #scratch(size: number): DataView {
    const at = this.#skip(size);
    for (let i = 0; i < size; i++) scratchBytes[i] = this.#bytes[at + i]!;
    return scratch;
  }

  /** Skips `length` bytes and returns their offset. Throws if the input is too short. */
  #skip(length: number): number {
    const start = this.#at;
    if (length > this.#end - start) throw needsSlowPath;
    this.#at = start + length;
    return start;
  }
}

/** Returns a key's cache slot. Its length and three of its bytes distinguish most keys. */
function slotOf(bytes: Uint8Array, start: number, length: number): number {
  if (length === 0) return 0;
  const last = start + length - 1;
  return length * 7 + bytes[start]! + bytes[start + last >> 1]! * 5 + bytes[last]! * 11 & slots - 1;
}

/** Decodes a short string. Throws on invalid UTF-8, so that the more lenient library decides. */
function textOf(bytes: Uint8Array, start: number, length: number): string {
  const end = start + length;
  // V8 would concatenate a longer one into a rope, which its first use has to flatten.
  if (length > 12) return decodeUtf8(bytes, start, end);
  let text = "";
  let at = start;
  // Four characters at a time, since each concatenation allocates.
  for (; at + 4 <= end; at += 4) {
    const a = bytes[at]!, b = bytes[at + 1]!, c = bytes[at + 2]!, d = bytes[at + 3]!;
    if ((a | b | c | d) >= 0x80) return decodeUtf8(bytes, start, end);
    text += String.fromCharCode(a, b, c, d);
  }
  if (at === end) return text;
  // One to three bytes remain, so the first, middle and last cover them all.
  const a = bytes[at]!, b = bytes[at + end >> 1]!, c = bytes[end - 1]!;
  if ((a | b | c) >= 0x80) return decodeUtf8(bytes, start, end);
  if (end - at === 1) return text + String.fromCharCode(a);
  return text + (end - at === 2 ? String.fromCharCode(a, b) : String.fromCharCode(a, b, c));
}
