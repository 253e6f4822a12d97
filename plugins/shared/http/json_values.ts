/**
 * Converts the values of calls and stores to and from JSON.
 *
 * JSON lacks bytes, big integers, dates, maps, sets and special numbers. Each is written as an
 * object with a single key that names its type:
 *
 * - `{"$bytes": "aGk="}`: Uint8Array, base64
 * - `{"$bigint": "123"}`: bigint, decimal
 * - `{"$date": "2025-…Z"}`: Date, ISO 8601
 * - `{"$number": "NaN"}`: NaN, Infinity, -Infinity, -0
 * - `{"$map": [[key, value]]}`: Map
 * - `{"$set": [value]}`: Set
 * - `{"$plain": {…}}`: an object that only looks like one of these
 *
 * `undefined` is omitted as a property, and null elsewhere. Encoding 2 adds `{"$undefined": true}`
 * for it in arrays, maps and sets. Decoding exactly reverses encoding. Other types are rejected
 * with an error that names their path.
 */
import { codecLimits } from "@mycnet/protocols/codec";
import { invalidFields, maxBodyBytes } from "./body.ts";
import { MycnetError, parseJsonInput, parseJsonUnbounded, textOf } from "../../../core/mod.ts";

/** How deep values may nest; beyond it recursion could exhaust the stack. */
const maxDepth = 64;

const wrappers = ["$bytes", "$bigint", "$date", "$number", "$map", "$set", "$plain"];
const oddNumbers: Readonly<Record<string, number>> = {
  "NaN": NaN,
  "Infinity": Infinity,
  "-Infinity": -Infinity,
  "-0": -0,
};
/** What Date.prototype.toISOString writes, or the same with an offset. */
const isoDate = /^(\d{4}|[+-]\d{6})-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[+-]\d\d:\d\d)$/;

/** The version of the encoding. Only clients that ask for 2 get it. */
export type Encoding = 1 | 2;

type Plain = Record<string, unknown>;

/** Returns an object's only key, if that key names a wrapper. */
function wrapperOf(value: object, encoding: Encoding): string | undefined {
  const keys = Object.keys(value);
  if (keys.length !== 1) return undefined;
  const [key] = keys;
  return wrappers.includes(key) || (encoding === 2 && key === "$undefined") ? key : undefined;
}

/**
 * Converts a value to its JSON form.
 * @throws `internal`, naming the path, if the service returned a value with no JSON form.
 */
export function toJsonValue(value: unknown, encoding: Encoding = 1): unknown {
  return write(value ?? null, "", 0, encoding);
}

function cannot(path: string, what: string): MycnetError {
  return new MycnetError(
    "internal",
    `the response${path} is ${what}, which cannot be represented in JSON`,
  );
}

function write(value: unknown, path: string, depth: number, encoding: Encoding): unknown {
  switch (typeof value) {
    case "string":
    case "boolean":
      return value;
    case "number":
      if (Number.isFinite(value) && !Object.is(value, -0)) return value;
      return { $number: Object.is(value, -0) ? "-0" : String(value) };
    case "bigint":
      return { $bigint: String(value) };
    case "undefined":
      return encoding === 2 ? { $undefined: true } : null;
    case "object":
      return value === null ? null : writeObject(value, path, depth, encoding);
    default:
      throw cannot(path, `a ${typeof value}`);
  }
}

/** True for values that JSON holds as they are. They need no path, since they cause no error. */
function isJsonPrimitive(value: unknown): boolean {
  if (typeof value === "number") return Number.isFinite(value) && !Object.is(value, -0);
  return typeof value === "string" || typeof value === "boolean";
}

