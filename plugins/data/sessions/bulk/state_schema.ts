/** Describes a type's state to an import, which reads cells by it. */
import { type AnySchema, type JsonSchema, jsonSchema } from "../../../../core/mod.ts";
import { definitionOf, type ZodSchema } from "../../../shared/records/zod_structure.ts";

/**
 * Returns the JSON Schema of what a schema takes, with the further types `date`, `bigint`, `bytes`
 * and `set`. Undefined if the schema's library has none.
 * @param parents the schemas that are being described, which a recursive one meets again.
 */
export function describeState(
  schema: AnySchema,
  parents: readonly ZodSchema[] = [],
): JsonSchema | undefined {
  const unrepresentable = ({ zodSchema }: { zodSchema: ZodSchema }): JsonSchema => {
    if (parents.includes(zodSchema)) return {};
    const describe = (part: ZodSchema): JsonSchema =>
      describeState(part as AnySchema, [...parents, zodSchema]) ?? {};
    const definition = definitionOf(zodSchema);
    switch (definition.type) {
      case "date":
      case "bigint":
        return { type: definition.type };
      case "set":
        return { type: "set", items: describe(definition.valueType) };
      case "default":
      case "prefault":
      case "catch":
        // Only the default value has no JSON form.
        return describe(definition.innerType);
      default:
        return zodSchema._zod.bag.Class === Uint8Array ? { type: "bytes" } : {};
    }
  };
  return jsonSchema(schema, "input", { libraryOptions: { unrepresentable } });
}
