/**
 * The rows in which a shard records an accepted loss.
 *
 * | row            | meaning                                                       |
 * |----------------|---------------------------------------------------------------|
 * | `loss`         | the {@linkcode RepairState}                                   |
 * | `loss:<row>`   | that row was unreadable. Salvage writes it, a repair reads it |
 * | `loss:?<keys>` | the rows between two keys may be back in an older version     |
 * | `loss/<text>`  | a line of the report for the operator                         |
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { ReadRow, Row } from "@mycnet/protocols/sessions";
import type { StoredRow } from "../database/checksums.ts";
import type { RowRange } from "../../rows/row_order.ts";

const stateRow = "loss";
const reportPrefix = "loss/";
export const unreadablePrefix = "loss:";
/** Stands for the unreadable rows whose keys are unreadable too. No row has this key. */
export const unnamedRows = "?";
// Each range ends with the character that follows the last one of its prefix.
export const unreadableRows: RowRange = { after: unreadablePrefix, before: "loss;" };
export const outdatedNotes: RowRange = { after: "loss:?[", before: "loss:?]" };
export const reportRows: RowRange = { after: reportPrefix, before: "loss0" };

/** The state of a shard's latest repair. */
export interface RepairState {
  /** The id of the shard's history, which each loss changes. */
  readonly lineage: number;
  /** True if the history started without any rows. */
  readonly wasEmpty: boolean;
  readonly isDone: boolean;
  /** The number above which the events of the remaining sessions continue. */
  readonly eventFloor?: number;
}

/** Reads the state, if the shard has ever been repaired. */
export function readRepairState(read: ReadRow): RepairState | undefined {
  const stored = read(stateRow);
  return stored && decode(stored) as RepairState;
}

/** Returns the write that stores the state. */
export function repairStateRow(state: RepairState): Row {
  return { key: stateRow, value: encode(state), due: 0 };
}

/** Returns the write that adds a line to the report. */
export function reportRow(text: string): Row {
  return { key: reportPrefix + JSON.stringify(text), value: encode(true), due: 0 };
}

/** Returns the line of a report's row. */
export function textOfReportRow(key: string): string {
  return JSON.parse(key.slice(reportPrefix.length));
}

/** Returns the row that notes an unreadable one. */
export function unreadableNote(key: string): StoredRow {
  // No valid key has control characters, so such a key is itself damaged.
  const isDamaged = [...key].some((it) => it < " ");
  const name = isDamaged ? unnamedRows : key;
  return { key: unreadablePrefix + name, due: 0, sealed: 0, value: encode(true) };
}

/** Returns the row that notes a range whose latest changes may have been unreadable. */
export function outdatedNote({ after, before }: RowRange): StoredRow {
  return unreadableNote(unnamedRows + JSON.stringify([after, before]));
}

/** Returns the range of a row in {@linkcode outdatedNotes}. */
export function rangeOfNote(key: string): RowRange {
  const [after, before] = JSON.parse(key.slice(unreadablePrefix.length + unnamedRows.length));
  return { after, before };
}
