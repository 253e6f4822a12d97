/** Gossip keys as text. */

/** Decodes a base64 key. Returns undefined unless it is 16, 24 or 32 bytes. */
export function parseKey(text: string): Uint8Array | undefined {
  try {
    const key = Uint8Array.fromBase64(text);
    return [16, 24, 32].includes(key.length) ? key : undefined;
  } catch {
    return undefined;
  }
}

/** Encodes a key as base64. */
export function formatKey(key: Uint8Array): string {
  return Uint8Array.from(key).toBase64();
}
