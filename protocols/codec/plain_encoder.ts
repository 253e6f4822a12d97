/**
 * The encoder. It walks every container itself, so that it can stop at a size limit: a value that
 * holds one object many times may be tiny in memory and endless in bytes.
 *
 * Rare values without contents are passed to the library one at a time.
 */
import { writeUtf8 } from "../utf8.ts";
import {
  CodecError,
  flatEntries,
  forbiddenKey,
  isPlain,
  TooLargeError,
  types,
} from "./extensions.ts";
import type { FastPathLimits } from "./fast_path.ts";
import { writeText } from "./platform_text.ts";
import {
  type Compile,
  compileWriter,
  maxShapeKeys,
  sameKeys,
  ShapeCache,
  type ShapeTarget,
  type ShapeWriter,
} from "./shapes.ts";

/** Encodes a value that is not a container. Throws if it has no encoding. */
export type EncodeRest = (value: unknown) => Uint8Array;

/** The limits of an encoder. */
export interface EncoderLimits extends FastPathLimits {
  /** The size beyond which encoding stops. */
  readonly maxBytes: number;
  /** A buffer that has grown beyond this is not kept. */
  readonly keptBytes: number;
}

type Fields = Readonly<Record<string, unknown>>;

const initialBytes = 4096;
/** The platform encodes a longer string faster than a loop. It fits a fixstr if it is ASCII. */
const maxLoopedLength = 28;
/** The longest string that goes through the scratch space. */
const maxScratchLength = 512;
const scratchBytes = 3 * maxScratchLength;
/** The longest header of an extension: its first byte, a length of 32 bits, and its type. */
const maxExtensionHeader = 6;
/** The sizes that have an extension header without a length, in the order of their first bytes. */
const fixedExtensionSizes = [1, 2, 4, 8, 16];
const { charCodeAt, isWellFormed } = String.prototype;

/**
 * Encodes plain values: null, undefined, booleans, numbers, well-formed strings, byte arrays,
 * dates, arrays, Maps, Sets and plain objects.
 *
 * The output is identical to the library's, at less than half the cost: strings are not measured
 * before they are written, no extension codec is consulted, and the buffer and its view are reused.
 */
export class PlainEncoder implements ShapeTarget {
  readonly #rest: EncodeRest;
  readonly #limits: EncoderLimits;
  readonly #shapes: ShapeCache<ShapeWriter>;
  #buffer = new ArrayBuffer(initialBytes + scratchBytes);
  #bytes = new Uint8Array(this.#buffer);
  #view = new DataView(this.#buffer);
  /** The end of the buffer. A short text is written here first, which needs no new view. */
  #scratch = new Uint8Array(this.#buffer, initialBytes);
  /** The offset of `#scratch`. */
  #capacity = initialBytes;
  at = 0;
  #entered = false;

  constructor(
    rest: EncodeRest,
    limits: EncoderLimits,
    compile: Compile<ShapeWriter> = compileWriter,
  ) {
    this.#rest = rest;
    this.#limits = limits;
    this.#shapes = new ShapeCache(compile);
  }

