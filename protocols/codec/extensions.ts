/**
 * MessagePack extension types for JavaScript values that the format lacks.
 *
 * | type | value            | payload                              |
 * |------|------------------|--------------------------------------|
 * | -1   | Date             | MessagePack's timestamp              |
 * | 0    | undefined        | one byte, 0                          |
 * | 1    | Map              | a flat list: key, value, key, value… |
 * | 2    | Set              | a list                               |
 * | 3    | BigInt           | its decimal digits                   |
 * | 4    | Error            | a map: name, message, code           |
 *
 * Any other object that is not a plain object, an array or a Uint8Array is rejected, because it
 * would be decoded as a different type. Decoding an unknown extension type is an error.
 */
import { decodeTimestampExtension, encodeTimestampExtension, ExtData } from "@msgpack/msgpack";
import { decodeUtf8, encodeUtf8 } from "../utf8.ts";

/** Thrown for input that is not one complete MessagePack value within the limits. */
export class CodecError extends Error {
  /** Creates the error. */
  constructor(message: string) {
    super(message);
    this.name = "CodecError";
  }
}

/** Thrown for a value whose encoding was stopped for its size. */
export class TooLargeError extends CodecError {
  /** The code of the runtime's errors for a limit of size. */
  readonly code = "too_large";
}

/** The extension types, by the value that they hold. */
export const types = { undefined: 0, map: 1, set: 2, bigint: 3, error: 4, timestamp: -1 } as const;
/** The extension types whose payload is MessagePack again. */
export const nestingTypes: readonly number[] = [types.map, types.set, types.error];
/** The maximum digits of a BigInt, since parsing takes quadratic time. */
export const maxDigits = 1024;

/** Encodes and decodes the values nested inside an extension. */
export interface Inner {
  /** Encodes a nested value. */
  encode(value: unknown): Uint8Array;
  /** Decodes a nested value. */
  decode(bytes: Uint8Array): unknown;
}

/** Decoding refuses this key, which could replace a prototype. So encoding does too. */
export const forbiddenKey = 'a field named "__proto__" cannot be encoded; rename it, or use a Map';

/** Thrown for a value that has no encoding. The codec then finds its path for the error message. */
export class Unencodable extends Error {}

/** The library's `ExtensionCodecType`, written out because declarations may not import the library. */
interface ExtensionCodec {
  tryToEncode(value: unknown): {
    readonly type: number;
    readonly data: Uint8Array | ((position: number) => Uint8Array);
  } | null;
  decode(data: Uint8Array, type: number): unknown;
}

/** Creates the extension codec for the library, which is given no containers to encode. */
export function extensions(inner: Inner): ExtensionCodec {
  return {
    tryToEncode(value: unknown): ExtData | null {
      if (isShortBigInt(value)) return new ExtData(types.bigint, encodeUtf8(value.toString()));
      if (value instanceof Error) {
        const { name, message } = value;
        const { code } = value as { code?: unknown };
        const known = typeof code === "string" || typeof code === "number" ? { code } : {};
        return new ExtData(types.error, inner.encode({ name, message, ...known }));
      }
      if (isValidDate(value)) {
        return new ExtData(types.timestamp, encodeTimestampExtension(value)!);
      }
      throw new Unencodable();
    },
    decode(data: Uint8Array, type: number): unknown {
      switch (type) {
        case types.undefined:
          return undefined;
        case types.map:
        case types.set:
          return collectionOf(type, inner.decode(data));
        case types.bigint:
          return decodeBigInt(data);
        case types.error:
          return decodeError(inner.decode(data));
        case types.timestamp:
          return decodeTimestampExtension(data);
        default:
          throw new CodecError(`unknown extension type ${type}`);
      }
    },
  };
}

/** True for null, arrays, plain objects and byte arrays, which MessagePack supports natively. */
export function isPlain(value: unknown): boolean {
  if (Array.isArray(value)) return true;
  if (typeof value !== "object" || value === null) return value === null;
  const prototype = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null) return true;
  if (value instanceof Uint8Array) return true;
  // A plain object of another realm: its prototype ends the chain and is called Object.
  return Object.getPrototypeOf(prototype) === null &&
    (prototype as { constructor?: { name?: unknown } }).constructor?.name === "Object";
}

/** True for a BigInt that may be encoded. */
export function isShortBigInt(value: unknown): value is bigint {
  return typeof value === "bigint" && value.toString().length <= maxDigits;
}

/** True for a Date other than `Invalid Date`. */
export function isValidDate(value: unknown): boolean {
  return Object.prototype.toString.call(value) === "[object Date]" &&
    Number.isFinite(Number(value));
}

/** Returns the payload of a Map: key, value, key, value… */
export function flatEntries(map: ReadonlyMap<unknown, unknown>): unknown[] {
  const flat: unknown[] = [];
  for (const [key, item] of map) flat.push(key, item);
  return flat;
}

/** Returns the Map or the Set of a decoded payload. @throws {CodecError} if it is malformed. */
export function collectionOf(type: number, payload: unknown): Map<unknown, unknown> | Set<unknown> {
  if (type === types.set) return new Set(list(payload, "Set"));
  const flat = list(payload, "Map");
  if (flat.length % 2 !== 0) throw new CodecError("a Map with a key and no value");
  const map = new Map<unknown, unknown>();
  for (let i = 0; i < flat.length; i += 2) map.set(flat[i], flat[i + 1]);
  return map;
}

function list(value: unknown, what: string): unknown[] {
  if (!Array.isArray(value)) throw new CodecError(`a ${what} whose content is not a list`);
  return value;
}

function decodeBigInt(data: Uint8Array): bigint {
  const digits = data.length <= maxDigits ? decodeUtf8(data) : "";
  if (!/^-?\d+$/.test(digits)) throw new CodecError("a BigInt that is not decimal digits");
  return BigInt(digits);
}

function decodeError(value: unknown): Error {
  const { name, message, code } = (value ?? {}) as Record<string, unknown>;
  if (typeof name !== "string" || typeof message !== "string") {
    throw new CodecError("an Error without a name and a message");
  }
  const error = new Error(message);
  error.name = name;
  // The error was thrown on another node, so a stack from here would mislead.
  delete error.stack;
  if (typeof code === "string" || typeof code === "number") Object.assign(error, { code });
  return error;
}
