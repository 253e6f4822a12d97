/**
 * UTF-8 (RFC 3629) without TextEncoder, which is not part of ECMAScript.
 *
 * The loops are optimized for short ASCII strings, with one comparison per character. Encoding
 * replaces lone surrogates with U+FFFD, as the Encoding standard does. Decoding throws on overlong
 * forms, surrogates, values above U+10FFFF and truncated sequences, so each string has one encoding
 * and all nodes read it alike.
 */

const { charCodeAt } = String.prototype;
const maxShortBytes = 200;
/** A reused array for each length, so that a short string is decoded without garbage. */
const shortUnits: (number[] | undefined)[] = Array.from({ length: 2 * maxShortBytes + 1 });
/** The code units that a byte adds to a string. */
const unitsOfByte = Uint8Array.from({ length: 256 }, (_, byte) => {
  if (isContinuation(byte)) return 0;
  return byte >= 0xf0 ? 2 : 1;
});

/** Returns the UTF-8 length of `text`, in bytes. */
export function utf8Length(text: string): number {
  // Not `text.length` and `text.charCodeAt`: codec/plain_encoder.ts says why.
  const { length: units } = `${text}`;
  let length = units;
  for (let i = 0; i < units; i++) {
    const unit = charCodeAt.call(text, i);
    if (unit < 0x80) continue;
    if (unit < 0x800) length += 1;
    else {
      length += 2;
      // A pair is two units and four bytes: its second unit adds nothing.
      if (isHigh(unit) && i + 1 < units && isLow(text.charCodeAt(i + 1))) i++;
    }
  }
  return length;
}

/**
 * Writes `text` into `target` at `offset` and returns the offset after it. `target` needs up to
 * three bytes for each UTF-16 code unit.
 */
export function writeUtf8(target: Uint8Array, offset: number, text: string): number {
  // Not `text.length` and `text.charCodeAt`: codec/plain_encoder.ts says why.
  const { length } = `${text}`;
  for (let i = 0; i < length; i++) {
    let unit = charCodeAt.call(text, i);
    if (unit < 0x80) {
      target[offset++] = unit;
      continue;
    }
    if (unit < 0x800) {
      target[offset++] = 0xc0 | unit >> 6;
      target[offset++] = 0x80 | unit & 0x3f;
      continue;
    }
    if (isSurrogate(unit)) {
      const next = i + 1 < length ? text.charCodeAt(i + 1) : 0;
      if (isHigh(unit) && isLow(next)) {
        const point = 0x10000 + ((unit & 0x3ff) << 10) + (next & 0x3ff);
        i++;
        target[offset++] = 0xf0 | point >> 18;
        target[offset++] = 0x80 | point >> 12 & 0x3f;
        target[offset++] = 0x80 | point >> 6 & 0x3f;
        target[offset++] = 0x80 | point & 0x3f;
        continue;
      }
      unit = 0xfffd;
    }
    target[offset++] = 0xe0 | unit >> 12;
    target[offset++] = 0x80 | unit >> 6 & 0x3f;
    target[offset++] = 0x80 | unit & 0x3f;
  }
  return offset;
}

/** The UTF-8 encoding of `text`. */
export function encodeUtf8(text: string): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(utf8Length(text));
  writeUtf8(bytes, 0, text);
  return bytes;
}

/**
 * Decodes the bytes from `start` to `end`.
 * @throws {TypeError} if they are not well-formed UTF-8.
 */
export function decodeUtf8(bytes: Uint8Array, start = 0, end: number = bytes.length): string {
  if (end > bytes.length) throw malformed();
  if (end - start <= maxShortBytes) {
    return decodeAscii(bytes, start, end) ?? decodeShort(bytes, start, end);
  }
  // Chunks keep the argument list of fromCharCode short.
  let text = "";
  let at = start;
  while (at < end) {
    let chunkEnd = Math.min(at + maxShortBytes, end);
    // A chunk ends before the first byte of a sequence, which has up to three more.
    for (let i = 0; i < 3 && chunkEnd < end && isContinuation(bytes[chunkEnd]!); i++) chunkEnd--;
    text += decodeShort(bytes, at, chunkEnd);
    at = chunkEnd;
  }
  return text;
}

/** Returns a short text, or undefined if it is not ASCII. */
function decodeAscii(bytes: Uint8Array, start: number, end: number): string | undefined {
  const length = end - start;
  if (length <= 0) return "";
  const units = shortUnits[length] ??= Array.from({ length }, () => 0);
  for (let at = 0; at < length; at++) {
    const byte = bytes[start + at]!;
    if (byte >= 0x80) return undefined;
    units[at] = byte;
  }
  return String.fromCharCode.apply(null, units);
}

function decodeShort(bytes: Uint8Array, start: number, end: number): string {
  let length = 0;
  for (let at = start; at < end; at++) length += unitsOfByte[bytes[at]!]!;
  const units = shortUnits[length] ??= Array.from({ length }, () => 0);
  let count = 0;
  let at = start;
  while (at < end) {
    const first = bytes[at++]!;
    if (first < 0x80) {
      units[count++] = first;
      continue;
    }
    if (first < 0xc2 || at >= end || !isContinuation(bytes[at]!)) throw malformed();
    if (first < 0xe0) {
      units[count++] = (first & 0x1f) << 6 | bytes[at++]! & 0x3f;
      continue;
    }
    const size = first >= 0xf0 ? 3 : 2;
    if (first > 0xf4 || at + size > end) throw malformed();
    let point = first & (0x3f >> size);
    for (let i = 0; i < size; i++) {
      const next = bytes[at++]!;
      if (!isContinuation(next)) throw malformed();
      point = point << 6 | next & 0x3f;
    }
    if (size === 2 && (point < 0x800 || isSurrogate(point))) throw malformed();
    if (size === 3 && (point < 0x10000 || point > 0x10ffff)) throw malformed();
    if (size === 2) units[count++] = point;
    else {
      units[count++] = 0xd800 | (point - 0x10000) >> 10;
      units[count++] = 0xdc00 | (point - 0x10000) & 0x3ff;
    }
  }
  return String.fromCharCode.apply(null, units);
}

function isContinuation(byte: number): boolean {
  return (byte & 0xc0) === 0x80;
}

function isSurrogate(unit: number): boolean {
  return (unit & 0xf800) === 0xd800;
}

function isHigh(unit: number): boolean {
  return (unit & 0xfc00) === 0xd800;
}

function isLow(unit: number): boolean {
  return (unit & 0xfc00) === 0xdc00;
}

function malformed(): TypeError {
  return new TypeError("malformed UTF-8");
}
