/**
 * Makes sessions' records and events agree after an operator has accepted the loss of damaged rows.
 *
 * A record says that it retains the events numbered `dropped + 1` to `last`, each in a row of its
 * own. If rows are damaged on every copy, an operator can give them up, which is to accept their
 * loss. That may leave a gap in a session's events, or events without a record. A subscriber must
 * not pass a gap unnoticed, so only the events after the last gap are kept: if 7 is lost of 5 to 9,
 * the record then retains 8 and 9.
 */
import {
  eventRow,
  type ReadRow,
  recordRow,
  type Row,
  sessionOfRow,
  viewRecord,
  writeRecord,
} from "@mycnet/protocols/sessions";
import { deletionOf } from "../../shards/rows/row_order.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { type DamagedRows, namesIn, type RepairSteps } from "../../shards/repair/damaged_rows.ts";
import { sessionLabel } from "../../shards/repair/lost_rows.ts";
import { eventRows } from "../../shards/rows/row_keys.ts";
import { recordRows } from "../../shards/rows/row_order.ts";
import type { ShardParticipant } from "../../shards/transactions/shard_participant.ts";

/**
 * Cuts each record's events off at its last gap, and deletes the events that no record retains. It
 * yields after each row, so that the repair can pause.
 */
export function* repairEvents(
  type: SessionType,
  participant: ShardParticipant,
  rows: DamagedRows,
): RepairSteps {
  // Prepared transactions come first, because they may commit at any time.
  for (const id of participant.transactionIds().prepared) {
    participant.amend(id, (writes) => trimPreparedEvents(writes, rows));
    yield;
  }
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
    const { dropped = 0, last = 0 } = (record && viewRecord(record).events) ?? {};
    const sequence = sequenceOf(row);
    if (sequence <= dropped || sequence > last) rows.write(deletionOf(row));
    yield;
  }
}

/** Returns an event's number, which follows the quoted session key in the key of its row. */
function sequenceOf(eventRowKey: string): number {
  return Number(eventRowKey.slice(eventRowKey.lastIndexOf('"') + 1));
}

/**
 * Returns the writes of a prepared transaction such that its commit leaves no gap in any events.
 */
function trimPreparedEvents(writes: readonly Row[], rows: DamagedRows): Row[] {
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
  const { dropped, last } = record.events;
  let bytes = 0;
  for (let sequence = last; sequence > dropped; sequence--) {
    const event = read(eventRow(key, sequence));
    if (event === undefined) {
      rows.report(`the events up to number ${sequence} of ${sessionLabel(key)}`);
      const events = { ...record.events, dropped: sequence, bytes };
      return { ...writeRecord(key, { ...record, events }, Infinity), due: row.due };
    }
    bytes += event.length;
  }
}
