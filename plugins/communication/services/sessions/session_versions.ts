/**
 * Decides whether a host of an older version of a session type can answer a call.
 *
 * In a rolling deploy, a new caller may reach a shard whose owner still runs the old version. The old
 * schema would silently strip a field that it does not know. Moving the shard to a new host prevents
 * that, but most calls do not need it.
 *
 * The old host can answer if it has the method, understands the whole input, and returns what the
 * caller's version promises. The two versions' JSON Schemas are compared. A difference that this code
 * does not understand counts as a change, which costs a move of the shard but never loses an input.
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
  return takesInput(older, newer, input) && givesOutput(older, newer);
}

function inputOf(method: MethodSchemas): JsonSchema | undefined {
  return method.input ?? method.approximate?.input;
}

function outputOf({ output, streamItem, approximate }: MethodSchemas): JsonSchema | undefined {
  return output ?? streamItem ?? approximate?.output ?? approximate?.streamItem;
}

function takesInput(older: MethodSchemas, newer: MethodSchemas, input: unknown): boolean {
  const oldInput = inputOf(older);
  const newInput = inputOf(newer);
  if (oldInput !== undefined && newInput !== undefined) {
    return textOf(oldInput) === textOf(newInput) || understands(oldInput, newInput, input);
  }
  if (input === undefined) return true;
  // Without schemas to compare, only a value that has no fields is sure to lose none.
  return !older.input && !newer.input && !isContainer(input);
}

function givesOutput(older: MethodSchemas, newer: MethodSchemas): boolean {
  const oldOutput = outputOf(older);
  const newOutput = outputOf(newer);
  if (newOutput === undefined) return true;
  if (oldOutput === undefined) return false;
  return textOf(oldOutput) === textOf(newOutput) || satisfies(oldOutput, newOutput);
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
  const taken = { stateVersion: newer.stateVersion, input: inputOf(newer) };
  if (!allowsNewFields || taken.input === undefined) return canAnswer(older, taken, input);
  return canAnswer(older, { ...taken, input: commonPart(taken.input, inputOf(older)) }, input);
}

/** Returns a schema without the fields that an older one lacks. */
function commonPart(newer: Schema, older: Schema | undefined): JsonSchema {
  if (older === undefined) return { ...newer };
  const common: Record<string, unknown> = { ...newer };
  for (const keyword of ["anyOf", "oneOf"] as const) {
    const variants = newer[keyword]?.map((it, at) => commonPart(it, older[keyword]?.[at]));
    if (variants !== undefined) common[keyword] = variants;
  }
  if (newer.items) common.items = commonPart(newer.items, older.items);
  if (typeof newer.additionalProperties === "object") {
    common.additionalProperties = commonPart(
      newer.additionalProperties,
      Object(older.additionalProperties),
    );
  } else if (typeof older.additionalProperties !== "object") {
    // A strict schema also stores the fields that only its caller declares.
    common.additionalProperties = older.additionalProperties;
  }
  if (newer.properties && older.properties) {
    const shared = Object.entries(newer.properties).filter(([name]) => propertyOf(older, name));
    const parts = shared.map(([name, it]) => [name, commonPart(it, propertyOf(older, name))]);
    common.properties = Object.fromEntries(parts);
  }
  return common;
}

/** True if the older schema accepts a value without dropping a field that the newer one knows. */
function understands(older: Schema, newer: Schema, value: unknown): boolean {
  if (value === undefined || isSame(older, newer)) return true;
  const oldVariants = variantsOf(older);
  const newVariants = variantsOf(newer);
  if (oldVariants.length > 1 || newVariants.length > 1) {
    const wanted = newVariants.filter((it) => mayMatch(it, value));
    const offered = oldVariants.filter((it) => mayMatch(it, value));
    return offered.length > 0 &&
      wanted.every((it) => offered.some((old) => understands(old, it, value)));
  }
  if (older.enum && newer.enum) return older.enum.includes(value);
  const isList = Array.isArray(value) || value instanceof Set || value instanceof Map;
  if (older.items && newer.items && isList) {
    return isSameBut(older, newer, "items") &&
      [...value].every((it) => understands(older.items!, newer.items!, it));
  }
  if (!older.properties || !newer.properties || !isContainer(value)) return false;
  const fields = value as Record<string, unknown>;
  return isSameBut(older, newer, "properties", "required") &&
    (older.required ?? []).every((name) => fields[name] !== undefined) &&
    Object.entries(newer.properties).every(([name, schema]) => {
      const old = propertyOf(older, name);
      return fields[name] === undefined || (old && understands(old, schema, fields[name]));
    });
}

/** False if a value certainly belongs to another variant of a union. */
function mayMatch(schema: Schema & { readonly const?: unknown }, value: unknown): boolean {
  if ("const" in schema) return schema.const === value;
  if ((schema.type === "null") !== (value === null)) return false;
  if (!schema.properties) return true;
  return isContainer(value) &&
    Object.entries(schema.properties).every(([name, it]) =>
      !("const" in it) || it.const === (value as Record<string, unknown>)[name]
    );
}

/** True if every value of the older schema has what the newer one promises. */
function satisfies(older: Schema, newer: Schema): boolean {
  if (isSame(older, newer)) return true;
  const oldVariants = variantsOf(older);
  const newVariants = variantsOf(newer);
  if (oldVariants.length > 1 || newVariants.length > 1) {
    return oldVariants.every((old) => newVariants.some((it) => satisfies(old, it)));
  }
  if (older.enum && newer.enum) return older.enum.every((it) => newer.enum!.includes(it));
  if (older.items && newer.items) {
    return older.type === newer.type && satisfies(older.items, newer.items);
  }
  if (older.type !== "object" || newer.type !== "object") return false;
  const oldRest = older.additionalProperties;
  const newRest = newer.additionalProperties;
  if (typeof oldRest === "object" && typeof newRest === "object" && !satisfies(oldRest, newRest)) {
    return false;
  }
  return (newer.required ?? []).every((name) => older.required?.includes(name)) &&
    Object.entries(newer.properties ?? {}).every(([name, schema]) => {
      const old = propertyOf(older, name);
      return old === undefined || satisfies(old, schema);
    });
}

function variantsOf(schema: Schema): readonly Schema[] {
  return schema.anyOf ?? schema.oneOf ?? [schema];
}

function propertyOf({ properties = {} }: Schema, name: string): Schema | undefined {
  return Object.hasOwn(properties, name) ? properties[name] : undefined;
}

/** Equal references may still point to different definitions. */
function isSame(a: Schema, b: Schema): boolean {
  const text = textOf(a);
  return text === textOf(b) && !text.includes('"$ref"');
}

function isSameBut(a: Schema, b: Schema, ...keywords: (keyof Schema)[]): boolean {
  const blanks = Object.fromEntries(keywords.map((it) => [it, undefined]));
  return isSame({ ...a, ...blanks }, { ...b, ...blanks });
}

/** A schema without its documentation and dialect. */
function textOf(schema: Schema | JsonSchema): string {
  const isNote = (key: string) => key === "description" || key === "title" || key === "$schema";
  return JSON.stringify(
    schema,
    (key, it) => isNote(key) && typeof it === "string" ? undefined : it,
  );
}

function isContainer(value: unknown): boolean {
  return typeof value === "object" && value !== null && !(value instanceof Date) &&
    !ArrayBuffer.isView(value);
}
