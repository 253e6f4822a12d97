/** Follows the path of a field through a JSON Schema, across arrays and unions. */
import type { AnySchema, JsonSchema } from "../contracts/services.ts";
import { describeSchema } from "./describe_schema.ts";

const scalarTypes: readonly unknown[] = ["string", "number", "integer", "boolean", "null"];

/** What a schema says about one part of a path. */
export interface PathStep {
  readonly name: string;
  /** The names that the schema knows in its place. */
  readonly siblings: readonly string[];
  /** The schemas that its value, or each item of it, may have. None if it cannot exist. */
  readonly schemas: readonly JsonSchema[];
  readonly isArray: boolean;
  readonly hasDefault: boolean;
}

/**
 * Returns one step for each part of a dotted path. What the schema does not show may be anything.
 * The values that JSON lacks have types of their own, such as "date" and "bigint".
 */
export function followPath(schema: AnySchema, side: "input" | "output", path: string): PathStep[] {
  const root = describeSchema(schema, side) ?? {};
  let parents = alternativesOf(root);
  return path.split(".").map((name) => {
    const siblings = parents.flatMap((it) => Object.keys(it.properties ?? {}));
    const declared = parents.flatMap((it) => propertyOf(it, name));
    const values = declared.flatMap(alternativesOf);
    parents = values.flatMap(itemsOf);
    return {
      name,
      siblings,
      schemas: parents,
      isArray: values.some((it) => it.type === "array"),
      hasDefault: [...declared, ...values].some((it) => "default" in it),
    };
  });
}

function alternativesOf(schema: JsonSchema): JsonSchema[] {
  const alternatives = (schema.anyOf ?? schema.oneOf) as JsonSchema[] | undefined;
  if (Array.isArray(schema.type)) return schema.type.map((type) => ({ ...schema, type }));
  return alternatives?.flatMap(alternativesOf) ?? [schema];
}

function itemsOf(schema: JsonSchema): JsonSchema[] {
  return schema.type === "array" ? alternativesOf((schema.items || {}) as JsonSchema) : [schema];
}

/** Returns nothing only if the schema rules the property out. An empty schema allows anything. */
function propertyOf(schema: JsonSchema, name: string): JsonSchema[] {
  const properties = (schema.properties ?? {}) as Record<string, JsonSchema>;
  if (Object.hasOwn(properties, name)) return [properties[name]];
  const isClosed = schema.type === "object"
    ? schema.additionalProperties === false
    : scalarTypes.includes(schema.type);
  return isClosed ? [] : [{}];
}
