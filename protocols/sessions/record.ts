/**
 * Encodes the _record_ of a session: the row with its state, its timers and the range of its
 * events.
 *
 * Every call reads this row, and most sessions have only a state. So such a record has a short
 * form, from which the state is taken without decoding. A row's value has these parts, in this
 * order:
 *
 * ```text
 *   0xc2, 7 bytes   optional: the position of the last change in the shard's history
 *   0xc1, 6 bytes   optional: the time of the last change
 *   short form      the state version as one byte below 0x80, and then the state
 *   or long form    a MessagePack array, whose first byte is 0x80 or higher: see `LongForm`
 * ```
 *
 * The first byte of each part tells which part it is. The integers are big-endian.
 */
import { decode, decodeViews, encodeShared } from "../codec/mod.ts";
import { copyRange } from "./fields.ts";
import { type StoredTimer, timerFromTuple, timerToTuple, type TimerTuple } from "./timers.ts";

/** A write to one row. */
export interface Row {
  /** The row's key within its shard. */
  readonly key: string;
  /** The new value, or undefined to delete the row. */
  readonly value: Uint8Array | undefined;
  /** The wall-clock time at which the primary has to look at the row again, or 0 for never. */
  readonly due: number;
}

/** The numbers under which a session's events are stored. They only rise, even across a restore. */
export interface EventRange {
  /** The number before the session's first event. */
  readonly start: number;
  /** The last event that is no longer retained, or `start`. */
  readonly dropped: number;
  /** The latest event. */
  readonly last: number;
  /** The size of the retained events. */
  readonly bytes: number;
  /** Set if a restore has moved the events up to `last`. Subscribers see them `shift` lower. */
  readonly restored?: { readonly last: number; readonly shift: number };
}

/** Everything that is stored of a session, except for its events. */
export interface SessionRecord {
  /** The version of the state's layout. */
  readonly stateVersion: number;
  /** The encoded state. */
  readonly state: Uint8Array;
  /** The wall-clock time from which its expiry counts, or 0 if it was stored without an expiry. */
  readonly usedAt: number;
  /** The timers that are set. */
  readonly timers: readonly StoredTimer[];
  /** The position of the events. Undefined until the first one is published. */
  readonly events: EventRange | undefined;
  /** The wall-clock time of the last change, if it is recorded. */
  readonly changedAt?: number | undefined;
}

type LongForm = readonly [
  stateVersion: number,
  state: Uint8Array,
  usedAt: number,
  timers: readonly TimerTuple[],
  events: StoredRange | undefined,
];

type StoredRange = readonly [
  start: number,
  dropped: number,
  last: number,
  bytes: number,
  restored?: readonly [last: number, shift: number],
];

const noTimers: readonly never[] = Object.freeze([]);
/** State versions below this fit the short form. */
const shortFormVersions = 0x80;
const timeMarker = 0xc1;
/** The size of the marker and the time, a big-endian integer. */
const timeBytes = 7;
const positionMarker = 0xc2;
/** The size of the marker and the position, a big-endian integer. */
const positionBytes = 8;
// The latest argument and result of `recordRow`.
let lastKey = "";
let lastRow = '""';

/** Returns the key of a session's row. JSON escapes the characters that SQLite and UTF-8 lose. */
export function recordRow(key: string): string {
  // A call needs its row's key several times. Maps hash a string once, so the same string is
  // reused.
  if (key !== lastKey) {
    lastKey = key;
    lastRow = JSON.stringify(key);
  }
  return lastRow;
}

/** Returns the session that a row is the record of, or undefined for any other row. */
export function sessionOfRow(row: string): string | undefined {
  if (row === lastRow) return lastKey;
  if (!row.startsWith('"')) return undefined;
  // Only a key with an escape needs parsing.
  return row.includes("\\") ? JSON.parse(row) : row.slice(1, -1);
}

/** Returns the key of the row that holds the result of a call with an idempotency key. */
export function idempotencyRow(key: string, idempotencyKey: string): string {
  return `i${recordRow(key)}${JSON.stringify(idempotencyKey)}`;
}

const jsonString = /"(?:[^"\\]|\\.)*"/g;

/** Returns the keys that a row's key quotes: its session's, and then any idempotency key. */
export function keysInRow(row: string): string[] {
  return (row.match(jsonString) ?? []).map((it) => JSON.parse(it));
}

/** Decodes the value of a session's row. */
export function decodeRecord(value: Uint8Array): SessionRecord {
  return readRecord(value, false);
}

/** Like {@linkcode decodeRecord}, but the record shares the value's memory. */
export function viewRecord(value: Uint8Array): SessionRecord {
  return readRecord(value, true);
}

