/**
 * The fast path of encoding, which writes common values without the library.
 *
 * Other values are passed to the library one at a time. On any error the fast path gives up
 * entirely, so that error messages are produced in one place (mod.ts).
 */
import { writeUtf8 } from "../utf8.ts";
import { flatEntries, types } from "./extensions.ts";
import { type FastPathLimits, needsSlowPath } from "./fast_path.ts";
import { minPlatformLength, writeText } from "./platform_text.ts";

/** Encodes a value that is not plain. Throws if it has no encoding. */
export type EncodeRest = (value: unknown) => Uint8Array;

const initialBytes = 4096;
/** The longest header of an extension: its first byte, a length of 32 bits, and its type. */
const maxExtensionHeader = 6;
/** The sizes that have an extension header without a length, in the order of their first bytes. */
const fixedExtensionSizes = [1, 2, 4, 8, 16];
const { charCodeAt } = String.prototype;

/**
 * Encodes plain values: null, undefined, booleans, numbers, well-formed strings, byte arrays,
 * dates, arrays, Maps, Sets and plain objects.
 *
 * The output is identical to the library's, at less than half the cost: strings are not measured
 * before they are written, no extension codec is consulted, and the buffer and its view are reused.
 */
export class PlainEncoder {
  readonly #rest: EncodeRest;
  readonly #maxDepth: number;
  readonly #nest: FastPathLimits["nest"];
  readonly #keptBytes: number;
  #buffer = new ArrayBuffer(initialBytes);
  #bytes = new Uint8Array(this.#buffer);
  #view = new DataView(this.#buffer);
  #at = 0;
  #entered = false;

  /** @param keptBytes a buffer that has grown beyond this is not kept. */
  constructor(rest: EncodeRest, limits: FastPathLimits, keptBytes: number) {
    this.#rest = rest;
    this.#maxDepth = limits.maxDepth;
    this.#nest = limits.nest;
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
      if (depth >= this.#maxDepth && length > 0) throw needsSlowPath;
      this.#count(length, 0x90, 0xdc);
      for (let i = 0; i < length; i++) this.#value(value[i], depth + 1);
      return;
    }
    const prototype = Object.getPrototypeOf(value);
    if (prototype === Object.prototype || prototype === null) {
      return this.#map(value as Readonly<Record<string, unknown>>, depth);
    }
    if (prototype === Uint8Array.prototype) return this.#binary(value as Uint8Array);
    if (prototype === Date.prototype) return this.#date(value as Date);
    if (prototype === Map.prototype) {
      return this.#collection(types.map, flatEntries(value as Map<unknown, unknown>));
    }
    if (prototype === Set.prototype) {
      return this.#collection(types.set, [...value as Set<unknown>]);
    }
    this.#other(value);
  }

  /** Writes an extension whose payload is a list. The header follows once the size is known. */
  #collection(type: number, items: readonly unknown[]): void {
    const start = this.#at;
    this.#reserve(maxExtensionHeader);
    this.#at += maxExtensionHeader;
    const from = this.#at;
    this.#nest(() => this.#object(items, 0));
    const size = this.#at - from;
    this.#at = start;
    const fixed = fixedExtensionSizes.indexOf(size);
    if (fixed >= 0) this.#bytes[this.#at++] = 0xd4 + fixed;
    else this.#size(size, 0xc7);
    this.#bytes[this.#at++] = type;
    this.#bytes.copyWithin(this.#at, from, from + size);
    this.#at += size;
  }

  /** MessagePack's timestamps of 32 and 64 bits reach from 1970 to 2514. Other dates go to the library. */
  #date(date: Date): void {
    const ms = date.getTime();
    if (!(ms >= 0 && ms < 1000 * 2 ** 34)) return this.#other(date);
    const seconds = Math.floor(ms / 1000);
    const nanoseconds = (ms - 1000 * seconds) * 1e6;
    const isShort = nanoseconds === 0 && seconds < 2 ** 32;
    this.#reserve(10);
    this.#bytes[this.#at++] = isShort ? 0xd6 : 0xd7;
    this.#bytes[this.#at++] = 0xff;
    if (!isShort) {
      this.#view.setUint32(this.#at, nanoseconds << 2 | seconds / 2 ** 32);
      this.#at += 4;
    }
    this.#view.setUint32(this.#at, seconds);
    this.#at += 4;
  }

  #map(value: Readonly<Record<string, unknown>>, depth: number): void {
    if (depth >= this.#maxDepth && Object.keys(value).length > 0) throw needsSlowPath;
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
      if (unit >= 0x80) return this.#shortUnicode(text);
      bytes[at++] = unit;
    }
    this.#at = at;
  }

  /** Writes a string of under {@linkcode minPlatformLength} characters, so of under 256 bytes. */
  #shortUnicode(text: string): void {
    if (!text.isWellFormed()) return this.#other(text);
    this.#reserve(2 + 3 * minPlatformLength);
    const bytes = this.#bytes;
    const start = this.#at;
    const end = writeUtf8(bytes, start + 2, text);
    const size = end - start - 2;
    if (size < 32) {
      bytes[start] = 0xa0 | size;
      for (let at = start + 2; at < end; at++) bytes[at - 1] = bytes[at]!;
      this.#at = end - 1;
    } else {
      bytes[start] = 0xd9;
      bytes[start + 1] = size;
      this.#at = end;
    }
  }

  /** Writes the header of an ASCII string first, and corrects it if the text took more bytes. */
  #longText(text: string, length: number): void {
    const start = this.#at;
    this.#size(length, 0xd9);
    const from = this.#at;
    const { read, written } = writeText(text, new Uint8Array(this.#buffer, from));
    this.#at += written;
    if (read === length && written === length) return;
    if (!text.isWellFormed()) {
      this.#at = start;
      return this.#other(text);
    }
    this.#reserve(5 + 3 * (length - read));
    if (read < length) {
      this.#at += writeText(text.slice(read), new Uint8Array(this.#buffer, this.#at)).written;
    }
    const size = this.#at - from;
    const to = start + headerLength(size);
    if (to !== from) this.#bytes.copyWithin(to, from, from + size);
    this.#at = start;
    this.#size(size, 0xd9);
    this.#at += size;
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

/** Returns the length of the header of a long string of `size` bytes. */
function headerLength(size: number): number {
  if (size < 0x100) return 2;
  return size < 0x10000 ? 3 : 5;
}
