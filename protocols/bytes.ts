/**
 * Helpers to compare and concatenate byte arrays.
 * @module
 */

/** From this size, comparing four bytes at a time repays the cost of two views. */
const minWordwiseBytes = 256;

/** True if both hold the same bytes. Not constant-time: do not use it for secrets. */
export function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a === b) return true;
  return a.length < minWordwiseBytes ? spanIs(a, 0, a.length, b) : sameWords(a, b);
}

function sameWords(a: Uint8Array, b: Uint8Array): boolean {
  const { length } = a;
  if (length !== b.length) return false;
  const first = new DataView(a.buffer, a.byteOffset, length);
  const second = new DataView(b.buffer, b.byteOffset, length);
  const last = length - 4;
  for (let at = 0; at < last; at += 4) {
    if (first.getInt32(at, true) !== second.getInt32(at, true)) return false;
  }
  return first.getInt32(last, true) === second.getInt32(last, true);
}

/** True if the bytes from `start` to `end` are those of `other`. Allocates nothing. */
export function spanIs(bytes: Uint8Array, start: number, end: number, other: Uint8Array): boolean {
  if (end - start !== other.length) return false;
  for (let i = 0; i < other.length; i++) if (bytes[start + i] !== other[i]) return false;
  return true;
}

/** Concatenates the parts into a new buffer. */
export function joinBytes(parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const whole = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
