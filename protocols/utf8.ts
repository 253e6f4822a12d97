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
/** A reused array for each length, so that a short ASCII string is decoded without garbage. */
const shortUnits: (number[] | undefined)[] = Array.from({ length: maxShortBytes + 1 });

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
  const length = end - start;
  if (!(length >= 0 && length <= maxShortBytes && end <= bytes.length)) {
    return decodeAny(bytes, start, end);
  }
  const units = shortUnits[length] ??= Array.from({ length }, () => 0);
  let all = 0;
  for (let at = 0; at < length; at++) all |= units[at] = bytes[start + at]!;
  return all < 0x80 ? String.fromCharCode.apply(null, units) : decodeAny(bytes, start, end);
}

function decodeAny(bytes: Uint8Array, start: number, end: number): string {
  let text = "";
  // Chunks keep the argument list of fromCharCode short and the rope shallow.
  const units: number[] = [];
  let at = start;
  while (at < end) {
    const first = bytes[at++]!;
    if (first < 0x80) units.push(first);
    else {
      const size = first >= 0xf0 ? 3 : first >= 0xe0 ? 2 : 1;
      if (first < 0xc2 || first > 0xf4 || at + size > end) throw malformed();
      let point = first & (0x3f >> size);
      for (let i = 0; i < size; i++) {
        const next = bytes[at++]!;
        if ((next & 0xc0) !== 0x80) throw malformed();
        point = point << 6 | next & 0x3f;
      }
      if (size === 2 && (point < 0x800 || isSurrogate(point))) throw malformed();
      if (size === 3 && (point < 0x10000 || point > 0x10ffff)) throw malformed();
      if (point < 0x10000) units.push(point);
      else units.push(0xd800 | (point - 0x10000) >> 10, 0xdc00 | (point - 0x10000) & 0x3ff);
    }
    if (units.length >= 1024) {
      text += String.fromCharCode.apply(null, units);
      units.length = 0;
    }
  }
  return text + String.fromCharCode.apply(null, units);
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
