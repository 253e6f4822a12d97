/** Reads a request's query: a session's key, and the input of a call whose body cannot hold it. */
import {
  type JsonSchema,
  type MethodDescription,
  parseJsonUnbounded,
  textOf,
} from "../../../../core/mod.ts";
import { invalidFields } from "../../../shared/http/body.ts";
import {
  type Encoding,
  fromJsonValue,
  parseIsoDate,
  parseJson,
} from "../../../shared/http/json_values.ts";
import {
  fieldsOf,
  requiredOf,
  schemasOfField,
  variantsOf,
} from "../../../shared/http/schema_variants.ts";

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
function decoded(field: string, text: string): string {
  try {
    return decodeURIComponent(text.replaceAll("+", " "));
  } catch {
    throw invalidFields([{ field, message: "must be percent-encoded UTF-8" }]);
  }
}

function single(field: string, texts: readonly string[]): string {
  if (texts.length > 1) throw invalidFields([{ field, message: "must be given only once" }]);
  return texts[0];
}

/** Returns a query parameter. @throws `invalid_argument`. */
export function parameter(url: string, field: string): string | undefined {
  const texts = parametersOf(url).get(field);
  return texts && decoded(field, single(field, texts));
}

/**
 * Returns the input in a query. An object has a parameter for each field, and any other input is the
 * parameter `input`. A string is written as it is, a date as ISO 8601, and a list by repeating its
 * parameter. Any value but a string may be written as JSON.
 * @throws `invalid_argument`.
 */
export function queryInput(url: string, method: MethodDescription, encoding: Encoding): unknown {
  const texts = new Map(
    Array.from(parametersOf(url), ([name, all]) => [name, all.map((it) => decoded(name, it))]),
  );
  const json = texts.get(jsonParameter);
  if (json !== undefined) {
    // Middleware that checks a field's parameter must not be bypassed.
    if (texts.size > 1) throw invalidFields([{ field: jsonParameter, message: "must be alone" }]);
    return jsonOf(jsonParameter, single(jsonParameter, json), encoding);
  }
  const root = method.input ?? method.approximate?.input ?? {};
  const variantsIn = (schemas: readonly JsonSchema[]): JsonSchema[] =>
    schemas.flatMap((it) => variantsOf(it, root));
  const read = (name: string, variants: readonly JsonSchema[]): unknown => {
    const given = texts.get(name)!;
    const lists = variants.filter(isList);
    if (lists.length === 0 || (given.length === 1 && isWholeValue(given[0], variants))) {
      return readValue(name, single(name, given), variants, encoding);
    }
    const items = variantsIn(lists.map((it) => Object(it.items)));
    return given.map((text) => readValue(name, text, items, encoding));
  };
  const variants = variantsOf(root, root);
  const objects = variants.filter(fieldsOf);
  const isWhole = texts.has("input") && objects.length < variants.length &&
    schemasOfField(objects, "input").length === 0;
  if (isWhole) return read("input", variants);
  if (objects.length === 0) return undefined;
  const matching = objects.filter((it) => matchesConstants(it, texts));
  const candidates = matching.length > 0 ? matching : objects;
  const fieldVariants = (name: string) => variantsIn(schemasOfField(candidates, name));
  // A list without items has no parameter.
  const emptyLists = requiredOf(candidates[0])
    .filter((name) => candidates.every((it) => requiredOf(it).includes(name)))
    .filter((name) => !texts.has(name) && fieldVariants(name).some(isList))
    .map((name) => [name, []]);
  const entries = Array.from(texts, ([name, given]) => {
    const variants = fieldVariants(name);
    // An unknown parameter, such as one that keeps a cache from answering, is left to the schema.
    return [name, variants.length > 0 ? read(name, variants) : single(name, given)];
  });
  return Object.fromEntries([...entries, ...emptyLists]);
}

/** True unless a parameter rules out this variant of a discriminated union. */
function matchesConstants(variant: JsonSchema, texts: ReadonlyMap<string, string[]>): boolean {
  return Object.entries(fieldsOf(variant)!).every(([name, field]) =>
    !texts.has(name) || allowsConstant(field, texts.get(name)![0])
  );
}

/** A tuple is written as JSON. */
function isList(variant: JsonSchema): boolean {
  return variant.type === "array" && !("prefixItems" in variant);
}

/** True if the only parameter of a field that may be a list is its value, and not its one item. */
function isWholeValue(text: string, variants: readonly JsonSchema[]): boolean {
  const others = variants.filter((it) => !isList(it));
  const written = jsonTypeOf(text);
  if (written === "array") return true;
  return others.some((it) => it.type !== "null" || written === "null");
}

/** Returns the value that one parameter stands for. */
function readValue(
  field: string,
  text: string,
  variants: readonly JsonSchema[],
  encoding: Encoding,
): unknown {
  if (variants.some((it) => surelyTakes(it, text))) return text;
  const takesDate = variants.some((it) => it.title === "$date");
  // A day without a time starts at midnight UTC.
  const date = takesDate && parseIsoDate(text.includes("T") ? text : `${text}T00:00:00Z`);
  if (date) return date;
  if (isString(text, variants)) return text;
  if (takesDate && jsonTypeOf(text) === undefined) {
    const message = "must be an ISO 8601 date, such as 2026-01-31 or 2026-01-31T09:30:00Z; " +
      'write an offset\'s "+" as %2B';
    throw invalidFields([{ field, message }]);
  }
  return jsonOf(field, text, encoding);
}

/** True if a schema lists no values, or one that is written as `text`. */
function allowsConstant(schema: JsonSchema, text: string): boolean {
  const values = schema.const === undefined ? schema.enum : [schema.const];
  return !Array.isArray(values) || values.some((it) => String(it) === text);
}

function typesOf(variant: JsonSchema): unknown[] {
  return [variant.type].flat();
}

/** True if a variant takes a text as a string, whatever else it could mean. */
function surelyTakes(variant: JsonSchema, text: string): boolean {
  return typesOf(variant).includes("string") && variant.pattern === undefined &&
    variant.format === undefined && allowsConstant(variant, text);
}

/** True if a parameter that no variant surely takes is a string as it is written, rather than JSON. */
function isString(text: string, variants: readonly JsonSchema[]): boolean {
  const strings = variants.filter((it) => typesOf(it).includes("string"));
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