function writeObject(value: object, path: string, depth: number, encoding: Encoding): unknown {
  if (depth >= maxDepth) throw cannot(path, `nested more than ${maxDepth} levels deep`);
  const each = (it: unknown, at: PropertyKey) =>
    isJsonPrimitive(it) ? it : write(it, `${path}.${String(at)}`, depth + 1, encoding);
  if (Array.isArray(value)) return value.map(each);
  if (value instanceof Uint8Array) return { $bytes: value.toBase64() };
  if (value instanceof Date) {
    if (Number.isNaN(value.getTime())) throw cannot(path, "an invalid date");
    return { $date: value.toISOString() };
  }
  if (value instanceof Map) {
    return { $map: [...value].map(([k, v], at) => [each(k, at), each(v, at)]) };
  }
  if (value instanceof Set) return { $set: [...value].map(each) };
  const prototype = Object.getPrototypeOf(value);
  if (prototype !== Object.prototype && prototype !== null) {
    throw cannot(path, `a ${prototype.constructor?.name ?? "non-plain object"}`);
  }
  const plain: Plain = {};
  for (const key of Object.keys(value)) {
    const it = (value as Plain)[key];
    if (key === "__proto__") throw cannot(path, "an object with the key __proto__");
    if (it !== undefined) plain[key] = each(it, key);
  }
  return wrapperOf(plain, encoding) === undefined ? plain : { $plain: plain };
}

/**
 * Parses JSON, and rejects integers that would silently lose precision as JavaScript numbers. Other
 * languages write such integers unquoted. Pass the result to {@linkcode fromJsonValue}, which
 * limits its nesting.
 * @throws {SyntaxError} naming the integer.
 */
export function parseJson(text: string): unknown {
  // Checking each number takes several times as long as parsing, and long numbers are rare.
  if (!/\d{16}/.test(text)) return parseJsonUnbounded(text);
  return parseJsonInput(text, (_key, value, context) => {
    const source = context?.source ?? "";
    const kept = typeof value !== "number" || Number.isSafeInteger(value) ||
      !/^-?\d{1,1000}$/.test(source) || String(value) === source ||
      BigInt(value) === BigInt(source);
    if (kept) return value;
    throw new SyntaxError(
      `${source} cannot be represented exactly as a number; use {"$bigint": "${source}"}`,
    );
  });
}

/**
 * Converts a JSON form back to its value. Modifies `json` in place.
 * @throws `invalid_argument` naming the path.
 */
export function fromJsonValue(json: unknown, field = "body", encoding: Encoding = 1): unknown {
  return read(json, field, 0, encoding);
}

function refuse(field: string, message: string): never {
  throw invalidFields([{ field, message }]);
}

function read(json: unknown, field: string, depth: number, encoding: Encoding): unknown {
  if (typeof json !== "object" || json === null) return json;
  if (depth >= maxDepth) refuse(field, `nested more than ${maxDepth} levels deep`);
  if (Array.isArray(json)) {
    for (let i = 0; i < json.length; i++) {
      if (typeof json[i] === "object") {
        json[i] = read(json[i], `${field}.${i}`, depth + 1, encoding);
      }
    }
    return json;
  }
  const wrapper = wrapperOf(json, encoding);
  if (wrapper !== undefined) {
    return unwrap(wrapper, (json as Plain)[wrapper], field, depth, encoding);
  }
  return readMembers(json as Plain, field, depth, encoding);
}

function readMembers(json: Plain, field: string, depth: number, encoding: Encoding): Plain {
  for (const key of Object.keys(json)) {
    // Assigning to it would set the prototype instead.
    if (key === "__proto__") refuse(field, "must not have the key __proto__");
    const value = json[key];
    if (typeof value === "object") json[key] = read(value, `${field}.${key}`, depth + 1, encoding);
  }
  return json;
}

