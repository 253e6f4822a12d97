/**
 * The fast path of decoding, which reads common values without the library.
 *
 * Other values are passed to the library one at a time. On any error the fast path gives up
 * entirely, so that error messages are produced in one place (mod.ts).
 */
import { decodeUtf8 } from "../utf8.ts";
import { collectionOf, types } from "./extensions.ts";
import { type FastPathLimits, needsSlowPath } from "./fast_path.ts";
import { readText } from "./platform_text.ts";
import {
  type Compile,
  compileReader,
  maxShapeKeys,
  ShapeCache,
  type ShapeReader,
  type ShapeSource,
} from "./shapes.ts";

const scratch = new DataView(new ArrayBuffer(8));
const scratchBytes = new Uint8Array(scratch.buffer);
/** The size of the key cache, a power of two. */
const slots = 512;
/** The maximum length of a fixstr, in bytes. */
const maxKeyBytes = 31;
/** The library decodes strings up to this length by a loop that reads past a malformed end. */
const maxLoopedBytes = 200;
/** The platform decodes longer ASCII text faster than a loop. */
const maxLoopedAsciiBytes = 20;

/** Decodes one value that is not plain. Throws if it is malformed. */
export type DecodeRest = (bytes: Uint8Array) => unknown;

/**
 * Decodes plain values: null, undefined, booleans, numbers, strings, byte arrays, dates, arrays,
 * Maps, Sets, and maps with string keys.
 *
 * One pass validates and decodes, at less than half the cost of `scan` plus the library. Keys are
 * cached, since the same few recur. Other extensions are passed to the library. Other
 * input, such as a numeric key, throws. The result shares no memory with the input, unless views
 * are requested.
 */
export class PlainDecoder implements ShapeSource {
  readonly #rest: DecodeRest;
  readonly #maxDepth: number;
  readonly #nest: FastPathLimits["nest"];
  /** Cached keys. Their bytes are stored too, since bytes compare faster than characters. */
  readonly #keys: string[] = new Array(slots).fill("");
  readonly #keyBytes = new Uint8Array(slots * maxKeyBytes);
  readonly #shapes: ShapeCache<ShapeReader>;
  #bytes: Uint8Array = scratchBytes;
  #views = false;
  at = 0;
  #end = 0;

  constructor(
    rest: DecodeRest,
    limits: FastPathLimits,
    compile: Compile<ShapeReader> = compileReader,
  ) {
    this.#shapes = new ShapeCache(compile);
    this.#rest = rest;
    this.#maxDepth = limits.maxDepth;
    this.#nest = limits.nest;
  }

  /**
   * Decodes one value.
   * @param views if true, byte arrays in the result may be views of the input.
   * @throws if the slow path is needed, and what `rest` throws.
   */
  decode(bytes: Uint8Array, views = false): unknown {
    this.#bytes = bytes;
    this.#views = views;
    this.at = 0;
    this.#end = bytes.length;
    const value = this.value(0);
    if (this.at !== this.#end) throw needsSlowPath;
    return value;
  }

  value(depth: number): unknown {
    if (this.at >= this.#end) throw needsSlowPath;
    const head = this.#bytes[this.at++]!;
    if (head < 0x80) return head;
    if (head < 0x90) return this.#map(head & 0x0f, depth);
    if (head < 0xa0) return this.#list(head & 0x0f, depth);
    if (head < 0xc0) return this.#text(0, head & 0x1f);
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
        return this.#extension(1, this.#uint(1));
      case 0xc8:
        return this.#extension(2, this.#uint(2));
      case 0xc9:
        return this.#extension(4, this.#uint(4));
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
        if (this.#bytes[this.at] === 0 && this.#bytes[this.at + 1] === 0) {
          this.at += 2;
          return undefined;
        }
        return this.#extension(0, 1);
      case 0xd5:
      case 0xd6:
      case 0xd7:
      case 0xd8:
        return this.#extension(0, 1 << (head - 0xd4));
      case 0xd9:
        return this.#text(1, this.#uint(1));
      case 0xda:
        return this.#text(2, this.#uint(2));
      case 0xdb:
        return this.#text(4, this.#uint(4));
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
    for (let i = 0; i < count; i++) list[i] = this.value(depth + 1);
    return list;
  }

  #map(count: number, depth: number): object {
    this.#mayHold(count, 2 * count, depth);
    if (count === 0 || count > maxShapeKeys) return this.#entries({}, count, depth + 1);
    const bytes = this.#bytes;
    // Only the first key can be found without reading the values.
    const firstKey = slotOf(bytes, this.at + 1, bytes[this.at]! & 0x1f);
    const slot = this.#shapes.slotOf(firstKey + 37 * count);
    if (slot.code !== undefined && slot.keys.length === count) {
      return slot.code(this, bytes, depth + 1, slot);
    }
    const map = this.#entries({}, count, depth + 1);
    slot.countMiss(map);
    return map;
  }

  finishMap(keys: readonly string[], values: unknown[], read: number, depth: number): object {
    const map: Record<string, unknown> = {};
    for (let i = 0; i < read; i++) map[keys[i]!] = values[i];
    return this.#entries(map, keys.length - read, depth);
  }

  /** Reads so many entries into a map. */
  #entries(map: Record<string, unknown>, count: number, depth: number): object {
    for (let i = 0; i < count; i++) {
      const key = this.#key();
      map[key] = this.value(depth);
    }
    return map;
  }

