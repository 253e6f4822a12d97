/**
 * Decides whether a host with an older version of a session type can answer a call.
 *
 * In a rolling deploy, a new caller may reach a shard whose owner still runs the old version. The
 * old schema would silently strip a field that it does not know. Moving the shard to a new host
 * prevents that, but most calls do not need it.
 *
 * So the JSON Schemas of the two versions of the method are compared:
 *
 * - The input is checked by value. The old schema must accept this call's input, and keep its
 *   fields.
 * - The output is checked by type. The old schema must be a subtype of the new one.
 *
 * A difference that this code does not understand counts as incompatible. That costs a move of the
 * shard, but never loses an input.
 *
 * For example, version 2 adds the optional input field `note`. A call without `note` can run on
 * version 1, and a call with it cannot. If version 2 adds a required field to the output, no call
 * can.
 */
import type { JsonSchema, MethodDescription } from "../../../../core/mod.ts";

/** The keywords that are compared one by one. */
interface Schema {
  readonly type?: unknown;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly items?: Schema;
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly enum?: readonly unknown[];
  readonly additionalProperties?: Schema | boolean;
}

/** The schemas of a method. */
export type MethodSchemas = Pick<
  MethodDescription,
  "input" | "output" | "streamItem" | "approximate" | "stateVersion"
>;

/** Returns true if the `older` method can answer a call of the `newer` one with this input. */
export function canAnswer(older: MethodSchemas, newer: MethodSchemas, input: unknown): boolean {
  if (older.stateVersion !== newer.stateVersion) return false;
  return isInputCompatible(older, newer, input) && isOutputCompatible(older, newer);
}

/** `approximate` has the schemas with values that JSON lacks, such as dates. */
function inputOf(method: MethodSchemas): JsonSchema | undefined {
  return method.input ?? method.approximate?.input;
}

function outputOf({ output, streamItem, approximate }: MethodSchemas): JsonSchema | undefined {
  return output ?? streamItem ?? approximate?.output ?? approximate?.streamItem;
}

function isInputCompatible(older: MethodSchemas, newer: MethodSchemas, input: unknown): boolean {
  const oldInput = inputOf(older);
  const newInput = inputOf(newer);
  if (oldInput !== undefined && newInput !== undefined) {
    return comparableJson(oldInput) === comparableJson(newInput) ||
      keepsValue(oldInput, newInput, input);
  }
  if (input === undefined) return true;
  // Without schemas to compare, only a value that has no fields is sure to lose none.
  return !older.input && !newer.input && !isContainer(input);
}

function isOutputCompatible(older: MethodSchemas, newer: MethodSchemas): boolean {
  const oldOutput = outputOf(older);
  const newOutput = outputOf(newer);
  if (newOutput === undefined) return true;
  if (oldOutput === undefined) return false;
  return comparableJson(oldOutput) === comparableJson(newOutput) || isSubtype(oldOutput, newOutput);
}

/**
 * Like {@linkcode canAnswer}, for a table's host that stores and returns whole records.
 * @param allowsNewFields false if the host has to declare each field of the input.
 */
export function canStore(
  older: MethodSchemas,
  newer: MethodSchemas,
  input: unknown,
  allowsNewFields: boolean,
): boolean {
  // The host returns whole records, so the output needs no check.
  const inputOnly = { stateVersion: newer.stateVersion, input: inputOf(newer) };
  if (!allowsNewFields || inputOnly.input === undefined) return canAnswer(older, inputOnly, input);
  const sharedInput = withoutNewFields(inputOnly.input, inputOf(older));
  return canAnswer(older, { ...inputOnly, input: sharedInput }, input);
}

/** Returns a schema without the fields that an older one lacks. */
function withoutNewFields(newer: Schema, older: Schema | undefined): JsonSchema {
  if (older === undefined) return { ...newer };
  const common: Record<string, unknown> = { ...newer };
  for (const keyword of ["anyOf", "oneOf"] as const) {
    const variants = newer[keyword]?.map((it, at) => withoutNewFields(it, older[keyword]?.[at]));
    if (variants !== undefined) common[keyword] = variants;
  }
  if (newer.items) common.items = withoutNewFields(newer.items, older.items);
  if (typeof newer.additionalProperties === "object") {
    common.additionalProperties = withoutNewFields(
      newer.additionalProperties,
      Object(older.additionalProperties),
    );
  } else if (typeof older.additionalProperties !== "object") {
    // A strict schema also stores the fields that only its caller declares.
    common.additionalProperties = older.additionalProperties;
  }
  if (newer.properties && older.properties) {
    const shared = Object.entries(newer.properties).filter(([name]) => propertyOf(older, name));
    const parts = shared.map(([name, it]) => [name, withoutNewFields(it, propertyOf(older, name))]);
    common.properties = Object.fromEntries(parts);
  }
  return common;
}