function unwrap(
  wrapper: string,
  inner: unknown,
  field: string,
  depth: number,
  encoding: Encoding,
): unknown {
  const at = `${field}.${wrapper}`;
  if (wrapper === "$undefined") return inner === true ? undefined : refuse(at, "must be true");
  if (wrapper === "$plain") {
    if (typeof inner !== "object" || inner === null || Array.isArray(inner)) {
      refuse(at, "must be an object");
    }
    return readMembers(inner as Plain, at, depth + 1, encoding);
  }
  if (wrapper === "$map" || wrapper === "$set") {
    const list = Array.isArray(inner)
      ? read(inner, at, depth + 1, encoding) as unknown[]
      : undefined;
    if (wrapper === "$set") return new Set(list ?? refuse(at, "must be an array"));
    const pairs = list?.every((it) => Array.isArray(it) && it.length === 2)
      ? list as [unknown, unknown][]
      : refuse(at, "must be an array of [key, value]");
    return new Map(pairs);
  }
  if (typeof inner !== "string") refuse(at, "must be a string");
  switch (wrapper) {
    case "$bytes":
      try {
        return Uint8Array.fromBase64(inner);
      } catch {
        return refuse(at, "must be base64");
      }
    case "$bigint":
      // BigInt takes quadratic time in the digits, so their number is bounded.
      if (!/^-?\d+$/.test(inner) || inner.replace("-", "").length > codecLimits.digits) {
        refuse(at, `must be a decimal integer of up to ${codecLimits.digits} digits`);
      }
      return BigInt(inner);
    case "$date":
      return parseIsoDate(inner) ?? refuse(at, "must be an ISO 8601 date");
    default:
      return Object.hasOwn(oddNumbers, inner)
        ? oddNumbers[inner]
        : refuse(at, `must be one of ${Object.keys(oddNumbers).join(", ")}`);
  }
}

/** Reads a date and time with its offset. Returns undefined for any other text. */
export function parseIsoDate(text: string): Date | undefined {
  const date = new Date(isoDate.test(text) && dayExists(text) ? text : NaN);
  return Number.isNaN(date.getTime()) ? undefined : date;
}

// The code below streams newline-delimited JSON: one value per line, with blank lines skipped.

/** The media type. */
export const ndjsonType = "application/x-ndjson";

function parseLine(line: string, number: number, encoding: Encoding): unknown {
  let value: unknown;
  try {
    value = parseJson(line);
  } catch (error) {
    throw invalidFields([{ field: `line ${number}`, message: textOf(error) }]);
  }
  return fromJsonValue(value, `line ${number}`, encoding);
}

/**
 * Yields the values of a body of any length. Only one chunk and one line of at most `maxLength`
 * characters are held in memory.
 * @throws `invalid_argument` naming the line, or `too_large`.
 */
export async function* readNdjson(
  chunks: AsyncIterable<Uint8Array>,
  maxLength: number = maxBodyBytes,
  encoding: Encoding = 1,
): AsyncGenerator<unknown> {
  const decoder = new TextDecoder("utf-8", { fatal: true });
  const decode = (chunk?: Uint8Array): string => {
    try {
      return decoder.decode(chunk, { stream: chunk !== undefined });
    } catch {
      return refuse("body", `is not valid UTF-8 (line ${number} or later)`);
    }
  };
  let number = 1;
  let pieces: string[] = [];
  let length = 0;
  const add = (piece: string): void => {
    length += piece.length;
    if (length > maxLength) {
      throw new MycnetError("too_large", `line ${number}: longer than ${maxLength} characters`);
    }
    pieces.push(piece);
  };
  const take = function* (text: string): Generator<unknown> {
    const lines = text.split("\n");
    const rest = lines.pop()!;
    for (const end of lines) {
      add(end);
      const line = pieces.join("");
      pieces = [];
      length = 0;
      if (line.trim() !== "") yield parseLine(line, number, encoding);
      number++;
    }
    if (rest !== "") add(rest);
  };
  for await (const chunk of chunks) yield* take(decode(chunk));
  yield* take(`${decode()}\n`);
}

/** `Date` would take 30 February for a day in March. */
function dayExists(date: string): boolean {
  const [day] = date.split("T");
  return new Date(day).getUTCDate() === Number(day.slice(-2));
}
