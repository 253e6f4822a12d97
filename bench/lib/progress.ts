/** Prints each result as soon as a benchmark has it, so that a long run can be watched. */
import { renderRow, type Row } from "./report.ts";

/** Undefined unless rows are printed. A row may be added to several lists on its way to a report. */
let printed: WeakSet<Row> | undefined;

/** The real clock. A simulation replaces `performance.now` while it runs. */
const elapsedMs = performance.now.bind(performance);

/** Prints the rows that are added from now on to standard error. */
export function showProgress(): void {
  printed = new WeakSet();
}

/** Adds results to a list. */
export function addRows<R extends Row>(rows: R[], ...added: NoInfer<R>[]): void {
  rows.push(...added);
  if (printed === undefined) return;
  for (const row of added) {
    if (printed.has(row)) continue;
    printed.add(row);
    console.error(`${Math.round(elapsedMs() / 1000)} s: ${renderRow(row)}`);
  }
}