/** True if the older schema accepts a value without dropping a field that the newer one knows. */
function keepsValue(older: Schema, newer: Schema, value: unknown): boolean {
  if (value === undefined || isSame(older, newer)) return true;
  if (isUnion(older) || isUnion(newer)) return keepsVariant(older, newer, value);
  if (older.enum && newer.enum) return older.enum.includes(value);
  const isList = Array.isArray(value) || value instanceof Set || value instanceof Map;
  if (older.items && newer.items && isList) {
    return isSameExcept(older, newer, "items") &&
      [...value].every((it) => keepsValue(older.items!, newer.items!, it));
  }
  return isContainer(value) && keepsFields(older, newer, value as Record<string, unknown>);
}

/** A value may belong to several new variants. Each needs an old variant that keeps its fields. */
function keepsVariant(older: Schema, newer: Schema, value: unknown): boolean {
  const newMatches = variantsOf(newer).filter((it) => mayMatch(it, value));
  const oldMatches = variantsOf(older).filter((it) => mayMatch(it, value));
  return oldMatches.length > 0 &&
    newMatches.every((it) => oldMatches.some((old) => keepsValue(old, it, value)));
}

function keepsFields(older: Schema, newer: Schema, fields: Record<string, unknown>): boolean {
  if (!older.properties || !newer.properties) return false;
  if (!isSameExcept(older, newer, "properties", "required")) return false;
  if (older.required?.some((name) => fields[name] === undefined)) return false;
  return Object.entries(newer.properties).every(([name, schema]) => {
    if (fields[name] === undefined) return true;
    const old = propertyOf(older, name);
    return old !== undefined && keepsValue(old, schema, fields[name]);
  });
}

/** True if a value may belong to this variant of a union. */
function mayMatch(schema: Schema & { readonly const?: unknown }, value: unknown): boolean {
  if ("const" in schema) return schema.const === value;
  const isNullVariant = schema.type === "null";
  const isNull = value === null;
  if (isNullVariant !== isNull) return false;
  if (!schema.properties) return true;
  if (!isContainer(value)) return false;
  // The constant fields are the union's discriminators.
  const fields = value as Record<string, unknown>;
  return Object.entries(schema.properties)
    .every(([name, field]) => !("const" in field) || field.const === fields[name]);
}

/** True if every value of the older schema has what the newer one promises. */
function isSubtype(older: Schema, newer: Schema): boolean {
  if (isSame(older, newer)) return true;
  if (isUnion(older) || isUnion(newer)) {
    const newVariants = variantsOf(newer);
    return variantsOf(older).every((old) => newVariants.some((it) => isSubtype(old, it)));
  }
  if (older.enum && newer.enum) return older.enum.every((it) => newer.enum!.includes(it));
  if (older.items && newer.items) {
    return older.type === newer.type && isSubtype(older.items, newer.items);
  }
  return older.type === "object" && newer.type === "object" && isObjectSubtype(older, newer);
}

function isObjectSubtype(older: Schema, newer: Schema): boolean {
  const oldAdditional = older.additionalProperties;
  const newAdditional = newer.additionalProperties;
  const areRecords = typeof oldAdditional === "object" && typeof newAdditional === "object";
  if (areRecords && !isSubtype(oldAdditional, newAdditional)) return false;
  if (newer.required?.some((name) => !older.required?.includes(name))) return false;
  return Object.entries(newer.properties ?? {}).every(([name, schema]) => {
    const old = propertyOf(older, name);
    // A field that the older schema lacks is optional in the newer one, as was checked above.
    return old === undefined || isSubtype(old, schema);
  });
}

function isUnion(schema: Schema): boolean {
  return variantsOf(schema).length > 1;
}

function variantsOf(schema: Schema): readonly Schema[] {
  return schema.anyOf ?? schema.oneOf ?? [schema];
}

function propertyOf({ properties = {} }: Schema, name: string): Schema | undefined {
  return Object.hasOwn(properties, name) ? properties[name] : undefined;
}

/** A schema with a `$ref` never counts as the same, since the definitions may differ. */
function isSame(a: Schema, b: Schema): boolean {
  const text = comparableJson(a);
  return text === comparableJson(b) && !text.includes('"$ref"');
}

function isSameExcept(a: Schema, b: Schema, ...keywords: (keyof Schema)[]): boolean {
  const blanks = Object.fromEntries(keywords.map((it) => [it, undefined]));
  return isSame({ ...a, ...blanks }, { ...b, ...blanks });
}

/** Returns a schema as JSON, without its documentation and dialect. */
function comparableJson(schema: Schema | JsonSchema): string {
  const isNote = (key: string) => key === "description" || key === "title" || key === "$schema";
  return JSON.stringify(
    schema,
    (key, it) => isNote(key) && typeof it === "string" ? undefined : it,
  );
}

/** True for a value that may have fields or items, which a schema could strip. */
function isContainer(value: unknown): boolean {
  return typeof value === "object" && value !== null && !(value instanceof Date) &&
    !ArrayBuffer.isView(value);
}
