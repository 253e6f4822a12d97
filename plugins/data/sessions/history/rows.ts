/**
 * The keys and values of a history's rows.
 *
 * ```text
 * h                     the settings
 * h:<position>          a change
 * h"<key>"<position>    a head: points to the last change of a session that has no record any more
 * h!"<key>"<position>   an erasure: the session's earlier changes have yet to be deleted
 * h.<name>              a consumer's progress
 * ```
 *
 * A position is a number that rises with each change of a shard.
 *
 * The changes of a session form a _chain_: its record or a head points to the last, and each change
 * to the previous one. A range ends at the character that follows its prefix in ASCII, such as `h;`
 * for `h:`.
 */
import { decodeViews, encodeShared } from "@mycnet/protocols/codec";
import {
  type ReadRow,
  recordRow,
  type Row,
  timerFromTuple,
  timerToTuple,
  type TimerTuple,
} from "@mycnet/protocols/sessions";
import { type ChangeCause, copyOf } from "../../../../core/mod.ts";
import { rowPrefix } from "../../shards/rows/row_keys.ts";
import { recordRows, type RowRange } from "../../shards/rows/row_order.ts";
import { joinParts, type Part, partsOf } from "../../shards/rows/value_parts.ts";
import type { HistoryRow, RecordedChange } from "./requests.ts";

export const settingsRow = "h";
const consumerPrefix = "h.";
const erasurePrefix = "h!";
export const consumerRows: RowRange = { after: consumerPrefix, before: "h/" };
export const erasureRows: RowRange = { after: erasurePrefix, before: 'h"' };
/** Above every position. */
export const endPosition: number = Number.MAX_SAFE_INTEGER;
/** A position is at least the time of its change in these units. */
export const positionsPerMs = 1024;

/**
 * A position is written as this many digits in base 32. The last two count within a millisecond.
 */
const positionLength = 12;
const lastDigits = Array.from(
  { length: positionsPerMs },
  (_, at) => at.toString(32).padStart(2, "0"),
);
/** What a change adds to a log entry besides its key and states, at most. */
const overheadBytes = 1024;
/**
 * A bound on what the key adds, as a multiple of its length: it is in several rows, and in UTF-8.
 */
const bytesPerKeyCharacter = 9;
const noBytes = new Uint8Array();

/** A change stores its kind as an index into this list, so the order must stay. */
const kinds: readonly ChangeCause["kind"][] = [
  "call",
  "transaction",
  "timer",
  "expiry",
  "operator",
  "undo",
  "migration",
];

/** A version of 0 means that there is no such state. `before` is a difference from `after`. */
type StoredChange = [
  time: number,
  key: string,
  kind: number,
  name: string,
  id: string,
  by: string,
  erases: boolean,
  afterVersion: number,
  after: Uint8Array,
  beforeVersion: number,
  before: Part[],
  /** The position of the session's previous change, or 0 at the start of a chain. */
  previous: number,
  timers?: readonly TimerTuple[],
];

/**
 * The digits of the last millisecond. Most changes share it, and converting a large number is slow.
 */
let lastMillisecond = { ms: -1, digits: "" };

function positionText(position: number): string {
  const ms = Math.floor(position / positionsPerMs);
  if (ms !== lastMillisecond.ms) {
    lastMillisecond = { ms, digits: ms.toString(32).padStart(positionLength - 2, "0") };
  }
  return lastMillisecond.digits + lastDigits[position % positionsPerMs];
}

/** Returns the position at the end of a row's key. */
export function positionOf({ key }: Row): number {
  return parseInt(key.slice(-positionLength), 32);
}

/** Returns the key of a consumer's row. */
export function consumerRow(name: string): string {
  return consumerPrefix + name;
}

/** Returns the key of a change's row. */
export function changeRow(position: number): string {
  return `h:${positionText(position)}`;
}

/** Returns the rows of the changes after a position. */
export function changeRows(after: number): RowRange {
  return { after: changeRow(after), before: "h;" };
}

/** Returns the rows of the changes after one position, up to another. */
export function changeRowsUpTo(after: number, last: number): RowRange {
  return { after: changeRow(after), before: changeRow(last + 1) };
}

/** Returns the key of the row that points to a chain of changes for which there is no record. */
export function headRow(key: string, position: number): string {
  return `h${recordRow(key)}${positionText(position)}`;
}

