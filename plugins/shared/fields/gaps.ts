/**
 * Finds a field on which the sender and the receiver of a value disagree.
 *
 * Only the presence of fields is compared. A receiver's schema refuses a wrong type by itself, but
 * it drops an unknown field silently.
 */
import { isPlain } from "../../../core/mod.ts";
import type { Shape, Variant } from "./shape.ts";

/** The names that lead to a field. Lists and the keys of records add none. */
export type FieldPath = readonly string[];
/** The values of an object's fields, by name. */
export type FieldValues = Pick<ReadonlyMap<string, unknown>, "get">;
/** True for a field that may be absent on purpose. */
export type IsRetired = (path: FieldPath) => boolean;
/** Returns the fields on which two objects disagree. */
type Rule = (sender: Variant, receiver: Variant) => readonly string[];

/** Bounds the stack on a schema from another node. */
const maxDepth = 100;

/** Returns the test for the fields of a method that a definition has retired. */
export function retiredIn(method: string, retiredFields: readonly string[] = []): IsRetired {
  return (path) => {
    const full = ["", method, ...path].join(".");
    return retiredFields.some((it) => full.endsWith(`.${it}`));
  };
}

/** Fields that the sender declares, and the receiver does not. */
export const undeclared: Rule = (sender, receiver) =>
  receiver.rest ? [] : [...sender.fields.keys()].filter((it) => !receiver.fields.has(it));

/** Fields that the receiver requires, and the sender may omit. A record's keys are not known. */
export const notAlwaysSent: Rule = (sender, receiver) => {
  const isRecord = sender.rest !== undefined && sender.fields.size === 0;
  return isRecord ? [] : receiver.required.filter((it) => !sender.required.includes(it));
};

/** Fields that the receiver requires, and the sender does not declare. */
export const neverSent: Rule = (sender, receiver) =>
  sender.rest ? [] : receiver.required.filter((it) => !sender.fields.has(it));

/** Returns the first field, at any depth, that a rule finds in two schemas. */
export function findGap(
  rule: Rule,
  sender: Shape,
  receiver: Shape,
  isRetired: IsRetired,
): FieldPath | undefined {
  const compared = new Map<Variant, Map<Variant, FieldPath | undefined>>();

  function inShapes(from: Shape, to: Shape, path: FieldPath, depth: number): FieldPath | undefined {
    if (depth > maxDepth) return undefined;
    for (const sent of from.variants) {
      const known = compared.getOrInsertComputed(sent, () => new Map());
      const gaps = counterparts(to, sent.isList, sent.tags).map((received) => {
        if (known.has(received)) return known.get(received);
        known.set(received, undefined); // Ends the walk of a recursive schema.
        const gap = inVariants(sent, received, path, depth + 1);
        known.set(received, gap);
        return gap;
      });
      if (gaps.length > 0 && !gaps.includes(undefined)) return gaps[0];
    }
    return undefined;
  }

  function inVariants(
    from: Variant,
    to: Variant,
    path: FieldPath,
    depth: number,
  ): FieldPath | undefined {
    const own = rule(from, to).map((name) => [...path, name]).find((it) => !isRetired(it));
    if (own !== undefined) return own;
    for (const [name, field] of from.fields) {
      const other = to.fields.get(name) ?? to.rest;
      const gap = other && inShapes(field, other, [...path, name], depth);
      if (gap !== undefined) return gap;
    }
    return from.rest && to.rest && inShapes(from.rest, to.rest, path, depth);
  }

  return inShapes(sender, receiver, [], 0);
}

/** Returns the first field of a value that a sender declares, and that no receiver would keep. */
export function findDropped(
  value: unknown,
  senders: readonly Shape[],
  receivers: readonly Shape[],
  isRetired: IsRetired,
  path: FieldPath = [],
): FieldPath | undefined {
  const items = itemsOf(value);
  if (items === undefined && !isPlain(value)) return undefined;
  const fields = new Map(isPlain(value) ? Object.entries(value) : []);
  const variantsOf = (shapes: readonly Shape[]): Variant[] =>
    [...new Set(shapes)].flatMap((it) => counterparts(it, items !== undefined, fields));
  const sent = variantsOf(senders);
  const received = preferComplete(variantsOf(receivers), fields);
  if (sent.length === 0 || received.length === 0) return undefined;
  if (items !== undefined) {
    const from = sent.flatMap((it) => it.rest ?? []);
    const to = received.flatMap((it) => it.rest ?? []);
    for (const item of items) {
      const dropped = findDropped(item, from, to, isRetired, path);
      if (dropped !== undefined) return dropped;
    }
  }
  for (const [name, field] of fields) {
    if (field === undefined) continue;
    if (typeof field !== "object" && received.some((it) => it.fields.has(name))) continue;
    const isDeclared = sent.some((it) => it.fields.has(name));
    const inner = isDeclared ? [...path, name] : path;
    const to = shapesOfField(received, name);
    if (isDeclared && to.length === 0 && !isRetired(inner)) return inner;
    const dropped = findDropped(field, shapesOfField(sent, name), to, isRetired, inner);
    if (dropped !== undefined) return dropped;
  }
  return undefined;
}

/** Returns the variants of a shape that an object with these values, or a list, may belong to. */
export function counterparts(
  shape: Shape,
  isList: boolean,
  values: FieldValues,
): Variant[] {
  return shape.variants.filter((it) =>
    it.isList === isList &&
    it.tags.entries().every(([name, tag]) => (values.get(name) ?? tag) === tag)
  );
}

/** A union parses an object with a variant whose required fields it has. */
export function preferComplete(
  variants: Variant[],
  fields: ReadonlyMap<string, unknown>,
): Variant[] {
  const complete = variants.filter((it) => it.required.every((name) => fields.has(name)));
  return complete.length > 0 ? complete : variants;
}

/** Returns the shape of a field in each variant that has it. */
export function shapesOfField(variants: readonly Variant[], name: string): Shape[] {
  return variants.flatMap((it) => it.fields.get(name) ?? it.rest ?? []);
}

/** Returns the contents of an array, a set or a map, and otherwise undefined. */
export function itemsOf(value: unknown): Iterable<unknown> | undefined {
  if (value instanceof Map) return [...value.keys(), ...value.values()];
  return Array.isArray(value) || value instanceof Set ? value : undefined;
}
