/** Reads numbers, truth values, times and bytes as PostgreSQL and spreadsheets write them. */
import type { Calendar, DateOrder } from "./import_calendar.ts";
import { UnclearValue } from "./import_errors.ts";

/** What a file does not say about its own text. */
export interface Conventions {
  /** The decimal separator, if the user has named it. */
  readonly decimal?: "." | "," | undefined;
  /** The decimal separator that the file's other numbers show. */
  readonly shownDecimal?: "." | "," | undefined;
  /** True if the file gives a reason to doubt that a point is a decimal point. */
  readonly mayGroupWithPoint?: boolean | undefined;
  readonly calendar: Calendar;
  /** The order that the file's other dates show. */
  readonly dateOrder?: DateOrder | undefined;
  /** True for a text within JSON, to which `decimal` does not apply. */
  readonly isInJson?: boolean | undefined;
  /** The zone of times without an offset. */
  readonly timeZone?: string | undefined;
}

type NumberConventions = Omit<Conventions, "calendar">;

const withPoint = /^[+-]?(?:(?:\d+|[1-9]\d{0,2}(?:,\d{3})+)(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i;
const withComma = /^[+-]?(?:\d+|[1-9]\d{0,2}(?:\.\d{3})+)(?:,\d+)?(?:e[+-]?\d+)?$/i;
const groupingSpace = /(?<=^[+-]?\d{1,3}(?:\s\d{3})*)\s(?=\d{3}(?!\d))/g;
/** How a spreadsheet shows a long number, after rounding it. */
const roundedInteger = /^-?\d(?:[.,]\d+)?E\+\d\d$/;
const isoTime = /^\d{4}-\d\d-\d\d(?<time>[T ]\d\d:\d\d[\d:.]*(?<offset> ?(?:Z|[+-][\d:]+))?)?$/i;
const utcSuffix = /(?<=:\d\d(?:\.\d+)?(?: [AP]M)?) ?(?:UTC|GMT)$/i;
/** The time 24:00, which is the start of the next day. */
const endOfDay = /^(\d{4}-\d\d-\d\d)[T ]24:00(?::00(?:\.0+)?)?(?![\d:.])/i;
/** True and false, as PostgreSQL writes them, Excel in its European languages, and people. */
const truthPairs = [
  ...["t f", "true false", "y n", "yes no", "1 0", "wahr falsch", "vrai faux", "vero falso"],
  ...["verdadero falso", "verdadeiro falso", "waar onwaar", "sant falskt", "sand falsk"],
  ...["sann usann", "tosi epätosi", "prawda fałsz", "pravda nepravda", "igaz hamis", "истина ложь"],
  ...["ja nein", "oui non"],
];
const truths = new Map(
  truthPairs.flatMap((pair) => pair.split(" ").map((it, at) => [it, at === 0] as const)),
);

/** Returns a number's text with a decimal point and without grouping, for each decimal mark. */
function readingsOf(written: string): Record<"." | ",", string | undefined> {
  const text = written.replace("\u2212", "-").replace(groupingSpace, "");
  return {
    ".": withPoint.test(text) ? text.replaceAll(",", "") : undefined,
    ",": withComma.test(text) ? text.replaceAll(".", "").replace(",", ".") : undefined,
  };
}

/** Returns the decimal mark of a number that can be read with only one. */
export function decimalMarkOf(text: string): "." | "," | undefined {
  const { ".": byPoint, ",": byComma } = readingsOf(text);
  if (byComma === undefined) return byPoint === undefined ? undefined : ".";
  return byPoint === undefined ? "," : undefined;
}

function plainNumber(text: string, conventions: NumberConventions): string | undefined {
  const { decimal, shownDecimal, mayGroupWithPoint, isInJson } = conventions;
  const readings = readingsOf(text);
  const { ".": byPoint, ",": byComma } = readings;
  if (isInJson && byPoint !== undefined && text.includes(",")) {
    throw new UnclearValue("has a comma; in JSON, write a number without grouping");
  }
  if (isInJson) return byPoint;
  if (decimal !== undefined) return readings[decimal];
  if (shownDecimal !== undefined && (byPoint ?? byComma) !== undefined) {
    if (readings[shownDecimal] !== undefined) return readings[shownDecimal];
    throw new UnclearValue(
      `does not have the decimal mark "${shownDecimal}" of earlier rows; check those, and set --decimal`,
    );
  }
  if (byPoint === undefined || byComma === undefined) return byPoint ?? byComma;
  if (byPoint === byComma || !(mayGroupWithPoint || text.includes(","))) return byPoint;
  throw new UnclearValue(`may be ${byPoint} or ${byComma}; set --decimal to "." or ","`);
}

function significantDigits(number: string): string {
  return number.replace(/e.*|\D/gi, "").replace(/^0+/, "").replace(/(?<=[1-9])0+$/, "");
}

/** @throws {UnclearValue} for a long number that a spreadsheet has rounded. */
export function checkNotRounded(text: string): void {
  if (!roundedInteger.test(text)) return;
  throw new UnclearValue("was rounded by a spreadsheet; format the column as text, and save again");
}

/** @throws if a whole number of JSON may have lost digits when it was parsed. */
export function checkSafeInteger(value: number): void {
  if (Number.isSafeInteger(value)) return;
  throw new Error(`${value} may have lost digits as a number of JSON; write it as text`);
}

/** Returns undefined if the text is no number. */
export function readNumber(text: string, conventions: NumberConventions): number | undefined {
  if (/^-?\d{1,15}$/.test(text)) return Number(text);
  const plain = plainNumber(text, conventions);
  if (plain === undefined) return undefined;
  const number = Number(plain);
  const digits = significantDigits(plain);
  // A fraction with 17 digits is how other programs print a double.
  const isExact = digits === significantDigits(number.toExponential()) ||
    (!Number.isInteger(number) && digits === significantDigits(number.toExponential(16)));
  if (isExact && Number.isFinite(number)) return number;
  throw new UnclearValue("has more digits than a number holds; round it, or use a text field");
}

/** Returns undefined if the text is no whole number. */
export function readBigint(text: string, conventions: Conventions): bigint | undefined {
  const [, digits] = /^([+-]?\d+)(?:\.0*)?$/.exec(plainNumber(text, conventions) ?? "") ?? [];
  return digits === undefined ? undefined : BigInt(digits);
}

/** Returns undefined if the text is no truth value. */
export function readBoolean(text: string): boolean | undefined {
  return truths.get(text.toLowerCase());
}

/** Returns a date, with its time if it has one, in ISO 8601. Undefined if the text is no date. */
export function isoTextOf(
  written: string,
  { calendar, dateOrder }: Conventions,
): string | undefined {
  const text = written.replace(utcSuffix, "Z");
  const iso = isoTime.test(text) ? text : calendar.toIso(text, dateOrder);
  return iso?.replace(endOfDay, (_match, day) => `${dayAfter(day)}T00:00:00`);
}

function dayAfter(day: string): Temporal.PlainDate {
  return parseTime(day, Temporal.PlainDate).add({ days: 1 });
}

function parseTime<T>(text: string, type: { from(text: string): T }): T {
  if (text.startsWith("0000-00-00")) {
    throw new UnclearValue("is a zero date of MySQL; export it as null, with NULLIF(column, 0)");
  }
  try {
    return type.from(text);
  } catch {
    throw new UnclearValue("is not a valid date or time");
  }
}

/** @throws {UnclearValue} for a time that a change of the clocks skips or repeats. */
function momentIn(timeZone: string, time: Temporal.PlainDateTime): Temporal.ZonedDateTime {
  const earlier = time.toZonedDateTime(timeZone, { disambiguation: "earlier" });
  const later = time.toZonedDateTime(timeZone, { disambiguation: "later" });
  if (earlier.equals(later)) return earlier;
  throw new UnclearValue(
    earlier.toPlainDateTime().equals(time)
      ? `occurs twice in ${timeZone}, as the clocks go back; append ${earlier.offset} or ${later.offset}`
      : `does not exist in ${timeZone}, as the clocks go forward; check --time-zone, or append an offset`,
  );
}

/** Returns undefined if the text is no date. A day alone starts in UTC by default. */
export function readDate(written: string, conventions: Conventions): Date | undefined {
  const { timeZone } = conventions;
  const text = isoTextOf(written, conventions) ?? "";
  const match = isoTime.exec(text);
  if (match === null) return undefined;
  const { time, offset } = match.groups!;
  if (offset !== undefined) {
    const instant = parseTime(text.replace(offset, offset.trim()), Temporal.Instant);
    return new Date(instant.epochMilliseconds);
  }
  if (time === undefined) {
    const day = parseTime(text, Temporal.PlainDate);
    return new Date(day.toZonedDateTime(timeZone ?? "UTC").epochMilliseconds);
  }
  const local = parseTime(text, Temporal.PlainDateTime);
  if (timeZone === undefined) {
    throw new UnclearValue("has no offset; name its zone, as in --time-zone UTC");
  }
  return new Date(momentIn(timeZone, local).epochMilliseconds);
}

/** Returns undefined if the text is not in the hex format of `bytea`. */
export function readBytes(text: string): Uint8Array | undefined {
  const isHex = text.length % 2 === 0 && /^\\x[\da-f]*$/i.test(text);
  return isHex ? Uint8Array.fromHex(text.slice(2)) : undefined;
}

/** The items of an array of PostgreSQL. Null is NULL. */
export type TextArray = (string | null | TextArray)[];

const maxDimensions = 6;

/** Returns undefined if the text is not an array such as `{a,"b c",NULL}`. */
export function readTextArray(text: string): TextArray | undefined {
  const token = /\s*(?:([{},])|"((?:[^"\\]|\\.)*)"|([^{},"\\]+))/sy;
  const open: TextArray[] = [[]];
  let previous = ",";
  while (token.lastIndex < text.length) {
    const match = token.exec(text);
    if (match === null) return undefined;
    const [, mark = "item", quoted, bare] = match;
    const expectsItem = previous === "," || previous === "{";
    const isItem = mark === "item" || mark === "{";
    if (isItem !== expectsItem && !(previous === "{" && mark === "}")) return undefined;
    if (open.length === 1 && mark !== "{") return undefined;
    const items = open.at(-1)!;
    if (mark === "{") {
      const inner: TextArray = [];
      items.push(inner);
      open.push(inner);
      if (open.length > maxDimensions + 1) return undefined;
    } else if (mark === "}") open.pop();
    else if (quoted !== undefined) items.push(quoted.replace(/\\(.)/gs, "$1"));
    else if (bare !== undefined) {
      items.push(bare.trim().toUpperCase() === "NULL" ? null : bare.trim());
    }
    previous = mark;
  }
  return open.length === 1 ? open[0][0] as TextArray | undefined : undefined;
}
