/**
 * The fields that a schema declares at any depth, as plain data that a caller can send to a host.
 *
 * A mask says nothing about types. So it also applies to a record that the schema would refuse.
 */
import { z } from "zod";
import { type AnySchema, isPlain } from "../../../core/mod.ts";
import { shapeOf } from "../fields/record_fields.ts";
import { Shape, type Variant } from "../fields/shape.ts";
import { definitionOf, isZodSchema, partsOf, type ZodSchema } from "./zod_structure.ts";

/** One part of a schema. Numbers are positions in the mask, so that it can be recursive. */
interface MaskPart {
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

/** What a mask declares at one place of a value. */
export class Declared {
  readonly #mask: FieldMask;
  readonly #positions: readonly number[];

  constructor(mask: FieldMask, positions: readonly number[] = [1]) {
    this.#mask = mask;
    this.#positions = positions;
  }

  /** Returns the lookup of an object's fields. It gives undefined for an undeclared one. */
  fieldsOf(value: Record<string, unknown>): (name: string) => Declared | undefined {
    const objects = this.#partsFor(value).filter((it) => it.fields !== undefined);
    return (name) => {
      if (objects.length === 0) return new Declared(this.#mask, [anything]);
      const positions: number[] = [];
      for (const { fields, rest } of objects) {
        const position = Object.hasOwn(fields!, name) ? fields![name] : rest;
        if (position !== undefined) positions.push(position);
      }
      return positions.length === 0 ? undefined : new Declared(this.#mask, positions);
    };
  }

  get items(): Declared {
    return new Declared(this.#mask, this.#partsFor({}).flatMap((it) => it.items ?? []));
  }

  /** Returns a copy of a value without its undeclared fields. */
  pick(value: unknown, keepsItems = false): unknown {
    if (typeof value !== "object" || value === null) return value;
    if (this.#positions.includes(anything)) return value;
    if (!isPlain(value)) {
      if (keepsItems && !(value instanceof Map)) return value;
      const { items } = this;
      return mapItems(value, (it) => items.pick(it, keepsItems));
    }
    const [only, other] = this.#partsFor(value);
    const sureFields = other === undefined ? only?.fields : undefined;
    let field: ReturnType<Declared["fieldsOf"]> | undefined;
    // Most fields stay as they are, and a clone is much faster than adding them one by one.
    const picked = { ...value };
    for (const name of Object.keys(value)) {
      const isKept = typeof value[name] !== "object" && sureFields &&
        Object.hasOwn(sureFields, name);
      if (isKept) continue;
      field ??= this.fieldsOf(value);
      const declared = field(name);
      if (declared === undefined) delete picked[name];
      else picked[name] = declared.pick(value[name], keepsItems);
    }
    return picked;
  }

  /** Resolves unions and intersections. */
  #partsFor(value: Record<string, unknown>): readonly MaskPart[] {
    const first = this.#mask[this.#positions[0]];
    if (this.#positions.length === 1 && first?.fields !== undefined) return [first];
    const known = new Map<number, readonly MaskPart[]>();
    const resolve = (position: number): readonly MaskPart[] => {
      if (known.has(position)) return known.get(position)!;
      known.set(position, []); // Ends a cycle.
      const part = this.#mask[position] ?? {};
      const parts = part.anyOf
        ? matchingOptions(part.anyOf.map(resolve), value)
        : part.allOf?.flatMap(resolve) ?? [part];
      known.set(position, [...new Set(parts)]);
      return known.get(position)!;
    };
    return this.#positions.flatMap(resolve);
  }
}

const anything = 0;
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

/** Returns the fields that a schema takes or gives. */
export function declaredBy(schema: AnySchema, side: "input" | "output"): Declared {
  return new Declared(maskOf(schema, side));
}

/** Returns a copy of an array, a set or a map with other values. Anything else stays as it is. */
export function mapItems(list: unknown, map: (item: unknown, at: number) => unknown): unknown {
  if (Array.isArray(list)) return list.map(map);
  if (list instanceof Set) return new Set([...list].map(map));
  if (!(list instanceof Map)) return list;
  return new Map([...list].map(([key, item], at) => [key, map(item, at)]));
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

/** If the value belongs to no option, as one of a newer version may, all of them count. */
function matchingOptions(
  options: readonly (readonly MaskPart[])[],
  value: Record<string, unknown>,
): MaskPart[] {
  const fits = ({ tags = {} }: MaskPart): boolean =>
    Object.keys(tags).every((it) => value[it] === undefined || tags[it].includes(value[it]));
  const matching = options.filter((parts) => parts.every(fits)).flat();
  return matching.some((it) => it.fields !== undefined) ? matching : options.flat();
}
