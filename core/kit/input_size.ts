/** The size of the encoded input of a call, a message or an upload, which a node decodes whole. */
import { CodecError, codecLimits, countObjects } from "@mycnet/protocols/codec";

/**
 * The most objects, lists, dates and byte arrays in one input. An empty object is one byte of input,
 * so the limit on bytes alone would let one call fill a heap.
 */
export const maxInputObjects = 1_000_000;

/** Returns which limit an encoded input exceeds, as a predicate. Malformed bytes exceed none. */
export function excessOf(encoded: Uint8Array): string | undefined {
  const { length } = encoded;
  if (length <= maxInputObjects) return undefined;
  if (length > codecLimits.bytes) return `has ${length} bytes; the limit is ${codecLimits.bytes}`;
  try {
    const objects = countObjects(encoded);
    if (objects <= maxInputObjects) return undefined;
    return `has ${objects} objects and lists; the limit is ${maxInputObjects}`;
  } catch (error) {
    if (error instanceof CodecError) return undefined;
    throw error;
  }
}
