/** Finds the conditions that no record can meet, such as "5" for a field that holds numbers. */
import { followPath, invalidOption, type SessionDefinition } from "../../../../core/mod.ts";
import { type IndexSpec, labelOf } from "./spec.ts";

/** The kind of indexed value for each type of a schema. */
const kindsByType = new Map<unknown, string>([
  ["string", "a string"],
  ["number", "a number"],
  ["integer", "a number"],
  ["boolean", "a boolean"],
  ["bigint", "a bigint"],
  ["date", "a date"],
  ["null", "null"],
]);

/** The kinds of an index's fields. Undefined for a field whose schema does not show them. */
const known = new WeakMap<IndexSpec, Map<string, readonly string[] | undefined>>();

/** @throws `invalid_argument` if the schema rules out the kind of one of a field's values. */
export function checkKinds(
  definition: SessionDefinition,
  spec: IndexSpec,
  field: string,
  values: readonly unknown[],
): void {
  const fields = known.getOrInsertComputed(spec, () => new Map());
  const allowed = fields.getOrInsertComputed(field, () => kindsOfField(definition, field));
  if (allowed === undefined) return;
  for (const value of values) {
    const kind = kindOf(value);
    if (allowed.includes(kind)) continue;
    const problem = `"${field}" needs ${allowed.join(" or ")}, but got ${kind}`;
    throw invalidOption(labelOf(definition.name, spec), problem);
  }
}

function kindsOfField({ session }: SessionDefinition, field: string): string[] | undefined {
  const { schemas } = followPath(session.state, "output", field).at(-1)!;
  const kinds = schemas.map((it) => kindsByType.get(it.type));
  return kinds.every((it) => it !== undefined) ? [...new Set(kinds)] : undefined;
}

function kindOf(value: unknown): string {
  if (value === null) return "null";
  return kindsByType.get(value instanceof Date ? "date" : typeof value)!;
}
