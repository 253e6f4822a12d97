/** Reads which fields a table's schema declares, and which of them a record may lack. */
import { type AnySchema, approximateSchema, isPlain } from "../../../core/mod.ts";
import { fieldsOf, hasDefault, isZodSchema } from "../records/zod_structure.ts";
import { counterparts, type FieldPath, itemsOf, shapesOfField } from "./gaps.ts";
import { Shape, type Variant } from "./shape.ts";

type Fields = Record<string, unknown>;

/** A field that a value has, and its schema does not declare. */
export interface UndeclaredField {
  readonly path: FieldPath;
  readonly value: unknown;
  /** The objects that the schema allows in place of the one that has the field. */
  readonly variants: readonly Variant[];
}

/** Describes a date, a bigint or a transform's output. Without a type, it would seem to allow null. */
const notJson = Object.freeze({ type: "other" });
const shapes = { input: new WeakMap<AnySchema, Shape>(), output: new WeakMap<AnySchema, Shape>() };

/**
 * Returns an update's changes with undefined in place of each null that removes its field.
 * @param stored the record before the update, which selects the variant of a union.
 */
export function withRemovals(schema: AnySchema, changes: Fields, stored: Fields = {}): Fields {
  if (!Object.values(changes).includes(null)) return changes;
  const record = { ...stored, ...changes };
  const inputs = variantsOf([shapeOf(schema, "input")], record);
  const outputs = variantsOf([shapeOf(schema, "output")], record);
  const entries = Object.entries(changes).map(([name, value]) => {
    const isRemoved = value === null && isRemovable(schema, name, inputs, outputs);
    return [name, isRemoved ? undefined : value];
  });
  return Object.fromEntries(entries);
}

/** True if a record's schema declares a field, and null is not among its values. */
export function excludesNull(schema: AnySchema, record: Fields, name: string): boolean {
  const allowed = shapesOfField(variantsOf([shapeOf(schema, "input")], record), name);
  return allowed.length > 0 && !allowed.some((it) => it.allowsNull);
}

/**
 * Returns the undeclared fields of a record, at any depth.
 * @param whole the whole record if `value` is a part of it, to select the variant of a union.
 */
export function undeclaredFields(
  schema: AnySchema,
  value: unknown,
  whole: unknown = value,
): UndeclaredField[] {
  const found: UndeclaredField[] = [];
  collectUndeclared(value, variantsOf([shapeOf(schema, "input")], whole), [], found);
  return found;
}

function collectUndeclared(
  value: unknown,
  variants: readonly Variant[],
  path: FieldPath,
  found: UndeclaredField[],
): void {
  if (variants.length === 0) return; // The schema says nothing about the fields of this value.
  const descend = (inner: unknown, allowed: readonly Shape[], at: FieldPath): void => {
    if (typeof inner === "object") collectUndeclared(inner, variantsOf(allowed, inner), at, found);
  };
  if (!isPlain(value)) {
    const allowed = variants.flatMap((it) => it.rest ?? []);
    for (const item of itemsOf(value) ?? []) descend(item, allowed, path);
    return;
  }
  for (const [name, field] of Object.entries(value)) {
    if (field === undefined) continue;
    const allowed = shapesOfField(variants, name);
    if (allowed.length === 0) found.push({ path: [...path, name], value: field, variants });
    else descend(field, allowed, [...path, name]);
  }
}

/**
 * Returns a field that parsing has stripped although the schema declares it. That happens if it
 * belongs to another variant of an untagged union, or to another position of a tuple.
 */
export function fieldOfOtherVariant(
  schema: AnySchema,
  record: unknown,
  parsed: unknown,
): FieldPath | undefined {
  return findStripped(record, parsed, [shapeOf(schema, "output")]);
}

function findStripped(value: unknown, parsed: unknown, allowed: Shape[]): FieldPath | undefined {
  if (typeof value !== "object" || value === parsed) return undefined;
  // A transform may consume fields and move items.
  if (allowed.some((it) => it.hasType(notJson.type))) return undefined;
  const variants = variantsOf(allowed, value);
  if (isPlain(value) && isPlain(parsed)) {
    for (const [name, field] of Object.entries(value)) {
      const declared = shapesOfField(variants, name);
      if (field === undefined || field === null || declared.length === 0) continue;
      if (!Object.hasOwn(parsed, name)) return [name];
      const inner = findStripped(field, parsed[name], declared);
      if (inner !== undefined) return [name, ...inner];
    }
    return undefined;
  }
  const itemShapes = variants.flatMap((it) => it.rest ?? []);
  const parsedItems = [...itemsOf(parsed) ?? []];
  return [...itemsOf(value) ?? []].values()
    .map((item, at) => findStripped(item, parsedItems[at], itemShapes))
    .find((it) => it !== undefined);
}

/** A field with a default is not removable, since that would silently reset it. */
function isRemovable(
  schema: AnySchema,
  name: string,
  inputs: readonly Variant[],
  outputs: readonly Variant[],
): boolean {
  const allowed = shapesOfField(inputs, name);
  if (allowed.length === 0 || allowed.some((it) => it.allowsNull)) return false;
  if (allowed.some((it) => it.hasDefault) && !staysMissing(schema, name)) return false;
  const isOptional = (variant: Variant): boolean => !variant.required.includes(name);
  return inputs.some(isOptional) && (outputs.length === 0 || outputs.some(isOptional));
}

/** True if a field is known to have no default. JSON Schema shows the value of a `.catch` as one. */
function staysMissing(schema: AnySchema, name: string): boolean {
  const field = isZodSchema(schema) ? new Map(fieldsOf(schema)).get(name) : undefined;
  return field !== undefined && !hasDefault(field);
}

function variantsOf(allowed: readonly Shape[], value: unknown): Variant[] {
  const isObject = isPlain(value);
  const fields = new Map(isObject ? Object.entries(value) : []);
  const variants = [...new Set(allowed)].flatMap((it) => counterparts(it, !isObject, fields));
  if (variants.length < 2) return variants;
  const fitting = variants.filter((it) => fitsEnums(it, fields));
  return fitting.length > 0 ? fitting : variants;
}

/** A union's tag may have several values in a variant. A null may be about to remove its field. */
function fitsEnums(variant: Variant, fields: ReadonlyMap<string, unknown>): boolean {
  return variant.fields.entries().every(([name, shape]) => {
    const value = fields.get(name);
    return value === undefined || value === null || shape.hasDefault || !shape.excludes(value);
  });
}

/** Returns the fields of a schema, as far as its JSON Schema shows them. */
export function shapeOf(schema: AnySchema, side: "input" | "output"): Shape {
  const read = (): Shape => Shape.of(approximateSchema(schema, side, notJson));
  return shapes[side].getOrInsertComputed(schema, read);
}