/** Returns the write of a {@linkcode headRow}. */
export function writeHead(key: string, position: number): Row {
  return { key: headRow(key, position), value: noBytes, due: 0 };
}

/** Returns a session's head rows below a position. */
export function headRows(key: string, below: number): RowRange {
  return { after: headRow(key, 0), before: headRow(key, below) };
}

/** Returns the next deleted session with a prefix that has a history, in the order of the rows. */
export function nextDeletedKey(
  scan: (range: RowRange) => Iterable<Row>,
  prefix: string,
  after: string,
): string | undefined {
  const start = `h${rowPrefix(prefix)}`;
  const [row] = scan({ after: after === "" ? start : headRow(after, endPosition), before: "h#" });
  return row?.key.startsWith(start) ? JSON.parse(row.key.slice(1, -positionLength)) : undefined;
}

function erasureRow(key: string, position: number): string {
  return erasurePrefix + recordRow(key) + positionText(position);
}

/** Returns the rows of the unfinished erasures that cover a session's change. */
export function erasuresAfter(key: string, position: number): RowRange {
  return { after: erasureRow(key, position), before: erasureRow(key, endPosition) };
}

/** Returns the session whose earlier changes a row of {@linkcode erasureRows} erases. */
export function erasedKeyOf({ key }: Row): string {
  return JSON.parse(key.slice(erasurePrefix.length, -positionLength));
}

/** Returns the write that has a session's changes below a position erased. */
export function writeErasure(key: string, position: number): Row {
  return { key: erasureRow(key, position), value: noBytes, due: 0 };
}

/** Returns the write that stores a change. */
export function writeChange(change: RecordedChange, previous: number): Row {
  const { position, time, key, cause, before, after, erases, timers } = change;
  const state = after?.state ?? noBytes;
  const stored: StoredChange = [
    time,
    key,
    kinds.indexOf(cause.kind),
    cause.name ?? "",
    cause.id ?? "",
    cause.by ?? "",
    erases,
    after?.stateVersion ?? 0,
    state,
    before?.stateVersion ?? 0,
    before === undefined ? [] : partsOf(state, before.state),
    previous,
  ];
  if (timers !== undefined) stored.push(timers.map(timerToTuple));
  return { key: changeRow(position), value: copyOf(encodeShared(stored)), due: 0 };
}

/** Decodes a change without its previous state. The new one is a view of the row. */
export function viewChange([position, value]: HistoryRow): Omit<RecordedChange, "before"> {
  const stored = decodeViews(value) as StoredChange;
  const [time, key, kind, name, id, by, erases, stateVersion, state] = stored;
  const cause = {
    kind: kinds[kind],
    name: name || undefined,
    id: id || undefined,
    by: by || undefined,
  };
  const after = stateVersion === 0 ? undefined : { stateVersion, state };
  return { position, time, key, cause, erases, after };
}

/** Returns the position of the change that precedes one in its chain, or 0. */
export function previousOf([, value]: HistoryRow): number {
  const { 11: previous } = decodeViews(value) as StoredChange;
  return previous;
}

/** Decodes a change with both states and its timers. */
export function decodeChange(row: HistoryRow): RecordedChange {
  const [, value] = row;
  const { 8: after, 9: stateVersion, 10: parts, 12: timers } = decodeViews(value) as StoredChange;
  const before = stateVersion === 0 ? undefined : { stateVersion, state: joinParts(after, parts) };
  return { ...viewChange(row), before, timers: timers?.map(timerFromTuple) };
}

/**
 * Returns an upper bound on the bytes that further writes of a transaction add to the history.
 * @param staged the transaction's earlier writes.
 */
export function maxHistoryBytes(
  rows: readonly Row[],
  staged: ReadonlyMap<string, Row>,
  read: ReadRow,
): number {
  let bytes = 0;
  const { after: recordPrefix } = recordRows;
  for (const { key, value } of rows.filter((it) => it.key.startsWith(recordPrefix))) {
    bytes += value?.length ?? 0;
    // The first write of a key adds its old state and the overhead. A later one only replaces the
    // new state.
    if (staged.has(key)) bytes -= staged.get(key)!.value?.length ?? 0;
    else bytes += overheadBytes + bytesPerKeyCharacter * key.length + (read(key)?.length ?? 0);
  }
  return bytes;
}
