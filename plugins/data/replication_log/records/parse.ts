/** Decodes and validates a value from the coordination store. */
import { decode } from "@mycnet/protocols/codec";
import type { z } from "zod";
import { parseValue, type SchemaResult } from "../../../../core/mod.ts";

/** Returns undefined for a value that is absent, damaged or of another schema. */
export function parseRecord<T>(
  schema: z.ZodType<T>,
  bytes: Uint8Array | undefined,
): T | undefined {
  try {
    // These schemas are synchronous.
    const parsed = bytes && parseValue(schema, decode(bytes)) as SchemaResult<T>;
    return parsed?.issues === undefined ? parsed?.value : undefined;
  } catch {
    return undefined;
  }
}
