/** Makes sessions' records and events agree, and names the lost rows that no engine owns. */
import {
  eventRow,
  type ReadRow,
  recordRow,
  type Row,
  sessionOfRow,
  viewRecord,
  writeRecord,
} from "@mycnet/protocols/sessions";
import type { RepairSteps } from "../engines/engine.ts";
import { destinationLabel, itemsOf, parseDestination } from "../outbox/receiver.ts";
import { deletionOf, outdatedNotes, rangeOfNote, unnamedRows } from "../store/repair/loss_rows.ts";
import { recordRows, type RowRange } from "../rows/row_order.ts";
import { destinationOfRow } from "../outbox/outbox_rows.ts";
import { eventRows } from "../rows/row_keys.ts";
import type { SessionType } from "../../sessions/handlers/session_type.ts";
import { type DamagedRows, namesIn } from "./damaged_rows.ts";

/** A range with more sessions is reported by its bounds alone, to leave room for certain losses. */
const maxNamedSessions = 100;

/** Reports the rows that were unreadable. An engine reports its records by itself. */
export function* reportLostRows(rows: DamagedRows, hasEngine: boolean): RepairSteps {
  for (const row of rows.lostKeys(["", "~"])) {
    const text = hasEngine && row.startsWith('"') ? undefined : describeRow(row);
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
  const [first, last] = range;
  if (first === "") return "any row of this shard";
  const hasSessions = !hasEngine && range.every((it) => it.startsWith(recordRows[0]));
  return `each ${hasSessions ? "session" : "row"} between ${first} and ${last}`;
}

/** Returns undefined for events, which their record names, and for rows that nothing depends on. */
function describeRow(row: string): string | undefined {
  const [key = "", idempotencyKey = ""] = namesIn(row);
  const name = destinationOfRow(row);
  if (name !== undefined) {
    const destination = parseDestination(name);
    return `${itemsOf(destination.type)} that handlers had added for ${
      destinationLabel(destination)
    }`;
  }
  if (row.startsWith('"')) return sessionLabel(key);
  if (row.startsWith('i"')) {
    return `the result for the idempotency key ${JSON.stringify(idempotencyKey)} of ` +
      `${sessionLabel(key)}: a repeat of that call runs again`;
  }
  if (/^t\d+$/.test(row)) {
    return `a prepared transaction or its decision (slot ${row.slice(1)}): ` +
      "it may be applied only in part; see `mycnet transactions`";
  }
  if (row === "m") return "the state of the last restore: if that was unfinished, run it again";
  if (row === unnamedRows) return "further rows, whose names were unreadable too";
}

/** Cuts each record's events off at its last gap, and deletes the events that no record retains. */
export function* repairEvents(type: SessionType, rows: DamagedRows): RepairSteps {
  for (const row of rows.keys(recordRows)) {
    const value = rows.read(row);
    const trimmed = value && trimEvents({ key: row, value, due: 0 }, rows.read, rows);
    if (trimmed) rows.write(type.write(sessionOfRow(row)!, viewRecord(trimmed.value!)));
    yield;
  }
  for (const row of rows.keys(eventRows)) {
    const [key] = namesIn(row);
    const record = rows.read(recordRow(key));
    if (record === undefined) rows.report(sessionLabel(key));
    const [, dropped = 0, last = 0] = (record && viewRecord(record).events) ?? [];
    const sequence = Number(row.slice(row.lastIndexOf('"') + 1));
    if (sequence <= dropped || sequence > last) rows.write(deletionOf(row));
    yield;
  }
}

/** Returns the writes of a prepared transaction such that its commit leaves no gap in any events. */
export function trimPreparedEvents(writes: readonly Row[], rows: DamagedRows): Row[] {
  const own = new Map(writes.map((it) => [it.key, it.value]));
  return writes.map((write) => {
    if (write.value === undefined || sessionOfRow(write.key) === undefined) return write;
    // The stored events of a lost record are about to be deleted.
    const readStored = rows.read(write.key) === undefined ? () => undefined : rows.read;
    return trimEvents(write, (key) => own.get(key) ?? readStored(key), rows) ?? write;
  });
}

/** Returns a record's row without the events up to the last missing one, if one is missing. */
function trimEvents(row: Row, read: ReadRow, rows: DamagedRows): Row | undefined {
  const key = sessionOfRow(row.key)!;
  const record = viewRecord(row.value!);
  if (record.events === undefined) return undefined;
  const [start, dropped, last, , ...rest] = record.events;
  let bytes = 0;
  for (let sequence = last; sequence > dropped; sequence--) {
    const event = read(eventRow(key, sequence));
    if (event === undefined) {
      rows.report(`the events up to number ${sequence} of ${sessionLabel(key)}`);
      const events = [start, sequence, last, bytes, ...rest] as const;
      return { ...writeRecord(key, { ...record, events }, Infinity), due: row.due };
    }
    bytes += event.length;
  }
}

function sessionLabel(key: string): string {
  return `the session ${JSON.stringify(key)}`;
}
