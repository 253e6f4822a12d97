/**
 * Keeps work from running without one of its fields.
 *
 * A call is compared with its server's schema before it is sent. A job, message, timer or signal
 * may be read much later, by older or newer code whose schema would silently drop a field. So its
 * sender stores with it which of its fields it declares, and each reader checks those. A request
 * carries them too.
 *
 * The defaults that are stored with an input do not count as sent, so older code runs without them.
 */
import { Buffer } from "node:buffer";
import { type AnySchema, isPlain, parseValue, type SchemaResult } from "../../../core/mod.ts";
import type { Eventual } from "../records/eventual.ts";
import { parseKnown } from "../records/known_fields.ts";
import { mayHaveDefaults } from "../records/state_defaults.ts";
import { counterparts, type FieldPath, itemsOf, preferComplete, retiredIn } from "./gaps.ts";
import { shapeOf } from "./record_fields.ts";
import type { Shape, Variant } from "./shape.ts";

/**
 * The fields of a value that its sender's schema declares, such as `"order,lines,lines.cents"`.
 * Each is named with its parent only, so that a recursive schema has few of them.
 */
export type SentFields = string;

/** The fields of an operator, who has no schema, and means each field that the value has. */
export const allFields: SentFields = "*";

/** The size limit of {@linkcode SentFields}. Those of a start and a signal fit in a call's metadata. */
export const maxSentFieldsBytes = 3000;
/** Bounds the stack on a value that contains itself. */
const maxDepth = 100;

/** The code that is about to run a stored value. */
export interface FieldReader {
  readonly schema: AnySchema;
  /** The method or signal with which the paths in `retiredFields` may start. */
  readonly method?: string | undefined;
  readonly retiredFields?: readonly string[] | undefined;
}

/** Is called for each field that a schema either declares or drops. */
type Visitor = (parents: FieldPath, name: string, isDeclared: boolean) => void;

/**
 * Returns the fields to store with a value, or undefined if a reader need not know them.
 * @param stored the value as it is stored, if that is its parsed form.
 */
export function sentFieldsOf(
  schema: AnySchema,
  value: unknown,
  stored: unknown = value,
): SentFields | undefined {
  if (typeof value !== "object") return undefined;
  const shapes = [shapeOf(schema, "input")];
  const declared = new Set<string>();
  const dropped = new Set<string>();
  visitFields(value, shapes, [], (parents, name, isDeclared) => {
    (isDeclared ? declared : dropped).add(labelOf(parents, name));
  });
  if (stored !== value) {
    visitFields(stored, shapes, [], (parents, name, isDeclared) => {
      if (!isDeclared) dropped.add(labelOf(parents, name));
    });
  }
  // A union may declare a name in one item and drop it in another. The sender's own code must run it.
  for (const label of dropped) declared.delete(label);
  // An empty list still tells a strict reader to ignore the defaults that are stored with the value.
  return joinLabels(declared) ?? (mayHaveDefaults(schema) ? "" : undefined);
}

/** Returns the fields of two values together. */
export function mergeSentFields(
  first: SentFields | undefined,
  second: SentFields | undefined,
): SentFields | undefined {
  if (first === undefined || second === undefined || first === second) return first ?? second;
  return joinLabels(new Set([...first.split(","), ...second.split(",")]));
}

/** Returns why a reader must not run a value: it would drop a sent field that it has not retired. */
export function lostFieldReason(
  { schema, method = "", retiredFields }: FieldReader,
  value: unknown,
  sent: SentFields | undefined,
): string | undefined {
  if (sent === undefined) return undefined;
  let lost: FieldPath | undefined;
  visitFields(value, [shapeOf(schema, "input")], [], (parents, name, isDeclared) => {
    if (isDeclared || lost !== undefined) return;
    if (sent !== allFields && !`,${sent},`.includes(`,${labelOf(parents, name)},`)) return;
    const path = [...parents, name];
    if (!retiredIn(method, retiredFields)(path)) lost = path;
  });
  if (lost === undefined) return undefined;
  return `its schema here lacks the field "${lost.join(".")}"; deploy code that has the field, ` +
    "or lists it in retiredFields";
}

/** Parses a value that has lost no sent field. Even a strict schema then ignores the others. */
export function parseSent(
  schema: AnySchema,
  value: unknown,
  sent: SentFields | undefined,
): Eventual<SchemaResult<unknown>> {
  return sent === undefined ? parseValue(schema, value) : parseKnown(schema, value, parseValue);
}

function labelOf(parents: FieldPath, name: string): string {
  return parents.length === 0 ? name : `${parents.at(-1)}.${name}`;
}

function joinLabels(labels: ReadonlySet<string>): SentFields | undefined {
  if (labels.size === 0) return undefined;
  const all = [...labels].join(",");
  if (Buffer.byteLength(all) <= maxSentFieldsBytes) return all;
  const start = Buffer.from(all).toString("utf8", 0, maxSentFieldsBytes);
  return start.slice(0, Math.max(0, start.lastIndexOf(",")));
}

function visitFields(
  value: unknown,
  shapes: readonly Shape[],
  parents: FieldPath,
  visit: Visitor,
  depth = 0,
): void {
  if (typeof value !== "object" || depth > maxDepth) return;
  const variants = variantsFor(value, shapes);
  if (variants.length === 0) return; // The schema says nothing about the fields of this value.
  const rest = variants.flatMap((it) => it.rest ?? []);
  if (!isPlain(value)) {
    for (const item of itemsOf(value) ?? []) visitFields(item, rest, parents, visit, depth + 1);
    return;
  }
  for (const name of Object.keys(value)) {
    const field = value[name];
    if (field === undefined) continue;
    const isDeclared = variants.some((it) => it.fields.has(name));
    if (isDeclared || rest.length === 0) visit(parents, name, isDeclared);
    if (typeof field !== "object") continue;
    if (isDeclared) {
      const inner = variants.flatMap((it) => it.fields.get(name) ?? []);
      visitFields(field, inner, [...parents, name], visit, depth + 1);
    } else visitFields(field, rest, parents, visit, depth + 1);
  }
}

/** Returns the variants with which a value may be parsed. */
function variantsFor(value: unknown, shapes: readonly Shape[]): readonly Variant[] {
  const isObject = isPlain(value);
  // Most schemas have no union, and every job takes this path twice.
  if (shapes.length === 1 && shapes[0].variants.length === 1) {
    const { variants } = shapes[0];
    return variants[0].isList === isObject ? [] : variants;
  }
  const fields = new Map(isObject ? Object.entries(value) : []);
  const variants = [...new Set(shapes)].flatMap((it) => counterparts(it, !isObject, fields));
  return preferComplete(variants, fields);
}
