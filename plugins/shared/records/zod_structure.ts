/**
 * Reads the structure of zod schemas, from the definitions that `zod/v4/core` exports for libraries.
 */
import { z } from "zod";
import { parseValue } from "../../../core/mod.ts";

export type ZodSchema = z.core.$ZodType;
type Definition = z.core.$ZodTypes["_zod"]["def"];

/** Ends the search for a default in a recursive schema that creates new parts for ever. */
const maxSearchedSchemas = 2000;

/** What each lazy schema's getter has returned. A recursive one may build new schemas each time. */
const lazySchemas = new WeakMap<object, ZodSchema>();

/** True for a schema of zod 4, from any copy of the package. */
export function isZodSchema(schema: object): schema is ZodSchema {
  return schema instanceof z.core.$ZodType;
}

/** Returns a schema's kind and settings. */
export function definitionOf(schema: ZodSchema): Definition {
  return schema._zod.def as Definition;
}

/** Returns the fields of an object, or of a record with a fixed set of keys. */
export function fieldsOf(schema: ZodSchema): [name: string, schema: ZodSchema][] {
  const definition = definitionOf(schema);
  if (definition.type === "object") return Object.entries(definition.shape);
  if (definition.type !== "record" || definition.partial) return [];
  return fixedKeysOf(definition.keyType).map((key) => [key, definition.valueType]);
}

/** Returns the schemas that a schema is made of. */
export function partsOf(schema: ZodSchema): readonly ZodSchema[] {
  const definition = definitionOf(schema);
  switch (definition.type) {
    case "object":
      return [...Object.values(definition.shape), definition.catchall ?? []].flat();
    case "tuple":
      return [...definition.items, definition.rest ?? []].flat();
    case "array":
      return [definition.element];
    case "record":
    case "map":
    case "set":
      return [definition.valueType];
    case "union":
      return definition.options;
    case "intersection":
      return [definition.left, definition.right];
    case "pipe":
      return [definition.in, definition.out];
    case "lazy":
      return [lazySchemas.getOrInsertComputed(definition.getter, () => definition.getter())];
    default:
      return "innerType" in definition ? [definition.innerType] : [];
  }
}

/** True if a field at any depth may have a default. */
export function containsDefault(root: ZodSchema): boolean {
  const schemas = new Set([root]);
  for (const schema of schemas) {
    if (schemas.size > maxSearchedSchemas) return true;
    if (fieldsOf(schema).some(([, field]) => hasDefault(field))) return true;
    for (const part of partsOf(schema)) schemas.add(part);
  }
  return false;
}

/** True if parsing gives a field a value when it is missing. */
export function hasDefault(field: ZodSchema): boolean {
  // zod has no public form of these. A trial would run every required field's refinements.
  const { optin, optout } = field._zod;
  if (optin === undefined || (optin === "optional" && optout === "optional")) return false;
  return defaultOf(field) !== undefined;
}

/** Returns a field's default, or undefined if it has none or its schema is asynchronous. */
export function defaultOf(field: ZodSchema): unknown {
  const result = parseValue(field, undefined);
  return result instanceof Promise || result.issues !== undefined ? undefined : result.value;
}

/** Returns the option of a discriminated union that has a tag, if exactly one has it. */
export function optionOf(union: ZodSchema, tag: unknown): ZodSchema | undefined {
  try {
    return z.core.getDiscriminatedOption(union as z.core.$ZodDiscriminatedUnion, tag as never);
  } catch {
    return undefined; // Several options allow a missing tag.
  }
}

/** Returns the keys that a record must have. Parsing an empty one gives each of them a default. */
function fixedKeysOf(keyType: z.core.$ZodRecordKey): string[] {
  const emptyRecord = z.record(keyType, z.boolean().default(true)).prefault({});
  return Object.keys(defaultOf(emptyRecord) ?? {});
}
