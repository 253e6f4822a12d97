/**
 * Writes the lines of the loss report, which tell the operator what is lost or may be out of date.
 *
 * A salvage leaves notes, which are rows too: one for each row that was unreadable, and one for
 * each range in which older versions may be back.
 */
import { sessionOfRow } from "@mycnet/protocols/sessions";
import { destinationOfRow } from "../outbox/outbox_rows.ts";
import { destinationLabel, itemsOf, parseDestination } from "../outbox/receiver.ts";
import { resultRows } from "../rows/row_keys.ts";
import { allRows, recordMark, type RowRange } from "../rows/row_order.ts";
import { outdatedNotes, rangeOfNote, unnamedRows } from "../store/mod.ts";
import { restoreStateRow } from "../term/restore_state.ts";
import { slotOfRow } from "../transactions/prepared_store.ts";
import { type DamagedRows, namesIn, type RepairSteps } from "./damaged_rows.ts";

/**
 * A range with more sessions is reported only by its bounds, so that it does not flood the report.
 */
const maxNamedSessions = 100;

/** Reports the rows that were unreadable. An engine reports its records by itself. */
export function* reportLostRows(rows: DamagedRows, hasEngine: boolean): RepairSteps {
  for (const row of rows.lostKeys(allRows)) {
    const text = hasEngine && row.startsWith(recordMark) ? undefined : describeRow(row);
    if (text !== undefined) rows.report(text);
    yield;
  }
}

/** Reports the rows that may be back in an older version, or back after their deletion. */
export function* reportOutdatedRows(rows: DamagedRows, hasEngine: boolean): RepairSteps {
  const report = (subject: string): void =>
    rows.report(`the state of ${subject} may be an older one, or may have been deleted`);
  for (const range of rows.keys(outdatedNotes).map(rangeOfNote)) {
    report(describeRange(range, hasEngine));
    yield;
    const keys = rows.keys(range).take(maxNamedSessions + 1).map(sessionOfRow)
      .filter((it) => it !== undefined).toArray();
    if (hasEngine || keys.length > maxNamedSessions) continue;
    for (const key of keys) report(sessionLabel(key));
  }
}

function describeRange(range: RowRange, hasEngine: boolean): string {
  const { after: first, before: last } = range;
  if (first === "") return "any row of this shard";
  const hasSessions = !hasEngine && [first, last].every((it) => it.startsWith(recordMark));
  return `each ${hasSessions ? "session" : "row"} between ${first} and ${last}`;
}

/** Describes a lost row. Returns undefined for an event, or for a row whose loss has no effect. */
function describeRow(row: string): string | undefined {
  const [key = "", idempotencyKey = ""] = namesIn(row);
  const name = destinationOfRow(row);
  if (name !== undefined) {
    const destination = parseDestination(name);
    const label = destinationLabel(destination);
    return `${itemsOf(destination.type)} that handlers had added for ${label}`;
  }
  if (row.startsWith(recordMark)) return sessionLabel(key);
  if (row.startsWith(resultRows.after)) {
    return `the result for the idempotency key ${JSON.stringify(idempotencyKey)} of ` +
      `${sessionLabel(key)}: a repeat of that call runs again`;
  }
  const slot = slotOfRow(row);
  if (slot !== undefined) {
    return `a prepared transaction or its decision (slot ${slot}): ` +
      "it may be applied only in part; see `mycnet transactions`";
  }
  if (row === restoreStateRow) {
    return "the state of the last restore: if that was unfinished, run it again";
  }
  if (row === unnamedRows) return "further rows, whose names were unreadable too";
}

/** Names a session in a report. */
export function sessionLabel(key: string): string {
  return `the session ${JSON.stringify(key)}`;
}
