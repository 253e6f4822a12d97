/**
 * Describes a type's state to an import, which converts the text of CSV cells by that description.
 */
import { type AnySchema, describeSchema, type JsonSchema } from "../../../../core/mod.ts";

/** The values beyond JSON that an import can make from a cell. */
const cellTypes: readonly string[] = ["date", "bigint", "bytes", "set"];

/** Returns the JSON Schema of a schema's input, with `cellTypes` as further types. */
export function describeState(schema: AnySchema): JsonSchema | undefined {
  return describeSchema(schema, "input", (it) => cellTypes.includes(it.type) ? it : undefined);
}
