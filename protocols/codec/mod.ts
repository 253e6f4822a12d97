/**
 * Encodes and decodes values as MessagePack, with the extensions in extensions.ts.
 *
 * A value that cannot be encoded throws an error that names its path. Decoded values never share
 * memory with the input.
 *
 * The codec reads and writes common values itself (plain_*.ts), and compiles code for the shapes of
 * objects that recur (shapes.ts). The MessagePack library handles rare values, and malformed input.
 * Input is scanned (`scan`) before the library decodes it, so hostile input costs no more than its
 * length.
 *
 * Values round-trip, including `undefined` in any position, since a schema may distinguish it from
 * null and from a missing key. The exceptions:
 *
 * - A hole in an array becomes `undefined`.
 * - Safe integers are encoded as integers, so -0 becomes 0. Other numbers are 64-bit floats.
 *
 * Protocol records, in which an undefined field means absent, go through {@linkcode defined} first.
 * @module
 */
import {
  CodecError,
  extensions,
  isPlain,
  maxDigits,
  nestingTypes,
  TooLargeError,
  Unencodable,
} from "./extensions.ts";
import { PlainDecoder } from "./plain_decoder.ts";
import { type EncoderLimits, PlainEncoder } from "./plain_encoder.ts";
import { LosslessDecoder, LosslessEncoder } from "./strings.ts";
import { findUnencodable } from "./unencodable.ts";

export { CodecError };

/** Limits of encoding and decoding. */
export const codecLimits = {
  /** Maximum nesting depth of containers. */
  depth: 64,
  /** Maximum nesting depth of Maps, Sets and Errors. */
  extensionDepth: 8,
  /** Maximum size of a value to decode, in bytes. Encoding stops at twice that. */
  bytes: 16 * 1024 * 1024,
  /** Maximum digits of a BigInt. A minus sign counts as one. */
  digits: maxDigits,
} as const;

let extensionDepth = 0;
const codec = extensions({
  encode: (value) => withDepthLimit(() => encoder.encode(value, toOwnBuffer)),
  decode: (bytes) => withDepthLimit(() => decodeInner(bytes)),
});
let libraryEncoder = newEncoder();
const decoder = new LosslessDecoder({ extensionCodec: codec });
const limits: EncoderLimits = {
  maxDepth: codecLimits.depth,
  nest: withDepthLimit,
  // Most callers have a limit of their own, and name the exact size of a value that is just above it.
  maxBytes: 2 * codecLimits.bytes,
  keptBytes: 256 * 1024,
};
const encoder: PlainEncoder = new PlainEncoder(encodeRest, limits);
const plainDecoder = new PlainDecoder(decodeInner, limits);

/**
 * Encodes a value.
 * @param name the value's name in errors, e.g. `"input"`.
 * @throws {CodecError} with the path of a value that cannot be encoded, e.g. `input.items[3].when`.
 * Its `code` is `too_large` if the value is far above `codecLimits.bytes`.
 */
export function encode(value: unknown, name: string = "value"): Uint8Array<ArrayBuffer> {
  return encodeAndCopy(value, name, toOwnBuffer);
}

/** Like {@linkcode encode}, but `copy` takes a small result out of the encoder's buffer. */
export function encodeAndCopy(
  value: unknown,
  name: string,
  copy: (bytes: Uint8Array) => Uint8Array<ArrayBuffer>,
): Uint8Array<ArrayBuffer> {
  try {
    return encoder.encode(value, copy);
  } catch (error) {
    throw refusalOf(value, name, error);
  }
}

function toOwnBuffer(bytes: Uint8Array): Uint8Array<ArrayBuffer> {
  return bytes.slice();
}

/**
 * Encodes a value into a shared buffer. The bytes are valid only until the next value is encoded.
 * @throws as {@linkcode encode}.
 */
export function encodeShared(value: unknown, name: string = "value"): Uint8Array<ArrayBuffer> {
  try {
    return encoder.encode(value);
  } catch (error) {
    throw refusalOf(value, name, error);
  }
}

/** Returns a record without its undefined fields, recursively. */
export function defined<T>(record: T): T {
  if (record === null || record instanceof Uint8Array || !isPlain(record)) return record;
  if (Array.isArray(record)) return record.map(defined) as T;
  const fields = Object.entries(record as object).filter(([, it]) => it !== undefined);
  return Object.fromEntries(fields.map(([key, it]) => [key, defined(it)])) as T;
}

