/** Reads which fields a table's schema declares, and which of them a record may lack. */
import { type AnySchema, describeSchema, isPlain } from "../../../core/mod.ts";
import { outputsOf } from "../records/item_pairing.ts";
import { counterparts, type FieldPath, type FieldValues, itemsOf, shapesOfField } from "./gaps.ts";
import { Shape, type Variant } from "./shape.ts";

type Fields = Record<string, unknown>;

/** A field that a value has, and its schema does not declare. */
export interface UndeclaredField {
  readonly path: FieldPath;
  readonly value: unknown;
  /** The objects that the schema allows in place of the one that has the field. */
  readonly variants: readonly Variant[];
}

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
    const isRemoved = value === null && isRemovable(name, inputs, outputs);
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
 * Yields the undeclared fields of a record, at any depth.
 * @param whole the whole record if `value` is a part of it, to select the variant of a union.
 */
export function undeclaredFields(
  schema: AnySchema,
  value: unknown,
  whole: unknown = value,
): Generator<UndeclaredField> {
  return undeclaredIn(value, variantsOf([shapeOf(schema, "input")], whole), []);
}

function* undeclaredIn(
  value: unknown,
  variants: readonly Variant[],
  path: FieldPath,
): Generator<UndeclaredField> {
  if (variants.length === 0) return; // The schema says nothing about the fields of this value.
  if (!isPlain(value)) {
    const allowed = variants.flatMap((it) => it.rest ?? []);
    for (const item of itemsOf(value) ?? []) {
      if (typeof item === "object") yield* undeclaredIn(item, variantsOf(allowed, item), path);
    }
    return;
  }
  for (const name of Object.keys(value)) {
    const field = value[name];
    if (field === undefined) continue;
    const allowed = shapesOfField(variants, name);
    if (allowed.length === 0) yield { path: [...path, name], value: field, variants };
    else if (typeof field === "object") {
      yield* undeclaredIn(field, variantsOf(allowed, field), [...path, name]);
    }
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
  const variants = variantsOf(allowed, value);
  if (isPlain(value) && isPlain(parsed)) {
    const isOpen = variants.some((it) => it.rest !== undefined);
    const names = isOpen ? Object.keys(value) : variants.flatMap((it) => [...it.fields.keys()]);
    for (const name of new Set(names)) {
      const field = Object.hasOwn(value, name) ? value[name] : undefined;
      if (field === undefined || field === null) continue;
      if (!Object.hasOwn(parsed, name)) return [name];
      const inner = findStripped(field, parsed[name], shapesOfField(variants, name));
      if (inner !== undefined) return [name, ...inner];
    }
    return undefined;
  }
  const itemShapes = variants.flatMap((it) => it.rest ?? []);
  const items = [...itemsOf(value) ?? []];
  const parsedItems = outputsOf(items, [...itemsOf(parsed) ?? []]);
  return items.values()
    .map((item, at) => findStripped(item, parsedItems[at], itemShapes))
    .find((it) => it !== undefined);
}

/** A field with a default is not removable, since that would silently reset it. */
function isRemovable(
  name: string,
  inputs: readonly Variant[],
  outputs: readonly Variant[],
): boolean {
  const allowed = shapesOfField(inputs, name);
  if (allowed.length === 0 || allowed.some((it) => it.allowsNull)) return false;
  if (allowed.some((it) => it.hasDefault)) return false;
  const isOptional = (variant: Variant): boolean => !variant.required.includes(name);
  return inputs.some(isOptional) && (outputs.length === 0 || outputs.some(isOptional));
}

function variantsOf(allowed: readonly Shape[], value: unknown): Variant[] {
  const isObject = isPlain(value);
  const fields: FieldValues = {
    get: (name) => isObject && Object.hasOwn(value, name) ? value[name] : undefined,
  };
  const variants = [...new Set(allowed)].flatMap((it) => counterparts(it, !isObject, fields));
  if (variants.length < 2) return variants;
  const fitting = variants.filter((it) => fitsEnums(it, fields));
  return fitting.length > 0 ? fitting : variants;
}

/** A union's tag may have several values in a variant. A null may be about to remove its field. */
function fitsEnums(variant: Variant, fields: FieldValues): boolean {
  return variant.fields.entries().every(([name, shape]) => {
    const value = fields.get(name);
    return value === undefined || value === null || shape.hasDefault || !shape.excludes(value);
  });
}

/** Returns the fields of a schema, as far as its JSON Schema shows them. */
export function shapeOf(schema: AnySchema, side: "input" | "output"): Shape {
  const read = (): Shape => Shape.of(describeSchema(schema, side));
  return shapes[side].getOrInsertComputed(schema, read);
}