/** Returns the position of a record's last change in its shard's history, or 0. */
export function lastChangeOf(value: Uint8Array | undefined): number {
  return value?.[0] === positionMarker ? readInteger(value, 1, positionBytes) : 0;
}

/** Returns a copy of a record with the position of its last change. */
export function withLastChange(
  value: Uint8Array,
  position: number,
  allocate: (bytes: number) => Uint8Array,
): Uint8Array {
  const addedBytes = value[0] === positionMarker ? 0 : positionBytes;
  const copy = allocate(addedBytes + value.length);
  copy.set(value, addedBytes);
  copy[0] = positionMarker;
  writeInteger(copy, 1, positionBytes, position);
  return copy;
}

function readInteger(bytes: Uint8Array, start: number, end: number): number {
  let integer = 0;
  for (let at = start; at < end; at++) integer = integer * 256 + bytes[at]!;
  return integer;
}

function writeInteger(bytes: Uint8Array, start: number, end: number, integer: number): void {
  let rest = integer;
  for (let at = end - 1; at >= start; at--) {
    bytes[at] = rest; // The array keeps only the lowest byte of the integer part.
    rest /= 256;
  }
}

function readRecord(value: Uint8Array, isView: boolean): SessionRecord {
  const timeStart = value[0] === positionMarker ? positionBytes : 0;
  const hasTime = value[timeStart] === timeMarker;
  const formStart = hasTime ? timeStart + timeBytes : timeStart;
  let stateVersion = value[formStart]!;
  let usedAt = 0;
  let timers: readonly StoredTimer[] = noTimers;
  let state: Uint8Array;
  let events: EventRange | undefined;
  if (stateVersion < shortFormVersions) {
    const stateStart = formStart + 1;
    state = isView ? value.subarray(stateStart) : copyRange(value, stateStart, value.length);
  } else {
    const decodeForm = isView ? decodeViews : decode;
    let tuples: readonly TimerTuple[];
    let range: StoredRange | undefined;
    [stateVersion, state, usedAt, tuples, range] = decodeForm(
      value.subarray(formStart),
    ) as LongForm;
    if (tuples.length > 0) timers = tuples.map(timerFromTuple);
    events = range && readRange(range);
  }
  if (!hasTime) return { stateVersion, state, usedAt, timers, events };
  const changedAt = readInteger(value, timeStart + 1, formStart);
  return { stateVersion, state, usedAt, timers, events, changedAt };
}

function readRange([start, dropped, last, bytes, restored]: StoredRange): EventRange {
  if (restored === undefined) return { start, dropped, last, bytes };
  const [lastRestored, shift] = restored;
  return { start, dropped, last, bytes, restored: { last: lastRestored, shift } };
}

function storedRangeOf({ start, dropped, last, bytes, restored }: EventRange): StoredRange {
  if (restored === undefined) return [start, dropped, last, bytes];
  return [start, dropped, last, bytes, [restored.last, restored.shift]];
}

/**
 * Returns the write that stores a record. The row is due at the first timer or at the expiry.
 * @param expires the wall-clock time at which the session expires, or `Infinity`.
 * @param allocate returns the memory for the value. Default: a buffer of its own.
 */
export function writeRecord(
  key: string,
  record: SessionRecord,
  expires: number,
  allocate?: (bytes: number) => Uint8Array,
): Row {
  let due = expires;
  for (const timer of record.timers) due = Math.min(due, timer.due);
  const value = encodeRecord(record, allocate);
  // A row's due time of 0 means never.
  return { key: recordRow(key), value, due: due === Infinity ? 0 : Math.max(1, due) };
}

function encodeRecord(record: SessionRecord, allocate?: (bytes: number) => Uint8Array): Uint8Array {
  const { stateVersion, state, usedAt, timers, events, changedAt = 0 } = record;
  const isLong = stateVersion >= shortFormVersions || usedAt !== 0 || timers.length > 0 || events;
  const range = events && storedRangeOf(events);
  const tuples = timers.length > 0 ? timers.map(timerToTuple) : noTimers;
  const body = isLong
    ? encodeShared([stateVersion, state, usedAt, tuples, range] satisfies LongForm)
    : state;
  const hasTime = changedAt > 0;
  const formStart = hasTime ? timeBytes : 0;
  const bytes = formStart + (isLong ? 0 : 1) + body.length;
  const value = allocate?.(bytes) ?? new Uint8Array(bytes);
  if (hasTime) {
    value[0] = timeMarker;
    writeInteger(value, 1, timeBytes, changedAt);
  }
  if (!isLong) value[formStart] = stateVersion;
  value.set(body, value.length - body.length);
  return value;
}
