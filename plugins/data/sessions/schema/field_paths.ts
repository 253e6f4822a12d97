/**
 * Reads and varies the fields of a decoded state, for lost_fields.ts. To vary a field is to give it
 * another value of its type. In a path, `*` stands for all items of a list.
 */
import { isPlain } from "../../../../core/mod.ts";

/** The names that lead to a field. */
export type FieldPath = readonly string[];

const dayMs = 86_400_000;
/** A date moves by fewer days than this, so that it stays valid. */
const maxDays = 997;

/** Returns the named parts of a value, or undefined for a scalar. */
export function childrenOf(value: unknown): [name: string, value: unknown][] | undefined {
  if (isPlain(value)) return Object.entries(value);
  const isList = Array.isArray(value) || value instanceof Set || value instanceof Map;
  return isList ? [...value.values()].map((it) => ["*", it]) : undefined;
}

/** Returns the parts of some values, grouped by name. */
export function fieldsOf(values: readonly unknown[]): Map<string, unknown[]> {
  const fields = new Map<string, unknown[]>();
  for (const [name, value] of values.flatMap((it) => childrenOf(it) ?? [])) {
    fields.getOrInsert(name, []).push(value);
  }
  return fields;
}

/** True if a value is or contains a scalar other than null and undefined. */
export function hasData(value: unknown): boolean {
  const children = childrenOf(value);
  if (children === undefined) return value !== null && value !== undefined;
  return children.some(([, child]) => hasData(child));
}

/** Returns a copy in which each scalar at or below a path is changed by `distance`. */
export function varied(value: unknown, path: FieldPath, distance: number): unknown {
  const vary = (name: string, child: unknown): unknown =>
    path.length === 0 || path[0] === name ? varied(child, path.slice(1), distance) : child;
  if (Array.isArray(value)) return value.map((it) => vary("*", it));
  if (value instanceof Set) return new Set(value.values().map((it) => vary("*", it)));
  if (value instanceof Map) return new Map([...value].map(([key, it]) => [key, vary("*", it)]));
  if (!isPlain(value)) return path.length === 0 ? variedScalar(value, distance) : value;
  return Object.fromEntries(Object.entries(value).map(([name, it]) => [name, vary(name, it)]));
}

function variedScalar(value: unknown, distance: number): unknown {
  if (typeof value === "boolean") return !value;
  if (typeof value === "number") return value + distance;
  if (typeof value === "bigint") return value + BigInt(distance);
  if (value instanceof Date) return new Date(value.getTime() + (distance % maxDays) * dayMs);
  if (value instanceof Uint8Array) return value.map((it) => it + distance);
  if (typeof value !== "string") return value;
  // Each distance gives another string: the empty one, or one with a prefix or a suffix.
  if (distance < 0) return "";
  return distance === 1 ? `1${value}` : `${value}1`;
}
