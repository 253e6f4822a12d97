/** Describes a type's state to an import, which reads cells by it. */
import { type AnySchema, describeSchema, type JsonSchema } from "../../../../core/mod.ts";

/** The values beyond JSON that an import can make from a cell. */
const cellTypes: readonly string[] = ["date", "bigint", "bytes", "set"];

/** Returns the JSON Schema of what a schema takes, with `cellTypes` as further types. */
export function describeState(schema: AnySchema): JsonSchema | undefined {
  return describeSchema(schema, "input", (it) => cellTypes.includes(it.type) ? it : undefined);
}
