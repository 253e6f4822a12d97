/** Turns a cell of CSV, or a value of plain JSON, into what the state's schema takes in its place. */
import { isPlain, printableJson, textOf } from "../../../core/mod.ts";
import { fromJsonValue } from "../../../plugins/shared/http/json_values.ts";
import { UnclearValue } from "./import_errors.ts";
import { fitIntegers, parseExactly } from "./import_integers.ts";
import {
  checkNotRounded,
  checkSafeInteger,
  type Conventions,
  isoTextOf,
  readBigint,
  readBoolean,
  readBytes,
  readDate,
  readNumber,
  readTextArray,
  type TextArray,
} from "./import_scalars.ts";
import { fromExtendedJson } from "./import_mongo.ts";
import type { Alternative, Shape } from "./import_shapes.ts";

/** Database drivers write exact numbers as text too. */
const writtenAsText = ["date", "bigint", "bytes", "number", "integer"];
const maxShownLength = 40;
const expectations: Readonly<Record<string, string>> = {
  string: "one of the texts that the schema lists",
  number: "a number",
  integer: "a whole number",
  bigint: "a whole number",
  boolean: "true or false",
  date: "a date such as 2026-01-31 or 2026-01-31T09:30:00Z (--date-format names another form)",
  bytes: "bytes such as \\x00ff",
  array: 'a list such as ["a","b"] or {a,b}',
  set: 'a list such as ["a","b"] or {a,b}',
  object: "a JSON object",
};

/** Returns the error for a value, with its start. */
export function badValue(text: string, problem: string): Error {
  const shown = text.length > maxShownLength ? `${text.slice(0, maxShownLength)}…` : text;
  return new Error(`${printableJson(shown.toWellFormed())} ${problem}`);
}

/**
 * Reads a cell. Undefined leaves its field out.
 * @param cell null if it is empty and has no quotes, which is NULL in PostgreSQL.
 */
export function readCell(
  cell: string | null,
  shape: Shape,
  isRequired: boolean,
  conventions: Conventions,
): unknown {
  const isText = shape.allows("string");
  if (cell !== null && (isText || cell.trim() !== "")) return readText(cell, shape, conventions);
  if (shape.allows("null")) return null;
  if (!isRequired) return undefined;
  // A spreadsheet has no other way to write an empty text.
  if (isText) return "";
  throw new Error("is empty, but the schema requires a value");
}

function readText(text: string, shape: Shape, conventions: Conventions): unknown {
  try {
    const structure = readStructure(text.trim(), shape, conventions);
    if (structure !== undefined) return structure;
    let value: unknown;
    for (const alternative of shape.alternatives) {
      const other = readScalar(text, alternative, shape, conventions);
      value ??= other;
      if (other === undefined || other === value) continue;
      throw new UnclearValue(
        `may be a ${typeof value} or a ${typeof other}; give the field one type, or import JSON`,
      );
    }
    if (value !== undefined) return value;
  } catch (error) {
    throw error instanceof UnclearValue ? badValue(text, error.message) : error;
  }
  const expected = new Set(shape.alternatives.flatMap((it) => expectations[it.type] ?? []));
  throw badValue(text, `is not ${[...expected].join(" or ") || "allowed here"}`);
}

/** Reads JSON or an array of PostgreSQL, if the schema allows it. They win over plain text. */
function readStructure(text: string, shape: Shape, conventions: Conventions): unknown {
  const allowsList = shape.allows("array", "set");
  const allowsObject = shape.allows("object");
  const mayBeJson = (allowsList && text[0] === "[") || (allowsObject && /^[{"]|^null$/.test(text));
  const json = mayBeJson ? readJson(text) : undefined;
  if (json !== undefined) return readJsonValue(json, "JSON", shape, conventions);
  const items = allowsList && text[0] === "{" ? readTextArray(text) : undefined;
  return items && readItems(items, shape, conventions);
}

function readJson(text: string): unknown {
  try {
    JSON.parse(text);
  } catch {
    return undefined;
  }
  // This refuses JSON that is nested too deeply.
  return parseExactly(text);
}

function readItems(items: TextArray, shape: Shape, conventions: Conventions): unknown {
  // Only PostgreSQL writes such an array, and it always uses a decimal point.
  const inner: Conventions = { ...conventions, decimal: "." };
  const values = items.map((item, at) => {
    if (item === null) return null;
    const itemShape = shape.item(at);
    return Array.isArray(item)
      ? readItems(item, itemShape, inner)
      : readText(item, itemShape, inner);
  });
  return shape.allows("array") ? values : new Set(values);
}

function readScalar(
  text: string,
  { type, schema }: Alternative,
  shape: Shape,
  conventions: Conventions,
): unknown {
  if (type === "string") {
    const choices = "const" in schema ? [schema.const] : schema.enum as unknown[] | undefined;
    if (choices !== undefined) return choices.includes(text) ? text : undefined;
    if (schema.format === "date") return isoTextOf(text, conventions) ?? text;
    const needsIso = schema.format === "date-time" && !isAcceptedTime(text, schema.pattern);
    return (needsIso ? readDate(text, conventions)?.toISOString() : undefined) ?? text;
  }
  const trimmed = text.trim();
  if (type === "integer" || type === "bigint") checkNotRounded(trimmed);
  // A whole number has no need of three decimals, so its point may well group thousands.
  const ofNumber = shape.allows("number")
    ? conventions
    : { ...conventions, mayGroupWithPoint: true };
  if (type === "number" || type === "integer") return readNumber(trimmed, ofNumber);
  if (type === "bigint") return readBigint(trimmed, ofNumber);
  if (type === "date") return readDate(trimmed, conventions);
  if (type === "bytes") return readBytes(trimmed);
  if (type !== "boolean") return undefined;
  // Beside other types, "n" or "1" is hardly meant as a truth value.
  const isClear = !shape.allows("string", "number", "integer") || /^(true|false)$/i.test(trimmed);
  return isClear ? readBoolean(trimmed) : undefined;
}

/** True if a text field for times takes a text as it is, with its offset and all its digits. */
function isAcceptedTime(text: string, pattern: unknown): boolean {
  return /T.*Z$/.test(text) || (typeof pattern === "string" && new RegExp(pattern).test(text));
}

/** Reads a result of `parseExactly`, which it changes. @param name is for errors. */
export function readJsonValue(
  json: unknown,
  name: string,
  shape: Shape,
  conventions: Conventions,
): unknown {
  const fitted = fitIntegers(fromExtendedJson(json, shape), shape);
  return adaptJson(fromJsonValue(fitted, name, 2), shape, conventions);
}

/** Gives JSON the dates, bigints, bytes and sets that the schema wants. It changes `value`. */
function adaptJson(value: unknown, shape: Shape, conventions: Conventions): unknown {
  if (typeof value === "string") {
    const needsReading = !shape.allows("string") && shape.allows(...writtenAsText);
    return needsReading ? readText(value, shape, { ...conventions, isInJson: true }) : value;
  }
  if (Number.isInteger(value) && shape.allows("bigint") && !shape.allows("number", "integer")) {
    checkSafeInteger(value as number);
    return BigInt(value as number);
  }
  if (Array.isArray(value)) {
    const items = value.map((it, at) => adaptJson(it, shape.item(at), conventions));
    return shape.allows("set") && !shape.allows("array") ? new Set(items) : items;
  }
  if (!isPlain(value)) return value;
  for (const name of Object.keys(value)) {
    try {
      value[name] = adaptJson(value[name], shape.field(name), conventions);
    } catch (error) {
      throw new Error(`${name}: ${textOf(error)}`);
    }
  }
  return value;
}
