/** Finds the part of a value that cannot be encoded, for the error message. */
import { forbiddenKey, isPlain, isShortBigInt, isValidDate, maxDigits } from "./extensions.ts";

/** Returns a message with the path of the first value that cannot be encoded, if there is one. */
export function findUnencodable(root: unknown, name: string, maxDepth: number): string | undefined {
  // An object is searched once, however often the value holds it.
  const encodable = new Set<unknown>();
  const search = (value: unknown, path: string, depth: number): string | undefined => {
    if (depth > maxDepth) {
      return `${path.slice(0, 80)}…: nested more than ${maxDepth} deep; does it contain itself?`;
    }
    const problem = problemOf(value);
    if (problem !== undefined) return `${path}: ${problem}`;
    if (typeof value !== "object" || value === null || encodable.has(value)) return undefined;
    for (const [step, part] of partsOf(value)) {
      const found = search(part, path + step, depth + 1);
      if (found !== undefined) return found;
    }
    encodable.add(value);
    return undefined;
  };
  return search(root, name, 0);
}

/** Returns why a value cannot be encoded, whatever its parts are. */
function problemOf(value: unknown): string | undefined {
  if (typeof value === "function" || typeof value === "symbol") {
    return `a ${typeof value} cannot be encoded`;
  }
  if (typeof value === "bigint" && !isShortBigInt(value)) {
    return `the BigInt has ${String(value).length} characters; the limit is ${maxDigits}`;
  }
  if (typeof value !== "object" || value === null || Array.isArray(value)) return undefined;
  if (isPlain(value)) return Object.hasOwn(value, "__proto__") ? forbiddenKey : undefined;
  const hasExtension = value instanceof Set || value instanceof Map || value instanceof Error;
  if (hasExtension || isValidDate(value)) return undefined;
  return `a ${value.constructor?.name || "class instance"} cannot be encoded; send plain ` +
    "objects, arrays, strings, numbers, Uint8Array, Map, Set, Date, BigInt or Error";
}

/** Yields the parts of a container, each with its step of a path. */
function* partsOf(value: object): Generator<[string, unknown]> {
  if (Array.isArray(value)) {
    for (const [at, item] of value.entries()) yield [`[${at}]`, item];
  } else if (value instanceof Set) {
    for (const [at, item] of [...value].entries()) yield [`{${at}}`, item];
  } else if (value instanceof Map) {
    for (const [key, item] of value) {
      yield [`.key(${formatKey(key)})`, key];
      yield [`.get(${formatKey(key)})`, item];
    }
  } else if (isPlain(value) && !(value instanceof Uint8Array)) {
    for (const [key, item] of Object.entries(value)) yield [keyStep(key), item];
  }
}

function keyStep(key: string): string {
  return /^[\w$]+$/.test(key) ? `.${key}` : `[${JSON.stringify(key.slice(0, 40))}]`;
}

function formatKey(key: unknown): string {
  return typeof key === "string" ? JSON.stringify(key.slice(0, 40)) : typeof key;
}
