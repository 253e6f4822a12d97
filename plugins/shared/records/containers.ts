/** Reads the parts of objects, arrays, sets and maps in one way. */

/** The values whose parts are tracked one by one. */
export type ContainerKind = "array" | "map" | "object" | "set";

/** The keys that lead to a part of a value. */
export type Path = readonly unknown[];

/** The container kind of a value, or undefined for any other value. */
export function kindOf(value: unknown): ContainerKind | undefined {
  if (typeof value !== "object" || value === null) return undefined;
  const prototype = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null) return "object";
  if (prototype === Array.prototype) return "array";
  if (prototype === Set.prototype) return "set";
  return prototype === Map.prototype ? "map" : undefined;
}

/** The keys and values of a container. */
export function entriesOf(container: unknown): Iterable<[unknown, unknown]> {
  if (container instanceof Set) return [...container].entries();
  if (Array.isArray(container) || container instanceof Map) return container.entries();
  return Object.entries(container as object);
}

/** One part of a container, or undefined. */
export function childOf(container: unknown, key: unknown): unknown {
  if (container instanceof Map) return container.get(key);
  if (container instanceof Set && typeof key === "number") {
    return container.values().drop(key).next().value;
  }
  if (kindOf(container) === undefined) return undefined;
  const record = container as Record<string, unknown>;
  return Object.hasOwn(record, key as string) ? record[key as string] : undefined;
}

/** The part of a value at a path, or undefined. */
export function valueAt(value: unknown, path: Path): unknown {
  return path.reduce(childOf, value);
}