  /**
   * Returns the encoded value, valid until the next call.
   * @param copy if set, the caller may keep the bytes. It is called if they need a copy for that.
   * @throws {CodecError} beyond a limit, and what `rest` throws.
   */
  encode(
    value: unknown,
    copy?: (bytes: Uint8Array) => Uint8Array<ArrayBuffer>,
  ): Uint8Array<ArrayBuffer> {
    // A getter inside the value that is being encoded has called this.
    if (this.#entered) return new PlainEncoder(this.#rest, this.#limits).encode(value, copy);
    const { maxBytes, keptBytes } = this.#limits;
    this.#entered = true;
    this.at = 0;
    try {
      this.value(value, 0);
      if (this.at > maxBytes) throw new TooLargeError(`more than ${maxBytes} bytes`);
      const bytes = new Uint8Array(this.#buffer, 0, this.at);
      // Handing over a large buffer is cheaper than copying it.
      const handsOver = this.#capacity > keptBytes && 2 * bytes.length >= this.#capacity;
      return copy && !handsOver ? copy(bytes) : bytes;
    } finally {
      this.#entered = false;
      if (this.#capacity > keptBytes) this.#renew(initialBytes);
    }
  }

  value(value: unknown, depth: number): void {
    // Not a switch, which would call a function to find the type.
    if (typeof value === "string") this.#text(value);
    else if (typeof value === "number") this.#number(value);
    else if (typeof value === "object") this.#object(value, depth);
    else if (typeof value === "boolean") {
      this.#reserve(1);
      this.#bytes[this.at++] = value ? 0xc3 : 0xc2;
    } else if (value === undefined) this.#undefined();
    else this.#other(value);
  }

  /** An extension of type 0 with one byte. */
  #undefined(): void {
    this.#reserve(3);
    this.#bytes[this.at++] = 0xd4;
    this.#bytes[this.at++] = 0;
    this.#bytes[this.at++] = 0;
  }

  #object(value: object | null, depth: number): void {
    if (value === null) {
      this.#reserve(1);
      this.#bytes[this.at++] = 0xc0;
      return;
    }
    if (Array.isArray(value)) {
      const { length } = value;
      this.#checkDepth(length, depth);
      this.#count(length, 0x90, 0xdc);
      for (let i = 0; i < length; i++) this.value(value[i], depth + 1);
      return;
    }
    const prototype = Object.getPrototypeOf(value);
    if (prototype === Object.prototype) return this.#map(value as Fields, depth);
    if (value instanceof Uint8Array) return this.#binary(value);
    if (prototype === Date.prototype) return this.#date(value as Date);
    if (value instanceof Map) return this.#collection(types.map, flatEntries(value));
    if (value instanceof Set) return this.#collection(types.set, [...value]);
    if (isPlain(value)) return this.#map(value as Fields, depth);
    this.#other(value);
  }

  #checkDepth(count: number, depth: number): void {
    const { maxDepth } = this.#limits;
    if (depth >= maxDepth && count > 0) throw new CodecError(`nested more than ${maxDepth} deep`);
  }