function encodeRest(value: unknown): Uint8Array {
  const bytes = libraryEncoder.encodeSharedRef(value);
  if (bytes.length > limits.keptBytes) libraryEncoder = newEncoder();
  return bytes;
}

/** Returns the error for a value at which the encoder has thrown `error`. */
function refusalOf(value: unknown, name: string, error: unknown): CodecError {
  if (error instanceof TooLargeError) {
    const limit = `no limit is above ${codecLimits.bytes}`;
    return new TooLargeError(
      `${name} has more than ${limits.maxBytes} bytes when encoded; ${limit}`,
    );
  }
  const found = findUnencodable(value, name, codecLimits.depth);
  return new CodecError(found ?? `${name}: ${messageOf(error)}`);
}

/**
 * Decodes the output of {@linkcode encode}, or any other MessagePack.
 * @throws {CodecError} if the input is malformed, too large or nested too deeply.
 */
export function decode(bytes: Uint8Array): unknown {
  return decodeWith(bytes, false);
}

/**
 * Decodes without copying large byte arrays: they may be views of the input, which the caller must
 * own.
 * @throws as {@linkcode decode}.
 */
export function decodeViews(bytes: Uint8Array): unknown {
  return decodeWith(bytes, true);
}

/**
 * Counts the objects that decoding would create: lists, maps, byte arrays and extensions. Each can
 * take one byte of input, and takes 50 to 200 in the heap.
 * @throws {CodecError} if the input is malformed or nested too deeply.
 */
export function countObjects(bytes: Uint8Array): number {
  let count = 0;
  scan(bytes, codecLimits.depth, (start, end) => {
    const head = bytes[start]!;
    const isContainer = head < 0xa0 || head >= 0xdc;
    const isBinary = head >= 0xc4 && head <= 0xc6;
    if (isContainer || isBinary) count++;
    const typeAt = extensionTypeOffset(head);
    if (typeAt === undefined) return;
    const type = bytes[start + typeAt]!;
    if (type !== 0) count++; // Type 0 is `undefined`.
    if (!nestingTypes.includes(type)) return;
    count += withDepthLimit(() => countObjects(bytes.subarray(start + typeAt + 1, end)));
  });
  return count;
}

/** Returns how far an extension's type is behind its first byte. Undefined for other values. */
function extensionTypeOffset(head: number): number | undefined {
  if (head >= 0xc7 && head <= 0xc9) return 1 + (1 << (head - 0xc7));
  return head >= 0xd4 && head <= 0xd8 ? 1 : undefined;
}

function decodeWith(bytes: Uint8Array, views: boolean): unknown {
  if (bytes.length > codecLimits.bytes) {
    throw new CodecError(`${bytes.length} bytes exceed the limit of ${codecLimits.bytes}`);
  }
  try {
    return plainDecoder.decode(bytes, views);
  } catch {
    // The slow path reports the error.
  }
  try {
    return decodeInner(bytes);
  } catch (error) {
    throw error instanceof CodecError ? error : new CodecError(messageOf(error));
  }
}

function decodeInner(bytes: Uint8Array): unknown {
  const binaries = scan(bytes, codecLimits.depth);
  const value = decoder.decode(bytes);
  return binaries ? ownBytes(value) : value;
}

/**
 * Replaces the library's views of its input with copies. Values in extensions are already copied.
 */
function ownBytes(value: unknown): unknown {
  if (value instanceof Uint8Array) return new Uint8Array(value);
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) {
      if (typeof value[i] === "object") value[i] = ownBytes(value[i]);
    }
  } else if (isPlain(value) && value !== null) {
    const record = value as Record<string, unknown>;
    for (const key of Object.keys(record)) {
      if (typeof record[key] === "object") record[key] = ownBytes(record[key]);
    }
  }
  return value;
}

function newEncoder(): LosslessEncoder {
  return new LosslessEncoder({ extensionCodec: codec });
}

/** Runs a nested encode or decode, limiting the recursion of extensions. */
function withDepthLimit<T>(run: () => T): T {
  if (extensionDepth >= codecLimits.extensionDepth) throw new CodecError(tooManyExtensions);
  extensionDepth++;
  try {
    return run();
  } finally {
    extensionDepth--;
  }
}

