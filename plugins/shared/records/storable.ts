/** Keeps a state from being stored if parsing it again, as the next change does, would alter it. */
import { isDeepStrictEqual } from "node:util";
import {
  type AnySchema,
  isPlain,
  parseValue,
  type SchemaResult,
  unstableFields,
} from "../../../core/mod.ts";
import { andThen, type Eventual } from "./eventual.ts";

const remedy = "convert the value in the caller or in a method's input";

/** Parses a state that is about to be stored. */
export function parseStorable(schema: AnySchema, state: unknown): Eventual<SchemaResult<unknown>> {
  const result = parseValue(schema, state);
  if (unstableFields(schema).length === 0) return result;
  return andThen(result, (it) => it.issues === undefined ? checkStorable(schema, it.value) : it);
}

/** Returns a schema's output, or issues if the schema does not accept it unchanged. */
export function checkStorable(schema: AnySchema, output: unknown): Eventual<SchemaResult<unknown>> {
  const fields = unstableFields(schema);
  if (fields.length === 0) return { value: output };
  return andThen(parseValue(schema, output), (again): SchemaResult<unknown> => {
    if (again.issues !== undefined) {
      // Any other problem is that of a default, which is stored as it is declared.
      const issue = again.issues.find(({ path = [] }) => fields.some((it) => isWithin(path, it)));
      if (issue === undefined) return { value: output };
      const { path, message } = issue;
      const refusal = `the schema refuses its own output (${message}); ${remedy}`;
      return { issues: [{ path, message: refusal }] };
    }
    // The definition has refused zod's conversions, so it could only have normalized a default.
    const isZod = schema["~standard"].vendor === "zod";
    if (isZod || isDeepStrictEqual(output, again.value)) return { value: output };
    const message = `the schema would change the stored value again; ${remedy}`;
    return { issues: [{ path: differingPath(output, again.value), message }] };
  });
}

/** True if a problem's path has all names of a field. It also has indexes and the keys of records. */
function isWithin(path: readonly unknown[], field: readonly string[]): boolean {
  return field.every((name) => path.includes(name));
}

/** Returns the path of the first part in which two unequal values differ. */
function differingPath(first: unknown, second: unknown): string[] {
  const isContainer = (it: unknown): it is Record<string, unknown> =>
    isPlain(it) || Array.isArray(it);
  if (!isContainer(first) || !isContainer(second)) return [];
  const name = Object.keys({ ...first, ...second })
    .find((it) => !isDeepStrictEqual(first[it], second[it]));
  return name === undefined ? [] : [name, ...differingPath(first[name], second[name])];
}
