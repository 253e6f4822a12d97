/** Reads a request's query: a session's key, and the input of a call whose body cannot hold it. */
import { type JsonSchema, type MethodDescription, textOf } from "../../../../core/mod.ts";
import { invalidFields } from "../../../shared/http/body.ts";
import { type Encoding, fromJsonValue, parseJson } from "../../../shared/http/json_values.ts";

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
  const schema = method.input ?? method.approximate?.input;
  const readField = (name: string, own: JsonSchema | undefined): unknown =>
    isText(own) ? texts.get(name) : jsonOf(name, texts.get(name)!, encoding);
  const fields = schema?.properties as Readonly<Record<string, JsonSchema>> | undefined;
  if (fields === undefined) return texts.has("input") ? readField("input", schema) : undefined;
  // An unknown parameter, such as one that keeps a cache from answering, is left to the schema.
  const entries = texts.keys().map((name) =>
    [name, Object.hasOwn(fields, name) ? readField(name, fields[name]) : texts.get(name)] as const
  );
  return Object.fromEntries(entries);
}

/** True if a schema takes strings. */
function isText(schema: JsonSchema | undefined): boolean {
  const variants = Array.isArray(schema?.anyOf) ? schema.anyOf : [schema];
  return variants.some((it) => [it?.type].flat().includes("string"));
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