const tooManyExtensions = `Maps and Sets are nested more than ${codecLimits.extensionDepth} deep`;

function messageOf(error: unknown): string {
  return error instanceof Unencodable || !(error instanceof Error)
    ? "it cannot be encoded"
    : error.message;
}

/**
 * Validates the structure of one MessagePack value before the library decodes it.
 *
 * The library trusts lengths: five bytes can make it allocate four billion elements, and only
 * memory limits nesting. This pass reads only the headers. It rejects input that is truncated,
 * announces more elements than it has bytes, nests too deeply or has trailing bytes.
 * @param visit is called for each value of more than one byte, and for each container's header.
 * @returns true if the value contains byte arrays, which the library returns as views of its input.
 * @throws {CodecError} with the problem and its offset.
 */
function scan(
  bytes: Uint8Array,
  maxDepth: number,
  visit?: (start: number, end: number) => void,
): boolean {
  const end = bytes.length;
  // The number of values remaining at each outer level. Maps count both keys and values.
  const open: number[] = [];
  let wanted = 1;
  let at = 0;
  let binaries = false;
  while (true) {
    while (wanted === 0) {
      const outer = open.pop();
      if (outer === undefined) {
        if (at < end) throw new CodecError(`${end - at} trailing bytes after the value`);
        return binaries;
      }
      wanted = outer;
    }
    wanted--;
    if (at >= end) throw truncated(at);
    const head = bytes[at]!;
    const start = at++;
    let count = -1;
    if (head < 0x80 || head >= 0xe0 || (head >= 0xc0 && head <= 0xc3 && head !== 0xc1)) continue;
    if (head < 0x90) count = 2 * (head & 0x0f);
    else if (head < 0xa0) count = head & 0x0f;
    else if (head < 0xc0) at += head & 0x1f;
    else {
      switch (head) {
        case 0xc4:
        case 0xc5:
        case 0xc6:
          binaries = true;
          at = payloadEnd(bytes, at, 1 << (head - 0xc4), 0);
          break;
        case 0xc7:
        case 0xc8:
        case 0xc9:
          at = payloadEnd(bytes, at, 1 << (head - 0xc7), 1);
          break;
        case 0xca:
          at += 4;
          break;
        case 0xcb:
          at += 8;
          break;
        case 0xcc:
        case 0xcd:
        case 0xce:
        case 0xcf:
          at += 1 << (head - 0xcc);
          break;
        case 0xd0:
        case 0xd1:
        case 0xd2:
        case 0xd3:
          at += 1 << (head - 0xd0);
          break;
        case 0xd4:
        case 0xd5:
        case 0xd6:
        case 0xd7:
        case 0xd8:
          at += 1 + (1 << (head - 0xd4));
          break;
        case 0xd9:
        case 0xda:
        case 0xdb:
          at = payloadEnd(bytes, at, 1 << (head - 0xd9), 0);
          break;
        case 0xdc:
        case 0xdd: {
          const size = head === 0xdc ? 2 : 4;
          count = uint(bytes, at, size);
          at += size;
          break;
        }
        case 0xde:
        case 0xdf: {
          const size = head === 0xde ? 2 : 4;
          count = 2 * uint(bytes, at, size);
          at += size;
          break;
        }
        default:
          throw new CodecError(`invalid type byte 0x${head.toString(16)} at byte ${start}`);
      }
    }
    if (at > end) throw truncated(start);
    visit?.(start, at);
    if (count > 0) {
      if (count > end - at) throw truncated(start);
      if (open.length >= maxDepth) {
        throw new CodecError(`nested more than ${maxDepth} deep at byte ${start}`);
      }
      open.push(wanted);
      wanted = count;
    }
  }
}

/**
 * Returns the offset after a length field of `size` bytes at `at`, `extra` bytes and the payload.
 */
function payloadEnd(bytes: Uint8Array, at: number, size: number, extra: number): number {
  return at + size + extra + uint(bytes, at, size);
}

function uint(bytes: Uint8Array, at: number, size: number): number {
  if (at + size > bytes.length) throw truncated(at);
  let value = 0;
  for (let i = 0; i < size; i++) value = value * 256 + bytes[at + i]!;
  return value;
}

function truncated(at: number): CodecError {
  return new CodecError(`ends too early: the value at byte ${at} is cut off`);
}