  /** Writes an extension whose payload is a list. The header follows once the size is known. */
  #collection(type: number, items: readonly unknown[]): void {
    const start = this.at;
    this.#reserve(maxExtensionHeader);
    this.at += maxExtensionHeader;
    const from = this.at;
    this.#limits.nest(() => this.#object(items, 0));
    const size = this.at - from;
    this.at = start;
    const fixed = fixedExtensionSizes.indexOf(size);
    if (fixed >= 0) this.#bytes[this.at++] = 0xd4 + fixed;
    else this.#size(size, 0xc7);
    this.#bytes[this.at++] = type;
    this.#bytes.copyWithin(this.at, from, from + size);
    this.at += size;
  }

  /** MessagePack's timestamps of 32 and 64 bits reach from 1970 to 2514. Other dates go to the library. */
  #date(date: Date): void {
    const ms = date.getTime();
    if (!(ms >= 0 && ms < 1000 * 2 ** 34)) return this.#other(date);
    const seconds = Math.floor(ms / 1000);
    const nanoseconds = (ms - 1000 * seconds) * 1e6;
    const isShort = nanoseconds === 0 && seconds < 2 ** 32;
    this.#reserve(10);
    this.#bytes[this.at++] = isShort ? 0xd6 : 0xd7;
    this.#bytes[this.at++] = 0xff;
    if (!isShort) {
      this.#view.setUint32(this.at, nanoseconds << 2 | seconds / 2 ** 32);
      this.at += 4;
    }
    this.#view.setUint32(this.at, seconds);
    this.at += 4;
  }

  #map(map: Fields, depth: number): void {
    // Once a `for...in` here had met an integer key, V8 would compile and discard it for ever.
    const keys = Object.keys(map);
    const count = keys.length;
    this.#checkDepth(count, depth);
    this.#count(count, 0x80, 0xde);
    if (count > 0 && count <= maxShapeKeys) {
      const slot = this.#shapes.slotOf(
        37 * count + hashOf(keys[0]!) + 3 * hashOf(keys[count - 1]!),
      );
      if (slot.code !== undefined && sameKeys(slot.keys, keys)) {
        return slot.code(this, map, depth + 1);
      }
      slot.countMiss(map);
    }
    for (const key of keys) {
      if (key === "__proto__") throw new CodecError(forbiddenKey);
      this.#text(key);
      this.value(map[key], depth + 1);
    }
  }

  /**
   * Writes an array or map header. `short` and `long` are the type bytes of the fix and 16-bit
   * forms.
   */
  #count(count: number, short: number, long: number): void {
    this.#reserve(5);
    const bytes = this.#bytes;
    if (count < 16) bytes[this.at++] = short + count;
    else if (count < 0x10000) {
      bytes[this.at++] = long;
      this.#view.setUint16(this.at, count);
      this.at += 2;
    } else {
      bytes[this.at++] = long + 1;
      this.#view.setUint32(this.at, count);
      this.at += 4;
    }
  }

  #text(text: string): void {
    // V8 has a dozen string representations. After seeing five here, it does a megamorphic lookup
    // of `length` and `charCodeAt` per character, unless it knows the value's type and the
    // function.
    const { length } = `${text}`;
    if (length > maxScratchLength) return this.#longText(text, length);
    if (length > maxLoopedLength) return this.#mediumText(text, length);
    this.#reserve(1 + length);
    const bytes = this.#bytes;
    let at = this.at;
    bytes[at++] = 0xa0 | length;
    for (let i = 0; i < length; i++) {
      const unit = charCodeAt.call(text, i);
      // Not ASCII, so the length in the header is wrong. The bytes written so far are discarded.
      if (unit >= 0x80) return this.#shortUnicode(text);
      bytes[at++] = unit;
    }
    this.at = at;
  }

  /** Writes a string of up to {@linkcode maxLoopedLength} characters. */
  #shortUnicode(text: string): void {
    if (!isWellFormed.call(text)) return this.#other(text);
    this.#reserve(5 + 3 * maxLoopedLength);
    const bytes = this.#bytes;
    const start = this.at;
    const size = writeUtf8(bytes, start + 1, text) - start - 1;
    if (size >= 32) bytes.copyWithin(start + 2, start + 1, start + 1 + size);
    this.#textHeader(size);
    this.at += size;
  }

  /** Writes a string that fits the scratch space. */
  #mediumText(text: string, length: number): void {
    this.#reserve(5 + 3 * length); // A new buffer would have another scratch space.
    const { written } = writeText(text, this.#scratch);
    if (written !== length && !isWellFormed.call(text)) return this.#other(text);
    this.#textHeader(written);
    this.#bytes.copyWithin(this.at, this.#capacity, this.#capacity + written);
    this.at += written;
  }

  /** Writes the header of a string of `size` bytes, for which there must be room. */
  #textHeader(size: number): void {
    if (size < 32) this.#bytes[this.at++] = 0xa0 | size;
    else this.#size(size, 0xd9);
  }

  /** Writes the header of an ASCII string first, and corrects it if the text took more bytes. */
  #longText(text: string, length: number): void {
    const start = this.at;
    this.#size(length, 0xd9);
    const from = this.at;
    const { read, written } = writeText(text, this.#freeBytes());
    this.at += written;
    if (read === length && written === length) return;
    if (!text.isWellFormed()) {
      this.at = start;
      return this.#other(text);
    }
    this.#reserve(5 + 3 * (length - read));
    if (read < length) {
      this.at += writeText(text.slice(read), this.#freeBytes()).written;
    }
    const size = this.at - from;
    const to = start + headerLength(size);
    if (to !== from) this.#bytes.copyWithin(to, from, from + size);
    this.at = start;
    this.#size(size, 0xd9);
    this.at += size;
  }

  #freeBytes(): Uint8Array {
    return new Uint8Array(this.#buffer, this.at, this.#capacity - this.at);
  }

  #number(value: number): void {
    this.#reserve(9);
    const bytes = this.#bytes;
    const at = this.at;
    if ((value | 0) === value) {
      if (value >= 0) {
        if (value < 0x80) bytes[this.at++] = value;
        else if (value < 0x100) {
          bytes[at] = 0xcc;
          bytes[at + 1] = value;
          this.at += 2;
        } else if (value < 0x10000) {
          bytes[at] = 0xcd;
          bytes[at + 1] = value >> 8;
          bytes[at + 2] = value;
          this.at += 3;
        } else this.#word(0xce, value);
      } else if (value >= -0x20) bytes[this.at++] = value;
      else if (value >= -0x80) {
        bytes[at] = 0xd0;
        bytes[at + 1] = value;
        this.at += 2;
      } else if (value >= -0x8000) {
        bytes[at] = 0xd1;
        bytes[at + 1] = value >> 8;
        bytes[at + 2] = value;
        this.at += 3;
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
    this.at += 9;
  }

  #word(head: number, value: number): void {
    this.#bytes[this.at] = head;
    this.#view.setUint32(this.at + 1, value);
    this.at += 5;
  }

  #binary(value: Uint8Array): void {
    this.#size(value.length, 0xc4);
    this.#bytes.set(value, this.at);
    this.at += value.length;
  }

  /** Writes a header, and reserves its `length` bytes. `short` is the type byte of the 8-bit form. */
  #size(length: number, short: number): void {
    this.#reserve(5 + length);
    const bytes = this.#bytes;
    if (length < 0x100) {
      bytes[this.at] = short;
      bytes[this.at + 1] = length;
      this.at += 2;
    } else if (length < 0x10000) {
      bytes[this.at] = short + 1;
      this.#view.setUint16(this.at + 1, length);
      this.at += 3;
    } else this.#word(short + 2, length);
  }

  #other(value: unknown): void {
    const bytes = this.#rest(value);
    this.#reserve(bytes.length);
    this.#bytes.set(bytes, this.at);
    this.at += bytes.length;
  }

  room(bytes: number): DataView {
    this.#reserve(bytes);
    return this.#view;
  }

  #reserve(bytes: number): void {
    if (this.at + bytes > this.#capacity) this.#grow(this.at + bytes);
  }

  /** Grows the buffer. A value may reserve more than it takes, so `encode` checks the exact size. */
  #grow(wanted: number): void {
    const { maxBytes } = this.#limits;
    if (this.at > maxBytes || wanted > 4 * maxBytes) {
      throw new TooLargeError(`more than ${maxBytes} bytes`);
    }
    const old = this.#bytes;
    this.#renew(Math.max(wanted, Math.min(2 * this.#capacity, maxBytes + initialBytes)));
    this.#bytes.set(old.subarray(0, this.at));
  }

  #renew(capacity: number): void {
    this.#buffer = new ArrayBuffer(capacity + scratchBytes);
    this.#bytes = new Uint8Array(this.#buffer);
    this.#view = new DataView(this.#buffer);
    this.#scratch = new Uint8Array(this.#buffer, capacity);
    this.#capacity = capacity;
  }
}

/** Returns a cheap hash of a key: its length and its first character. */
function hashOf(key: string): number {
  const { length } = `${key}`;
  return length === 0 ? 0 : 7 * length + charCodeAt.call(key, 0);
}

/** Returns the length of the header of a long string of `size` bytes. */
function headerLength(size: number): number {
  if (size < 0x100) return 2;
  return size < 0x10000 ? 3 : 5;
}
