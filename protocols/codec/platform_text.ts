/**
 * ASCII through the platform's encoder and decoder, which the MessagePack library needs too. A call
 * costs as much as a loop over 60 characters, whatever the length.
 */

declare const TextEncoder: new () => {
  encodeInto(text: string, bytes: Uint8Array): { read: number };
};
declare const TextDecoder: new () => { decode(bytes: Uint8Array): string };

/** The length from which these functions are faster than a loop. */
export const minPlatformLength = 64;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Writes a string into as many bytes as it has characters. Returns false if it is not ASCII. */
export function writeAscii(text: string, bytes: Uint8Array): boolean {
  return encoder.encodeInto(text, bytes).read === bytes.length;
}

/** Decodes bytes. Returns undefined if they are not ASCII. */
export function readAscii(bytes: Uint8Array): string | undefined {
  const text = decoder.decode(bytes);
  return text.length === bytes.length && !text.includes("\ufffd") ? text : undefined;
}
