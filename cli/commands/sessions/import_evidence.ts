/** Learns a file's decimal mark and date order from the cells that have only one reading. */
import type { DateOrder } from "./import_calendar.ts";
import { type Conventions, decimalMarkOf } from "./import_scalars.ts";
import type { Shape } from "./import_shapes.ts";

/** Such as `1.234,50`. Only that shows a mark in a text column, where `1.10` may be a version. */
const hasBothMarks = /\d\.\d{3},\d|\d,\d{3}\.\d/;
/** In a text column or a skipped one, such as `12,50`. It shows no mark, but raises a doubt. */
const mayHaveDecimalComma = /^[+-]?\d+,\d\d?$/;
/** So many numbers with three decimals each, and no other, are no grouped thousands. */
const minFixedPointCells = 100;

/** The first rows of a file. */
export interface Sample {
  readonly rows: readonly (readonly (string | null)[])[];
  /** What each column may hold. */
  readonly shapes: readonly (Shape | undefined)[];
  /** True if the file has no other rows. */
  readonly isWhole: boolean;
}

/** Adds what a sample shows. Where it contradicts itself, each cell has to be clear alone. */
export function withEvidence(given: Conventions, { rows, shapes, isWhole }: Sample): Conventions {
  const marks = new Set<"." | "," | undefined>();
  let hasFixedPointColumn = false;
  let hasDoubtfulComma = false;
  const orders = new Set<DateOrder | undefined>();
  for (const [at, shape] of shapes.entries()) {
    const isNumber = shape?.allows("number", "integer", "bigint") && !shape.allows("string");
    const isDate = shape?.alternatives.some(({ type, schema: { format } }) =>
      type === "date" || format === "date" || format === "date-time"
    );
    const texts = rows.map((cells) => cells[at]?.trim() ?? "").filter((it) => it !== "");
    if (isNumber && shape!.allows("number") && isFixedPoint(texts)) hasFixedPointColumn = true;
    for (const text of texts) {
      if (isNumber || hasBothMarks.test(text)) marks.add(decimalMarkOf(text));
      else if (mayHaveDecimalComma.test(text)) hasDoubtfulComma = true;
      if (isDate) orders.add(given.calendar.orderOf(text));
    }
  }
  marks.delete(undefined);
  orders.delete(undefined);
  const mayGroupWithPoint = given.mayGroupWithPoint || hasDoubtfulComma;
  const isUndecided = !isWhole && !mayGroupWithPoint && marks.size === 0;
  if (isUndecided && hasFixedPointColumn) marks.add(".");
  return {
    ...given,
    shownDecimal: onlyOne(marks),
    mayGroupWithPoint: mayGroupWithPoint || marks.has(",") || !isWhole,
    dateOrder: onlyOne(orders),
  };
}

function isFixedPoint(texts: readonly string[]): boolean {
  return texts.length >= minFixedPointCells && texts.every((it) => /^[+-]?\d+\.\d{3}$/.test(it));
}

function onlyOne<T>(values: ReadonlySet<T>): T | undefined {
  return values.size === 1 ? [...values][0] : undefined;
}
