/** Reads a request's query: a session's key, and the input of a call whose body cannot hold it. */
import {
  type JsonSchema,
  type MethodDescription,
  parseJsonUnbounded,
  textOf,
} from "../../../../core/mod.ts";
import { invalidFields } from "../../../shared/http/body.ts";
import { type Encoding, fromJsonValue, parseJson } from "../../../shared/http/json_values.ts";
import { fieldsOf, schemasOfField, variantsOf } from "../../../shared/http/schema_variants.ts";

/** Holds the whole input as JSON, for a client that does not know its schema. */
const jsonParameter = "mycnet-input";

/** Returns the parameters as they are written, by name. @throws `invalid_argument`. */
function parametersOf(url: string): Map<string, string[]> {
  const parameters = new Map<string, string[]>();
  const at = url.indexOf("?");
  if (at < 0) return parameters;
  for (const pair of url.slice(at + 1).split("&")) {
    const [name] = pair.split("=", 1);
    // Middleware would take `%6Bey=a&key=b` for a request for "a".
    if (name.includes("%")) {
      throw invalidFields([{ field: "query", message: "must not have a percent-encoded name" }]);
    }
    if (pair !== "") parameters.getOrInsert(name, []).push(pair.slice(name.length + 1));
  }
  return parameters;
}

/** Unlike `URLSearchParams`, it refuses malformed UTF-8. */
function decoded(field: string, values: readonly string[]): string {
  if (values.length > 1) throw invalidFields([{ field, message: "must be given only once" }]);
  try {
    return decodeURIComponent(values[0].replaceAll("+", " "));
  } catch {
    throw invalidFields([{ field, message: "must be percent-encoded UTF-8" }]);
  }
}

/** Returns a query parameter. @throws `invalid_argument`. */
export function parameter(url: string, field: string): string | undefined {
  const values = parametersOf(url).get(field);
  return values && decoded(field, values);
}

/**
 * Returns the input in a query. An object has a parameter for each field, and any other input is the
 * parameter `input`. A string is written as it is, and any other value as JSON.
 * @throws `invalid_argument`.
 */
export function queryInput(url: string, method: MethodDescription, encoding: Encoding): unknown {
  const texts = new Map(Array.from(parametersOf(url), ([name, it]) => [name, decoded(name, it)]));
  const json = texts.get(jsonParameter);
  if (json !== undefined) {
    // Middleware that checks a field's parameter must not be bypassed.
    if (texts.size > 1) throw invalidFields([{ field: jsonParameter, message: "must be alone" }]);
    return jsonOf(jsonParameter, json, encoding);
  }
  const root = method.input ?? method.approximate?.input ?? {};
  const read = (name: string, schemas: readonly JsonSchema[]): unknown => {
    const text = texts.get(name)!;
    const variants = schemas.flatMap((it) => variantsOf(it, root));
    return isString(text, variants) ? text : jsonOf(name, text, encoding);
  };
  const variants = variantsOf(root, root);
  const objects = variants.filter(fieldsOf);
  const isWhole = texts.has("input") && objects.length < variants.length &&
    schemasOfField(objects, "input").length === 0;
  if (isWhole) return read("input", variants);
  if (objects.length === 0) return undefined;
  const matching = objects.filter((it) => matchesConstants(it, texts));
  const entries = texts.keys().map((name) => {
    const schemas = schemasOfField(matching.length > 0 ? matching : objects, name);
    // An unknown parameter, such as one that keeps a cache from answering, is left to the schema.
    return [name, schemas.length > 0 ? read(name, schemas) : texts.get(name)] as const;
  });
  return Object.fromEntries(entries);
}

/** True unless a parameter rules out this variant of a discriminated union. */
function matchesConstants(variant: JsonSchema, texts: ReadonlyMap<string, string>): boolean {
  return Object.entries(fieldsOf(variant)!).every(([name, field]) =>
    !texts.has(name) || allowsConstant(field, texts.get(name)!)
  );
}

/** True if a schema lists no values, or one that is written as `text`. */
function allowsConstant(schema: JsonSchema, text: string): boolean {
  const values = schema.const === undefined ? schema.enum : [schema.const];
  return !Array.isArray(values) || values.some((it) => String(it) === text);
}

/** True if a parameter is a string as it is written, rather than JSON. */
function isString(text: string, variants: readonly JsonSchema[]): boolean {
  const typesOf = (variant: JsonSchema): unknown[] => [variant.type].flat();
  const strings = variants.filter((it) => typesOf(it).includes("string"));
  const surelyTakesText = (it: JsonSchema): boolean =>
    it.pattern === undefined && it.format === undefined && allowsConstant(it, text);
  if (strings.some(surelyTakesText)) return true;
  const types = variants.flatMap(typesOf).map((it) => it === "integer" ? "number" : it);
  const written = jsonTypeOf(text);
  // A variant without a type takes any value, or one that JSON lacks.
  if (types.includes(undefined) && written !== undefined) return false;
  if (strings.length > 0) return written === "string" || !written || !types.includes(written);
  return variants.some((it) => it.type === undefined && it.title === undefined);
}

/** Returns the type of a JSON text as JSON Schema names it, or undefined for other text. */
function jsonTypeOf(text: string): string | undefined {
  try {
    const value = parseJsonUnbounded(text);
    if (value === null) return "null";
    return Array.isArray(value) ? "array" : typeof value;
  } catch {
    return undefined;
  }
}

function jsonOf(field: string, text: string, encoding: Encoding): unknown {
  let value: unknown;
  try {
    value = parseJson(text);
  } catch (error) {
    throw invalidFields([{ field, message: `is not valid JSON: ${textOf(error)}` }]);
  }
  return fromJsonValue(value, field, encoding);
}
