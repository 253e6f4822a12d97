/**
 * LZW compatible with Go's compress/lzw: least significant bit first, 8-bit literals and codes of 9
 * to 12 bits. Code 256 clears the table and 257 ends the data.
 *
 * The code width grows when the table fills the current width. When the table is full at 12 bits,
 * the writer sends a clear code and both sides start over. The reader is always one entry behind
 * the writer, because an entry's last byte is the first byte of the next code. The caller bounds
 * the output, since a few bytes can expand to thousands.
 */
import { WireError } from "./msgpack.ts";

const clear = 256;
const end = 257;
const firstCode = 258;
const maxWidth = 12;
const maxCode = (1 << maxWidth) - 1;
const none = 0xffff;

// Shared by all calls, which are synchronous and never nested.
const prefix = new Uint16Array(1 << maxWidth);
const suffix = new Uint8Array(1 << maxWidth);
const stack = new Uint8Array(1 << maxWidth);
const tableSize = 1 << 14;
const keys = new Int32Array(tableSize);
const values = new Uint16Array(tableSize);

/**
 * Decompresses to at most `maxBytes`.
 * @throws {WireError} if the input is invalid or truncated, or expands to more.
 */
export function lzwDecode(input: Uint8Array, maxBytes: number): Uint8Array<ArrayBuffer> {
  let output = new Uint8Array(Math.min(maxBytes, Math.max(64, 4 * input.length)));
  let length = 0;
  let bits = 0;
  let held = 0;
  let width = 9;
  let next = end; // The code of the entry that the next code completes.
  let last = none;
  for (let at = 0;;) {
    while (held < width) {
      if (at >= input.length) throw new WireError("compressed data is truncated");
      bits |= input[at++]! << held;
      held += 8;
    }
    const code = bits & (1 << width) - 1;
    bits >>>= width;
    held -= width;
    if (code === end) return output.subarray(0, length);
    if (code === clear) {
      width = 9;
      next = end;
      last = none;
      continue;
    }
    if (code > next) throw new WireError("compressed data has an invalid back reference");
    // A code may refer to the entry that it completes: the previous string plus its first byte.
    let depth = 0;
    let walk = code;
    if (code === next && last !== none) {
      walk = last;
      depth = 1; // Filled in below, when the first byte is known.
    } else if (code >= clear && code === next) {
      throw new WireError("compressed data has an invalid back reference");
    }
    while (walk >= firstCode) {
      stack[depth++] = suffix[walk]!;
      walk = prefix[walk]!;
    }
    stack[depth++] = walk;
    if (code === next && last !== none) stack[0] = walk;
    if (length + depth > output.length) {
      if (length + depth > maxBytes) throw new WireError(`more than ${maxBytes} bytes unpacked`);
      const grown = new Uint8Array(Math.min(maxBytes, Math.max(2 * output.length, length + depth)));
      grown.set(output.subarray(0, length));
      output = grown;
    }
    if (last !== none) {
      suffix[next] = walk;
      prefix[next] = last;
    }
    while (depth > 0) output[length++] = stack[--depth]!;
    last = code;
    next++;
    if (next >= 1 << width) {
      if (width === maxWidth) {
        last = none;
        next--; // The table is full until the next clear code.
      } else width++;
    }
  }
}

/** Compresses bytes. */
export function lzwEncode(input: Uint8Array): Uint8Array<ArrayBuffer> {
  // At most 12 bits per input byte, plus an occasional clear code.
  const output = new Uint8Array(Math.ceil(input.length * 1.51) + 16);
  let length = 0;
  let bits = 0;
  let held = 0;
  let width = 9;
  let highest = end;
  let overflow = 1 << 9;
  const emit = (code: number) => {
    bits |= code << held;
    held += width;
    while (held >= 8) {
      output[length++] = bits;
      bits >>>= 8;
      held -= 8;
    }
  };
  const restart = () => {
    emit(clear);
    width = 9;
    highest = end;
    overflow = 1 << 9;
    keys.fill(0);
  };
  keys.fill(0);
  emit(clear);
  let code = -1;
  /** Allocates the next code. Returns false if the table was full and has been cleared. */
  const count = (): boolean => {
    highest++;
    if (highest === overflow) {
      width++;
      overflow <<= 1;
    }
    if (highest < maxCode) return true;
    restart();
    return false;
  };
  for (let i = 0; i < input.length; i++) {
    const literal = input[i]!;
    if (code < 0) {
      code = literal;
      continue;
    }
    const key = (code << 8 | literal) + 1; // 0 marks a free slot.
    let slot = Math.imul(key, 0x9e3779b1) >>> 18;
    while (keys[slot] !== 0 && keys[slot] !== key) slot = slot + 1 & tableSize - 1;
    if (keys[slot] === key) {
      code = values[slot]!;
      continue;
    }
    emit(code);
    code = literal;
    if (count()) {
      keys[slot] = key;
      values[slot] = highest;
    }
  }
  if (code >= 0) {
    emit(code);
    count();
  }
  emit(end);
  if (held > 0) output[length++] = bits;
  return output.subarray(0, length);
}
