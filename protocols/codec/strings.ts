/**
 * The library's encoder and decoder, corrected so that every string survives them.
 *
 * For long strings the library uses TextEncoder, which replaces lone surrogates, and TextDecoder,
 * which drops a leading U+FEFF. UTF-8 has no form for a lone surrogate, so it takes three bytes:
 *
 * | string          | bytes                  | the uncorrected library reads |
 * |-----------------|------------------------|-------------------------------|
 * | up to 200 bytes | `ED 101xxxxx 10xxxxxx` | the surrogate, as in WTF-8    |
 * | longer          | `F1 100xxxxx 10xxxxxx` | one U+FFFD                    |
 *
 * Releases up to 4 would read WTF-8 in a long string as three U+FFFD, and the string could then
 * exceed its schema's maximum length. The second form is a truncated sequence, which counts as one.
 *
 * The library has no hook for strings, so these classes override private methods of the pinned
 * version.
 */
import { Decoder, Encoder } from "@msgpack/msgpack";
import { utf8Length } from "../utf8.ts";

/** The library decodes longer strings with TextDecoder. */
const maxShortBytes = 200;
const shortForm = 0xeda080;
const longForm = 0xf18080;
/** The bits of a form that hold the surrogate. */
const payloadMask = 0x001f3f;
const byteOrderMark = 0xefbbbf;
const firstSurrogate = 0xd800;

interface LibraryEncoder {
  readonly bytes: Uint8Array;
  readonly pos: number;
  encodeSharedRef(value: unknown): Uint8Array<ArrayBuffer>;
  encodeString(text: string): void;
}

interface LibraryDecoder {
  readonly bytes: Uint8Array;
  readonly pos: number;
  decode(bytes: Uint8Array): unknown;
  decodeUtf8String(length: number, headerLength: number): string;
}

const BaseEncoder: new (options: object) => LibraryEncoder = Encoder as never;
const BaseDecoder: new (options: object) => LibraryDecoder = Decoder as never;

/** An encoder that keeps lone surrogates. */
export class LosslessEncoder extends BaseEncoder {
  override encodeString(text: string): void {
    super.encodeString(text);
    if (text.isWellFormed()) return;
    writeSurrogates(text, this.bytes.subarray(this.pos - utf8Length(text), this.pos));
  }
}

/** A decoder that keeps lone surrogates and a leading U+FEFF. */
export class LosslessDecoder extends BaseDecoder {
  readonly #options: object;

  constructor(options: object) {
    super(options);
    this.#options = options;
  }

  /** The library calls this to decode the values inside an extension. */
  clone(): LosslessDecoder {
    return new LosslessDecoder(this.#options);
  }

  override decodeUtf8String(length: number, headerLength: number): string {
    let text = super.decodeUtf8String(length, headerLength);
    if (length <= maxShortBytes) return text;
    const start = this.pos - length;
    if (uint24(this.bytes, start) === byteOrderMark) text = `\ufeff${text}`;
    if (!text.includes("\ufffd")) return text;
    return readSurrogates(text, this.bytes.subarray(start, this.pos));
  }
}

/** Overwrites the three bytes that the library has written for each lone surrogate. */
function writeSurrogates(text: string, bytes: Uint8Array): void {
  const form = bytes.length <= maxShortBytes ? shortForm : longForm;
  const offsetOf = byteOffsets(text);
  for (const { index } of text.matchAll(/\p{Surrogate}/gu)) {
    const bits = text.charCodeAt(index) - firstSurrogate;
    const at = offsetOf(index);
    bytes[at] = form >> 16;
    bytes[at + 1] = (form >> 8) | (bits >> 6);
    bytes[at + 2] = form | (bits & 0x3f);
  }
}

/** Replaces each U+FFFD that stands for a lone surrogate. */
function readSurrogates(text: string, bytes: Uint8Array): string {
  const offsetOf = byteOffsets(text);
  // Matching runs keeps a string of nothing but malformed bytes cheap.
  return text.replace(/\ufffd{1,1024}/g, (run: string, index: number): string => {
    const start = offsetOf(index);
    const units: number[] = [];
    for (let at = 0; at < run.length; at++) units.push(unitOf(uint24(bytes, start + 3 * at)));
    return String.fromCharCode(...units);
  });
}

/** Returns the surrogate of a long form, and U+FFFD for other bytes. */
function unitOf(sequence: number): number {
  if ((sequence & ~payloadMask) !== longForm) return 0xfffd;
  return firstSurrogate | ((sequence & 0x1f00) >> 2) | (sequence & 0x3f);
}

/** Returns a function that converts rising indexes of `text` to offsets in its encoding. */
function byteOffsets(text: string): (index: number) => number {
  let previous = 0;
  let offset = 0;
  return (index) => {
    offset += utf8Length(text.slice(previous, index));
    previous = index;
    return offset;
  };
}

function uint24(bytes: Uint8Array, at: number): number {
  return bytes[at]! << 16 | bytes[at + 1]! << 8 | bytes[at + 2]!;
}
