/**
 * Reads a value that another version's schema has accepted and this one refuses, as a table does.
 *
 * Such a value has a new value of an enum, breaks a rule that the writer lacks, or has a field that
 * a strict schema does not know. Its fields must still have the types that the reader expects.
 */
import { type AnySchema, checkStateSchema, parseWhole } from "../../../../core/mod.ts";
import { shapesOfField } from "../../../shared/fields/gaps.ts";
import { shapeOf } from "../../../shared/fields/record_fields.ts";
import type { Shape } from "../../../shared/fields/shape.ts";
import { keysOf } from "../../../shared/records/caller_rules.ts";
import { valueAt } from "../../../shared/records/containers.ts";
import { parseKnown, visibleRecord } from "../../../shared/records/known_fields.ts";

/** Returns a refused value as the schema's code sees it, or undefined if that code cannot use it. */
export async function readLeniently(
  schema: AnySchema,
  stored: unknown,
): Promise<{ readonly value: unknown } | undefined> {
  const result = await parseKnown(schema, stored, parseWhole);
  if (result.issues === undefined) return result;
  // Only a successful parse could apply a conversion.
  if (convertsValues(schema)) return undefined;
  const hasRightTypes = result.issues.map(keysOf).every((path) =>
    hasRightType(schema, stored, path)
  );
  return hasRightTypes ? { value: visibleRecord(schema, stored) } : undefined;
}

/** False for a schema that a table could have. */
function convertsValues(schema: AnySchema): boolean {
  try {
    checkStateSchema("", schema);
    return false;
  } catch {
    return true;
  }
}

function hasRightType(schema: AnySchema, stored: unknown, path: readonly PropertyKey[]): boolean {
  const shapes = shapesAt(schema, path);
  const parents = shapesAt(schema, path.slice(0, -1)).flatMap((it) => it.variants);
  // If no member of a union accepts an object, nothing has checked the types of its fields.
  const isUnion = shapes.flatMap((it) => it.variants).length > 1;
  const isTag = parents.length > 1 && parents.some((it) => it.tags.has(String(path.at(-1))));
  return !isUnion && !isTag && shapes.some((it) => it.hasTypeOf(valueAt(stored, path)));
}

function shapesAt(schema: AnySchema, path: readonly PropertyKey[]): Shape[] {
  let shapes = [shapeOf(schema, "input")];
  for (const key of path) shapes = shapesOfField(shapes.flatMap((it) => it.variants), String(key));
  return shapes;
}
