/**
 * UTF-8 through the platform's encoder and decoder, which the MessagePack library needs too. A call
 * costs as much as a loop over 20 to 30 characters, whatever the length.
 */

declare const TextEncoder: new () => {
  encodeInto(text: string, bytes: Uint8Array): { read: number; written: number };
};
declare const TextDecoder: new () => { decode(bytes: Uint8Array): string };
declare const Buffer: { prototype: { utf8Slice?(start: number, end: number): string } };

const encoder = new TextEncoder();
const decoder = new TextDecoder();
/** Twice as fast as `decoder`. Browsers lack it. */
const utf8Slice = typeof Buffer === "undefined" ? undefined : Buffer.prototype.utf8Slice;

/** Writes as much of a string as fits. A lone surrogate becomes U+FFFD. */
export function writeText(text: string, bytes: Uint8Array): { read: number; written: number } {
  const { read, written } = encoder.encodeInto(text, bytes);
  // Deno returns floats. V8 would keep each position that one is added to as a float, for good.
  return { read: read | 0, written: written | 0 };
}

/** Decodes some bytes. Returns undefined if they may be malformed, or start with U+FEFF. */
export function readText(bytes: Uint8Array, start: number, length: number): string | undefined {
  if (bytes[start] === 0xef && bytes[start + 1] === 0xbb) return undefined;
  const end = start + length;
  const text = utf8Slice?.call(bytes, start, end) ?? decoder.decode(bytes.subarray(start, end));
  return text.includes("\ufffd") ? undefined : text;
}
