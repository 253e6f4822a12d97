/**
 * Builds the schemas that gateways publish for workflows and queues. Their methods take a job's or
 * a run's values as unknown. A call by name is routed by the fields that these schemas declare.
 */
import {
  acceptsUndefined,
  type AnySchema,
  approximateSchema,
  embedded,
  type JsonSchema,
} from "../../../core/mod.ts";

/** Describes the application's values as a part of another schema. */
export function valueSchema(schema: AnySchema | undefined, side: "input" | "output"): JsonSchema {
  return embedded(approximateSchema(schema, side) ?? {});
}

/** Describes what any of the schemas does. Undefined if there are none. */
export function anyOf(schemas: readonly JsonSchema[]): JsonSchema | undefined {
  const distinct = [...new Map(schemas.map((it) => [JSON.stringify(it), it])).values()];
  return distinct.length > 1 ? { anyOf: distinct } : distinct[0];
}

/** Returns the description of an object with other descriptions of some fields. */
export function withFields(
  object: JsonSchema | undefined,
  fields: Readonly<Record<string, JsonSchema | undefined>>,
  required: readonly string[] = [],
): JsonSchema {
  const given = Object.entries(fields).filter(([, it]) => it !== undefined);
  return {
    ...object,
    properties: { ...Object(object?.properties), ...Object.fromEntries(given) },
    required: [...new Set([...object?.required as string[] ?? [], ...required])],
  };
}

/** Returns the description of a request whose field `name` holds the application's input. */
export function withInput(
  request: JsonSchema | undefined,
  name: string,
  input: AnySchema,
): JsonSchema {
  const required = acceptsUndefined(input) ? [] : [name];
  return withFields(request, { [name]: valueSchema(input, "input") }, required);
}