  /** Throws if a container announces more values than there are bytes, or is nested too deeply. */
  #mayHold(count: number, values: number, depth: number): void {
    if (values > this.#end - this.at || count > 0 && depth >= this.#maxDepth) throw needsSlowPath;
  }

  /** Reads an extension. Its first byte and its length field of `size` bytes are already read. */
  #extension(size: number, length: number): unknown {
    const start = this.at - size - 1;
    const type = this.#uint(1) << 24 >> 24; // It is signed.
    if (type === types.timestamp && (length === 4 || length === 8)) return this.#date(length);
    if (type === types.map || type === types.set) return collectionOf(type, this.#payload(length));
    this.#skip(length);
    return this.#rest(this.#bytes.subarray(start, this.at));
  }

  /** Reads the value that fills the next `length` bytes. */
  #payload(length: number): unknown {
    const outerEnd = this.#end;
    if (length > outerEnd - this.at) throw needsSlowPath;
    this.#end = this.at + length;
    const value = this.#nest(() => this.value(0));
    if (this.at !== this.#end) throw needsSlowPath;
    this.#end = outerEnd;
    return value;
  }

  /** Reads a timestamp: seconds of 32 bits, or nanoseconds of 30 bits and seconds of 34. */
  #date(length: 4 | 8): Date {
    if (length === 4) return new Date(1000 * this.#uint(4));
    const high = this.#uint(4);
    const seconds = (high & 3) * 2 ** 32 + this.#uint(4);
    return new Date(1000 * seconds + (high >>> 2) / 1e6);
  }

  /** Reads a key, which must be a string other than `__proto__`. */
  #key(): string {
    const bytes = this.#bytes;
    const head = bytes[this.at]!;
    if (!(head >= 0xa0 && head < 0xc0)) return this.#longKey(head);
    this.at++;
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

  /** Reads a key that is too long for the cache, such as a UUID. */
  #longKey(head: number): string {
    if (!(head >= 0xd9 && head <= 0xdb)) throw needsSlowPath;
    const key = this.value(0) as string;
    if (key === "__proto__") throw needsSlowPath;
    return key;
  }

  /** Reads a string. Its first byte and its length field of `size` bytes are already read. */
  #text(size: number, length: number): string {
    const bytes = this.#bytes;
    const start = this.#skip(length);
    // The platform is slow with text that is mostly not ASCII, which its first byte predicts.
    const maxLooped = bytes[start]! < 0x80 ? maxLoopedAsciiBytes : maxLoopedBytes;
    if (length <= maxLooped) return textOf(bytes, start, length);
    const text = readText(bytes, start, length);
    if (text !== undefined) return text;
    if (length <= maxLoopedBytes) return textOf(bytes, start, length);
    return this.#rest(bytes.subarray(start - size - 1, this.at)) as string;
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
    const start = this.at;
    if (length > this.#end - start) throw needsSlowPath;
    this.at = start + length;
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
