/**
 * The fields that a schema declares at any depth, as plain data that a caller can send to a host.
 *
 * A mask says nothing about types. So it also applies to a record that the schema would refuse.
 */
import { z } from "zod";
import type { AnySchema } from "../../../core/mod.ts";
import { shapeOf } from "../fields/record_fields.ts";
import { Shape, type Variant } from "../fields/shape.ts";
import { definitionOf, isZodSchema, partsOf, type ZodSchema } from "./zod_structure.ts";

/** One part of a schema. Numbers are positions in the mask, so that it can be recursive. */
export interface MaskPart {
  /** The fields of an object. */
  readonly fields?: Readonly<Record<string, number>> | undefined;
  /** The other fields of an object that keeps them. */
  readonly rest?: number | undefined;
  /** The listed values of some fields, which tell the variants of a union apart. */
  readonly tags?: Readonly<Record<string, readonly unknown[]>> | undefined;
  /** The items of an array or a set, or the values of a map. */
  readonly items?: readonly number[] | undefined;
  readonly anyOf?: readonly number[] | undefined;
  readonly allOf?: readonly number[] | undefined;
}

/** The parts of a schema. The first allows anything, and the second is the root. */
export type FieldMask = readonly MaskPart[];

/** The position of the part that allows anything. */
export const anything = 0;
/** Ends the walk of a recursive schema that creates new parts for ever. */
const maxParts = 2000;
const openTypes: readonly string[] = ["any", "unknown", "custom"];
const masks = {
  input: new WeakMap<object, FieldMask>(),
  output: new WeakMap<object, FieldMask>(),
};

/** Validates a mask from another node. */
export function maskSchema(): z.ZodType<FieldMask> {
  const positions = z.array(z.int()).optional();
  return z.array(z.object({
    fields: z.record(z.string(), z.int()).optional(),
    rest: z.int().optional(),
    tags: z.record(z.string(), z.array(z.unknown())).optional(),
    items: positions,
    anyOf: positions,
    allOf: positions,
  })).max(maxParts);
}

/** Returns the mask of what a schema takes or gives. Another library's needs its JSON Schema. */
export function maskOf(schema: AnySchema, side: "input" | "output"): FieldMask {
  return masks[side].getOrInsertComputed(schema, () => {
    if (!isZodSchema(schema)) {
      return maskFrom<Shape | Variant>(shapeOf(schema, side), describeShape);
    }
    return maskFrom<ZodSchema>(schema, (part, positionOf) => describe(part, side, positionOf));
  });
}

function maskFrom<Part>(
  root: Part,
  describePart: (part: Part, positionOf: (part: Part) => number) => MaskPart,
): FieldMask {
  const positions = new Map<Part, number>([[root, 1]]);
  const positionOf = (part: Part): number =>
    positions.get(part) ??
      (positions.size + 1 < maxParts ? positions.getOrInsert(part, positions.size + 1) : anything);
  const mask: MaskPart[] = [{ fields: {}, rest: anything, items: [anything] }];
  for (const part of positions.keys()) mask.push(describePart(part, positionOf));
  return mask;
}

function describeShape(
  part: Shape | Variant,
  positionOf: (part: Shape | Variant) => number,
): MaskPart {
  if (part instanceof Shape) {
    const { variants } = part;
    return variants.length === 0 ? { allOf: [anything] } : { anyOf: variants.map(positionOf) };
  }
  const rest = part.rest && positionOf(part.rest);
  if (part.isList) return { items: [rest ?? anything] };
  const fields = [...part.fields].map(([name, it]) => [name, positionOf(it)]);
  const tags = [...part.tags].map(([name, it]) => [name, [it]]);
  return { fields: Object.fromEntries(fields), tags: Object.fromEntries(tags), rest };
}

function describe(
  schema: ZodSchema,
  side: "input" | "output",
  positionOf: (part: ZodSchema) => number,
): MaskPart {
  const definition = definitionOf(schema);
  if (openTypes.includes(definition.type)) return { allOf: [anything] };
  switch (definition.type) {
    case "object": {
      const { shape, catchall } = definition;
      const fields = Object.entries(shape).map(([name, it]) => [name, positionOf(it)]);
      const isOpen = catchall !== undefined && definitionOf(catchall).type !== "never";
      const rest = isOpen ? { rest: positionOf(catchall) } : undefined;
      return { fields: Object.fromEntries(fields), tags: tagsOf(shape), ...rest };
    }
    case "record": {
      const values = positionOf(definition.valueType);
      const keys = definition.mode === "loose" ? undefined : definition.keyType._zod.values;
      if (keys === undefined) return { fields: {}, rest: values };
      return { fields: Object.fromEntries([...keys].map((it) => [String(it), values])) };
    }
    case "array":
    case "set":
    case "map":
    case "tuple":
      return { items: partsOf(schema).map(positionOf) };
    case "union":
      return { anyOf: partsOf(schema).map(positionOf) };
    case "pipe":
      return { allOf: [positionOf(side === "output" ? definition.out : definition.in)] };
    default: {
      const parts = partsOf(schema);
      return parts.length === 0 ? {} : { allOf: parts.map(positionOf) };
    }
  }
}

function tagsOf(shape: Readonly<Record<string, ZodSchema>>): MaskPart["tags"] {
  const tags = Object.entries(shape).flatMap(([name, { _zod: { values } }]) => {
    const listed = [...values ?? []].filter((it) => it !== undefined);
    return listed.length > 0 ? [[name, listed]] : [];
  });
  return Object.fromEntries(tags);
}
