/** The size of the encoded input of a call, a message or an upload, which a node decodes whole. */
import { CodecError, codecLimits, countObjects, encodeShared } from "@mycnet/protocols/codec";
import { textOf } from "@mycnet/protocols/text";
import { codeOf, MycnetError } from "../kernel/errors.ts";
import { isLarge } from "./large_values.ts";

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

/** Returns the code with which a value is refused whose encoding has thrown `error`. */
export function encodingErrorCode(error: unknown): "too_large" | "invalid_argument" {
  return codeOf(error) === "too_large" ? "too_large" : "invalid_argument";
}

/**
 * Call this before walking a user's value that has not been encoded yet. One that holds an object
 * many times is small in memory, but its walk may never end.
 * @throws {MycnetError} `too_large` or `invalid_argument` for a large value that the codec refuses.
 */
export function checkWalkable(value: unknown, name: string): void {
  if (!isLarge(value)) return;
  try {
    encodeShared(value, name);
  } catch (error) {
    throw new MycnetError(encodingErrorCode(error), textOf(error), { cause: error });
  }
}
