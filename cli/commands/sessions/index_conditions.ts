/** Reads the conditions of `mycnet sessions query`, such as `owner=ada` and `rank:gte=3`. */
import { MycnetError } from "../../../core/mod.ts";
import { printable, printableJson } from "../../output.ts";

/** One argument of a query. */
export interface Condition {
  readonly field: string;
  /** Set for a bound of the ordered field. */
  readonly operator: string | undefined;
  /** The value as it was typed. */
  readonly text: string;
  readonly kind: "string" | "number" | "bigint" | "boolean" | "date" | "null";
  /** The value in the JSON form of the admin routes. */
  readonly json: unknown;
}

// The dashboard's session_indexes.js reads values in the same way.
const numberPattern = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/;
const bigintPattern = /^-?(0|[1-9]\d*)n$/;
const datePattern = /^\d{4}-\d\d-\d\d(T\d\d:\d\d(:\d\d(\.\d{1,3})?)?(Z|[+-]\d\d:\d\d))?$/;

/** A day as a bound counts whole: `lte` includes it, and `gt` leaves it out. */
const endOfDay = "T23:59:59.999Z";

function refuse(word: string, problem: string): never {
  throw new MycnetError("usage", `sessions query: ${printableJson(word)}: ${problem}`);
}

function parseValue(word: string, text: string): Pick<Condition, "kind" | "json"> {
  if (text === "null") return { kind: "null", json: null };
  if (text === "true" || text === "false") return { kind: "boolean", json: text === "true" };
  if (bigintPattern.test(text)) return { kind: "bigint", json: { $bigint: text.slice(0, -1) } };
  if (numberPattern.test(text) && Number.isFinite(Number(text))) {
    if (/^-?\d+$/.test(text) && !Number.isSafeInteger(Number(text))) {
      refuse(
        word,
        `too large for a number; write ${text}n for a bigint or '"${text}"' for a string`,
      );
    }
    return { kind: "number", json: Number(text) };
  }
  if (datePattern.test(text)) {
    const day = text.slice(0, 10);
    const $date: string | null = new Date(text).toJSON();
    // `Date` would take 30 February for a day in March.
    if ($date === null || !new Date(day).toJSON().startsWith(day)) refuse(word, "no such date");
    return { kind: "date", json: { $date } };
  }
  if (!text.startsWith('"')) return { kind: "string", json: text };
  try {
    return { kind: "string", json: JSON.parse(text) };
  } catch {
    return refuse(word, "a value that starts with a double quote must be a JSON string");
  }
}

/** Reads `field=value` or `field:gte=value`. @throws `usage`. */
export function parseCondition(word: string): Condition {
  const [, field, operator, text] = /^([^=]+?)(?::(gte?|lte?))?=(.*)$/s.exec(word) ?? [];
  if (field === undefined || /[<>]$/.test(field)) {
    refuse(word, "expected field=value, or a bound such as field:gte=value (gt, gte, lt, lte)");
  }
  const { kind, json } = parseValue(word, text);
  const isAtDaysEnd = kind === "date" && !text.includes("T") &&
    (operator === "lte" || operator === "gt");
  return { field, operator, text, kind, json: isAtDaysEnd ? { $date: text + endOfDay } : json };
}

/** Returns the parameter `where` of the admin routes. @throws `usage` for a repeated condition. */
export function whereOf(conditions: readonly Condition[]): string {
  const fields = [...Map.groupBy(conditions, (it) => it.field)].map(([field, own]) => {
    if (own.length === 1 && own[0].operator === undefined) return [field, own[0].json];
    const operators = new Set(own.map((it) => it.operator));
    if (operators.size < own.length || operators.has(undefined)) {
      refuse(field, "the field is given twice");
    }
    return [field, Object.fromEntries(own.map((it) => [it.operator, it.json]))];
  });
  return JSON.stringify(Object.fromEntries(fields));
}

/** Explains how a value was read, if the user may have meant another type. */
export function typeHint({ field, operator, text, kind }: Condition): string | undefined {
  const left = printable(operator === undefined ? field : `${field}:${operator}`);
  if (kind === "string") {
    if (!/^\d{4}-\d\d-\d\d/.test(text)) return undefined;
    return `${left} was read as a string. A date is 2026-01-31 or 2026-01-31T09:30:00Z.`;
  }
  const read = `${left}=${text} was read as ${kind === "null" ? "null" : `a ${kind}`}.`;
  const bigint = /^-?\d+$/.test(text) ? `, and for the bigint ${left}=${text}n` : "";
  return `${read} For the string, write ${left}='"${text}"'${bigint}.`;
}
