/** Defines topics, and checks the parameters that are passed with them. */
import type { AnySchema } from "../contracts/services.ts";
import type { TopicDefinition, TopicFilter, TopicSubject } from "../contracts/topics.ts";
import { MycnetError } from "../kernel/errors.ts";

export const maxNameLength = 128;
/** Matching follows up to two branches for each parameter. */
export const maxParams = 8;
export const maxParamLength = 256;
const namePart = /^(?:[\w-]+|\{[A-Za-z]\w*\})$/;

/**
 * Defines a topic for `node.publish` and `node.subscribe`.
 *
 * @example
 * ```ts
 * import { defineTopic } from "@mycnet/runtime";
 * import { z } from "zod";
 *
 * const reading = defineTopic("reading.{site}.{device}", z.object({ celsius: z.number() }));
 * ```
 * @param name words and up to 8 `{parameters}`, separated by dots; at most 128 characters.
 * @param schema the schema of a value, from zod, valibot, arktype or a similar library.
 * @throws {MycnetError} `invalid_argument` for an invalid name or schema.
 */
export function defineTopic<const Name extends string, S extends AnySchema>(
  name: Name,
  schema: S,
): TopicDefinition<Name, S> {
  if (typeof name === "string" && name.length > maxNameLength) {
    throw invalid(
      `the topic name "${
        name.slice(0, 40)
      }…" has ${name.length} characters; the limit is ${maxNameLength}`,
      "Use a shorter name.",
    );
  }
  const parts = typeof name === "string" ? name.split(".") : [""];
  if (!parts.every((it) => namePart.test(it))) {
    throw invalid(
      `the topic name ${JSON.stringify(name)} is invalid`,
      'Use words and {parameters} between dots, such as "reading.{site}".',
    );
  }
  const params = parts.filter((it) => it.startsWith("{")).map((it) => it.slice(1, -1));
  if (params.length > maxParams) {
    throw invalid(
      `the topic "${name}" has too many parameters: ${params.length}; the limit is ${maxParams}`,
      "Move some of them into the topic's value.",
    );
  }
  if (new Set(params).size < params.length) {
    throw invalid(
      `the topic "${name}" has one of its parameters twice`,
      "Give the parameters different names.",
    );
  }
  if (typeof schema?.["~standard"]?.validate !== "function") {
    throw invalid(
      `the topic "${name}" has no schema`,
      "Pass a Standard Schema, such as one of zod, valibot or arktype.",
    );
  }
  return Object.freeze({ name, params: Object.freeze(params), schema });
}

/** Lists the name and the parameters. @throws `invalid_argument` unless all are given. */
export function topicSubject(definition: TopicDefinition, params: unknown): TopicSubject {
  const filter = topicFilter(definition, params);
  const missing = filter.indexOf(null);
  if (missing < 0) return filter as TopicSubject;
  throw invalid(
    `"${definition.name}": params.${definition.params[missing - 1]} is missing`,
    "Pass every parameter when you publish.",
  );
}

/** Lists the name and the parameters, with null for each that is left out. */
export function topicFilter(definition: TopicDefinition, params: unknown): TopicFilter {
  if (!Array.isArray(definition?.params)) {
    throw invalid("the first argument is not a topic", "Pass the result of defineTopic.");
  }
  const { name, params: names } = definition;
  if (typeof params !== "object" || params === null) {
    throw invalid(`"${name}": params is not an object`, "Pass the parameters by name, or {}.");
  }
  const filter: (string | null)[] = [name];
  for (let at = 0; at < names.length; at++) filter.push(null);
  for (const key of Object.keys(params)) {
    const at = names.indexOf(key);
    if (at < 0) {
      throw invalid(`"${name}": params.${key} is unknown`, "Pass only the parameters in the name.");
    }
    // Undefined is refused too: a variable that is unset by mistake must not match everything.
    const text: unknown = (params as Record<string, unknown>)[key];
    if (typeof text !== "string" || text.length > maxParamLength) {
      throw invalid(
        `"${name}": params.${key} is not a string of at most ${maxParamLength} characters`,
        "Pass such a string. To subscribe to all its values, leave the parameter out.",
      );
    }
    filter[at + 1] = text;
  }
  return filter;
}

function invalid(message: string, remedy: string): MycnetError {
  return new MycnetError("invalid_argument", message, { remedy });
}
