/** Says which values and fields a JSON Schema takes, whatever references and unions it has. */
import type { JsonSchema } from "../../../core/mod.ts";

/** Bounds the work on a recursive schema, or on one from another node. */
const maxSteps = 10_000;
const maxDepth = 32;

/**
 * Returns the alternatives of a schema, each without a reference, union or intersection of its own.
 * @param root the document to which its references refer.
 */
export function variantsOf(schema: JsonSchema, root: JsonSchema): JsonSchema[] {
  let steps = 0;
  const expand = (part: JsonSchema, depth: number): JsonSchema[] => {
    steps++;
    if (steps > maxSteps || depth > maxDepth) return [{}];
    const { $ref, anyOf, oneOf, allOf, ...own } = part;
    const inner = (it: unknown): JsonSchema[] => expand(Object(it), depth + 1);
    const conditions = [
      ...(typeof $ref === "string" ? [inner(resolve($ref, root))] : []),
      ...[anyOf, oneOf].filter(Array.isArray).map((union) => union.flatMap(inner)),
      ...(Array.isArray(allOf) ? allOf.map(inner) : []),
    ];
    return conditions.reduce(combine, [own]);
  };
  return expand(schema, 0);
}

/** Returns the fields of a variant, or undefined if it is no object with named fields. */
export function fieldsOf(variant: JsonSchema): Readonly<Record<string, JsonSchema>> | undefined {
  return variant.properties as Record<string, JsonSchema> | undefined;
}

/** Returns the names of the fields that a variant requires. */
export function requiredOf({ required }: JsonSchema): readonly string[] {
  return Array.isArray(required) ? required : [];
}

/** Returns each schema that a field has in any of the variants. */
export function schemasOfField(variants: readonly JsonSchema[], name: string): JsonSchema[] {
  const objects = variants.map((it) => fieldsOf(it) ?? {});
  return objects.filter((it) => Object.hasOwn(it, name)).map((it) => it[name]);
}

/** Returns the variants of what must match one of `left` and one of `right`. */
function combine(left: JsonSchema[], right: JsonSchema[]): JsonSchema[] {
  const pairs = left.values().flatMap((a) => right.values().map((b) => intersect(a, b)));
  return pairs.take(maxSteps).toArray();
}

function intersect(a: JsonSchema, b: JsonSchema): JsonSchema {
  if (fieldsOf(a) === undefined || fieldsOf(b) === undefined) return { ...a, ...b };
  const properties = { ...fieldsOf(a), ...fieldsOf(b) };
  return { ...a, ...b, properties, required: [...requiredOf(a), ...requiredOf(b)] };
}

/** Follows a JSON Pointer (RFC 6901). */
export function resolve($ref: string, root: JsonSchema): unknown {
  const steps = $ref.split("/").slice(1)
    .map((it) => it.replaceAll("~1", "/").replaceAll("~0", "~"));
  return steps.reduce<unknown>((part, step) => Object(part)[step], root);
}
