/** Decodes MessagePack values that other nodes sent or stored, and that may be malformed. */
import { decode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { type ErrorCode, MycnetError } from "../../../core/mod.ts";

/** Decodes a value without validating it. Returns undefined if it is malformed. */
export function tryDecode(bytes: Uint8Array): unknown {
  try {
    return decode(bytes);
  } catch {
    return undefined;
  }
}

/** Decodes and validates a value. Returns undefined if it is malformed or invalid. */
export function tryDecodeAs<T>(schema: z.ZodType<T>, bytes: Uint8Array): T | undefined {
  return schema.safeParse(tryDecode(bytes)).data;
}

/** Decodes and validates a value. @throws `code` with `message` if it is malformed or invalid. */
export function decodeAs<T>(
  schema: z.ZodType<T>,
  bytes: Uint8Array,
  code: ErrorCode,
  message: string,
): T {
  try {
    return schema.parse(decode(bytes));
  } catch (cause) {
    throw new MycnetError(code, message, { cause });
  }
}

/** Returns the schema of a byte array of at most `maxBytes`. */
export function binary(maxBytes: number): z.ZodType<Uint8Array> {
  return z.custom<Uint8Array>((it) => it instanceof Uint8Array && it.length <= maxBytes);
}
