/**
 * Applies a field mask to values.
 *
 * Every read of a table does this for every object in a record, so each place of a mask is resolved
 * once. A value without undeclared fields, as nearly every record is, is not copied.
 */
import { type AnySchema, isPlain } from "../../../core/mod.ts";
import { anything, type FieldMask, maskOf, type MaskPart } from "./field_mask.ts";

type Fields = Record<string, unknown>;

/** Returns what is declared for a field of an object, or undefined for an undeclared field. */
type FieldLookup = (name: string) => Declared | undefined;

/** A field whose value decides which options of a union apply, with the values that they list. */
interface Tag {
  readonly name: string;
  readonly values: unknown[];
}

/** The combinations of tags that one place remembers. */
const maxLookups = 256;
const roots = new WeakMap<FieldMask, Declared>();

/** What a mask declares at one place of a value. */
export class Declared {
  readonly #mask: FieldMask;
  readonly #positions: readonly number[];
  readonly #allowsAnything: boolean;
  /** All places of the mask that were met, so that a recursive one has a finite number of them. */
  readonly #places: Map<string, Declared>;
  readonly #lookups = new Map<string, FieldLookup>();
  #tags: readonly Tag[] | undefined;
  #items: Declared | undefined;

  constructor(
    mask: FieldMask,
    positions: readonly number[] = [1],
    places: Map<string, Declared> = new Map(),
  ) {
    this.#mask = mask;
    this.#positions = positions;
    this.#allowsAnything = positions.includes(anything);
    this.#places = places;
  }

  /** Returns the lookup of an object's fields. */
  fieldsOf(value: Fields): FieldLookup {
    this.#tags ??= tagsAt(this.#mask, this.#positions);
    let variant = "";
    for (const { name, values } of this.#tags) {
      variant += value[name] === undefined ? "," : `${values.indexOf(value[name])},`;
    }
    let lookup = this.#lookups.get(variant);
    if (lookup === undefined) {
      lookup = this.#lookupIn(this.#partsFor(value).filter((it) => it.fields !== undefined));
      if (this.#lookups.size < maxLookups) this.#lookups.set(variant, lookup);
    }
    return lookup;
  }

  get items(): Declared {
    return this.#items ??= this.#at(this.#partsFor({}).flatMap((it) => it.items ?? []));
  }

  /** Returns a value without its undeclared fields. Only the parts that lose a field are copies. */
  pick(value: unknown, keepsItems = false): unknown {
    if (typeof value !== "object" || value === null || this.#allowsAnything) return value;
    if (Array.isArray(value)) return keepsItems ? value : this.#pickItems(value, keepsItems);
    if (isPlain(value)) return this.#pickFields(value, keepsItems);
    const hasItems = value instanceof Map || (value instanceof Set && !keepsItems);
    if (!hasItems) return value;
    const items = [...value.values()];
    const picked = this.#pickItems(items, keepsItems);
    return picked === items ? value : mapItems(value, (_, at) => picked[at]);
  }

  #pickFields(value: Fields, keepsItems: boolean): Fields {
    const declaredFor = this.fieldsOf(value);
    let copy: Fields | undefined;
    for (const name of Object.keys(value)) {
      const declared = declaredFor(name);
      if (declared === undefined) {
        copy ??= { ...value };
        delete copy[name];
        continue;
      }
      const field = value[name];
      if (typeof field !== "object") continue;
      const picked = declared.pick(field, keepsItems);
      if (picked === field) continue;
      copy ??= { ...value };
      copy[name] = picked;
    }
    return copy ?? value;
  }

  #pickItems(list: unknown[], keepsItems: boolean): unknown[] {
    const { items } = this;
    let copy: unknown[] | undefined;
    for (let at = 0; at < list.length; at++) {
      if (typeof list[at] !== "object") continue;
      const picked = items.pick(list[at], keepsItems);
      if (picked === list[at]) continue;
      copy ??= [...list];
      copy[at] = picked;
    }
    return copy ?? list;
  }

  #lookupIn(objects: readonly MaskPart[]): FieldLookup {
    if (objects.length === 0) {
      const open = this.#at([anything]);
      return () => open;
    }
    const named = new Map<string, Declared>();
    for (const name of new Set(objects.flatMap((it) => Object.keys(it.fields!)))) {
      const positions = objects.flatMap(({ fields, rest }) =>
        Object.hasOwn(fields!, name) ? fields![name] : rest ?? []
      );
      named.set(name, this.#at(positions));
    }
    const rests = objects.flatMap((it) => it.rest ?? []);
    const others = rests.length === 0 ? undefined : this.#at(rests);
    return (name) => named.get(name) ?? others;
  }

  #at(given: readonly number[]): Declared {
    const positions = [...new Set(given)];
    const create = (): Declared => new Declared(this.#mask, positions, this.#places);
    return this.#places.getOrInsertComputed(positions.join(), create);
  }

  /** Resolves unions and intersections. */
  #partsFor(value: Fields): readonly MaskPart[] {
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

/** Returns the fields that a schema takes or gives. */
export function declaredBy(schema: AnySchema, side: "input" | "output"): Declared {
  return roots.getOrInsertComputed(maskOf(schema, side), (mask) => new Declared(mask));
}

/** Returns a copy of an array, a set or a map with other values. Anything else stays as it is. */
export function mapItems(list: unknown, map: (item: unknown, at: number) => unknown): unknown {
  if (Array.isArray(list)) return list.map(map);
  if (list instanceof Set) return new Set([...list].map(map));
  if (!(list instanceof Map)) return list;
  return new Map([...list].map(([key, item], at) => [key, map(item, at)]));
}

/** Returns the tags of the objects at some positions, or none if there is no union among them. */
function tagsAt(mask: FieldMask, positions: readonly number[]): Tag[] {
  const reached = new Set(positions);
  const valuesByName = new Map<string, unknown[]>();
  let hasUnion = false;
  for (const position of reached) {
    const { anyOf, allOf, tags = {} } = mask[position] ?? {};
    hasUnion ||= anyOf !== undefined;
    for (const inner of anyOf ?? allOf ?? []) reached.add(inner);
    for (const [name, values] of Object.entries(tags)) {
      valuesByName.set(name, values.concat(valuesByName.get(name) ?? []));
    }
  }
  return hasUnion ? Array.from(valuesByName, ([name, values]) => ({ name, values })) : [];
}

/** If the value belongs to no option, as one of a newer version may, all of them count. */
function matchingOptions(
  options: readonly (readonly MaskPart[])[],
  value: Fields,
): MaskPart[] {
  const fits = ({ tags = {} }: MaskPart): boolean =>
    Object.keys(tags).every((it) => value[it] === undefined || tags[it].includes(value[it]));
  const matching = options.filter((parts) => parts.every(fits)).flat();
  return matching.some((it) => it.fields !== undefined) ? matching : options.flat();
}
