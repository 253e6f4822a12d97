/**
 * Encodes indexed values as text whose order by code point is that of the values. This is part of
 * the stored format.
 *
 * The first character is the value's kind. The text never contains a space. A space sorts before
 * all of its characters, so it can separate values without changing their order.
 */
import { utf8Length } from "@mycnet/protocols/utf8";
import type { IndexValue } from "../../../../core/mod.ts";

const kinds = {
  null: "0",
  boolean: "1",
  number: "2",
  bigint: "3",
  date: "4",
  string: "5",
} as const;
/** Above the number of digits of any bigint that fits in a state. */
const maxDigits = 9_999_999;
const float = new DataView(new ArrayBuffer(8));
const floatBytes = new Uint8Array(float.buffer);
// deno-lint-ignore no-control-regex -- rows' keys may have neither these nor lone surrogates
const unsafeCharacter = /[\x00-!\u{d7ff}-\u{dfff}]/gu;
const escapeStart = /[!\ud7ff]/;
const escapeSequence = /!(.)|\u{d7ff}([0-9a-f]{4})/gu;
/** A character up to "!" is escaped as "!" and the character whose code is higher by this much. */
const lowShift = 0x30;

/** The encoding of null. */
export const encodedNull: string = kinds.null;

/** Stands for a missing ordered field. It sorts after every value, and no range includes it. */
export const missingOrder = "6";

/** True for a value that an index can hold, whatever its size. */
export function isIndexValue(value: unknown): value is IndexValue {
  if (typeof value === "number") return !Number.isNaN(value);
  if (value instanceof Date) return !Number.isNaN(value.getTime());
  return value === null || ["string", "boolean", "bigint"].includes(typeof value);
}

export function encodeValue(value: IndexValue): string {
  if (typeof value === "string") return kinds.string + encodeText(value);
  if (typeof value === "number") return kinds.number + encodeNumber(value);
  if (typeof value === "boolean") return kinds.boolean + Number(value);
  if (typeof value === "bigint") return kinds.bigint + encodeBigInt(value);
  return value === null ? kinds.null : kinds.date + encodeNumber(value.getTime());
}

/**
 * Encodes a string, such as a session's key. Characters up to "!" are escaped with "!", and lone
 * surrogates with U+D7FF, as is that character itself. Both keep the order.
 */
export function encodeText(text: string): string {
  return text.replace(unsafeCharacter, (character) => {
    const code = character.charCodeAt(0);
    return character <= "!"
      ? `!${String.fromCharCode(code + lowShift)}`
      : `\u{d7ff}${code.toString(16)}`;
  });
}

/** Reverses {@linkcode encodeText}. */
export function decodeText(encoded: string): string {
  if (!escapeStart.test(encoded)) return encoded;
  return encoded.replace(escapeSequence, (_, low: string | undefined, high: string) => {
    return String.fromCharCode(
      low === undefined ? parseInt(high, 16) : low.charCodeAt(0) - lowShift,
    );
  });
}

/**
 * Writes a float's bits in hex. Flipping the sign bit, or all bits if negative, makes them sort.
 */
function encodeNumber(value: number): string {
  // -0 and 0 must have the same encoding.
  float.setFloat64(0, value === 0 ? 0 : value);
  const isNegative = value < 0;
  const high = isNegative ? ~float.getUint32(0) : float.getUint32(0) | 0x80000000;
  const low = isNegative ? ~float.getUint32(4) : float.getUint32(4);
  float.setUint32(0, high);
  float.setUint32(4, low);
  return floatBytes.toHex();
}

/** The sign, the number of digits and the digits. For a negative number they are complemented. */
function encodeBigInt(value: bigint): string {
  const digits = `${value < 0n ? -value : value}`;
  const length = `${digits.length}`.padStart(`${maxDigits}`.length, "0");
  if (value >= 0n) return `p${length}${digits}`;
  return `n${(length + digits).replace(/\d/g, (digit) => `${9 - Number(digit)}`)}`;
}

/** A range of entries' positions, without both bounds. */
export interface PositionRange {
  /** The lower bound. */
  readonly after: string;
  /** The upper bound. */
  readonly before: string;
}

/** A {@linkcode PositionRange} as requests encode it. */
export type RangeTuple = readonly [after: string, before: string];

/** Returns the range that a request holds. */
export function rangeFromTuple([after, before]: RangeTuple): PositionRange {
  return { after, before };
}

/** Returns the tuple to put in a request for a range. */
export function rangeToTuple({ after, before }: PositionRange): RangeTuple {
  return [after, before];
}

/** All positions. Each starts with a space or a digit. */
export const allPositions: PositionRange = { after: "", before: "~" };

/**
 * Joins the encoded values of an index's `on` fields into a term, under which entries are stored.
 */
export function termOf(values: readonly string[]): string {
  return values.join(" ");
}

/** Returns the size that counts against `indexLimits.valueBytes`. */
export function sizeOfValue(value: unknown): number {
  return typeof value === "string" || typeof value === "bigint" ? utf8Length(`${value}`) : 0;
}
