/**
 * ASCII through the platform's encoder and decoder, which the MessagePack library needs too. A call
 * costs as much as a loop over 60 characters, whatever the length.
 */

declare const TextEncoder: new () => {
  encodeInto(text: string, bytes: Uint8Array): { read: number };
};
declare const TextDecoder: new () => { decode(bytes: Uint8Array): string };
declare const Buffer: { prototype: { utf8Slice?(start: number, end: number): string } };

/** The length from which these functions are faster than a loop. */
export const minPlatformLength = 64;

const encoder = new TextEncoder();
const decoder = new TextDecoder();
/** Twice as fast as `decoder`. Browsers lack it. */
const utf8Slice = typeof Buffer === "undefined" ? undefined : Buffer.prototype.utf8Slice;

/** Writes a string into as many bytes as it has characters. Returns false if it is not ASCII. */
export function writeAscii(text: string, bytes: Uint8Array): boolean {
  return encoder.encodeInto(text, bytes).read === bytes.length;
}

/** Decodes some bytes. Returns undefined if they are not ASCII. */
export function readAscii(bytes: Uint8Array, start: number, length: number): string | undefined {
  const end = start + length;
  const text = utf8Slice?.call(bytes, start, end) ?? decoder.decode(bytes.subarray(start, end));
  return text.length === length && !text.includes("\ufffd") ? text : undefined;
}
