/**
 * The rows of a session: its record, and one row for each retained event.
 *
 * Events are numbered consecutively. A new session continues after the highest number that any
 * deleted session of its shard has used, so that a key never uses a number twice.
 *
 * A restore moves a session's events to higher numbers, past all that the lost cluster may have used.
 * After a recovery or a loss, the session's next event does the same.
 * Subscribers still see the restored events under their old numbers, so for them the numbers jump.
 */
import { decode, decodeViews, encode, encodeShared } from "../codec/mod.ts";
import type { Row } from "./change.ts";
import { copyRange } from "./fields.ts";

/** A durable timer. */
export type StoredTimer = readonly [
  name: string,
  due: number,
  method: string,
  input: Uint8Array,
  failures: number,
  policy?: TimerPolicy,
  /**
   * The type's `version` that set it, how many fields of the input that version strips, and which it
   * declares. Release 9 neither writes nor reads the last.
   */
  origin?: readonly [version: number, strippedFields: number, sentFields?: string],
  /** How often in a row its host was lost while it ran. It holds only while `due` is the timer's. */
  losses?: readonly [count: number, due: number, state: "running" | "waiting" | "parked"],
];

/** A timer's period in ms, its first due time, and its limit on attempts. 0 means none. */
export type TimerPolicy = readonly [everyMs: number, start: number, attempts: number];

/** Everything that is stored of a session, except for its events. */
export interface SessionRecord {
  /** The version of the state's layout. */
  readonly stateVersion: number;
  /** The encoded state. */
  readonly state: Uint8Array;
  /** The wall-clock time of the last recorded call, or 0 if the session does not expire. */
  readonly usedAt: number;
  /** The timers. */
  readonly timers: readonly StoredTimer[];
  /** The position of the events. Undefined until the first one is published. */
  readonly events: EventRange | undefined;
  /** The wall-clock time of the last change, if it is recorded. */
  readonly changedAt?: number | undefined;
}

/** The event numbers of a session. Those above `dropped`, up to `last`, are retained. */
export type EventRange = readonly [
  start: number,
  dropped: number,
  last: number,
  bytes: number,
  /** The last restored event, and how far the restore has moved it. */
  restored?: readonly [last: number, shift: number],
];

/** How many events a session retains. */
export interface Retention {
  /** The maximum number of events. */
  readonly count: number;
  /** Their maximum total size, in bytes. */
  readonly bytes: number;
}

/** Returns the value of a row, or undefined if it does not exist. */
export type ReadRow = (key: string) => Uint8Array | undefined;

type LongForm = [number, Uint8Array, number, StoredTimer[], EventRange?];

const noTimers: readonly StoredTimer[] = Object.freeze([]);
/**
 * A record with only a state is stored as one byte of state version below this, and the state.
 * Any other record is a MessagePack array, whose first byte is higher.
 */
const shortFormVersions = 0x80;
/** Either form may follow this byte, which MessagePack never uses, and `changedAt`. */
const timeMarker = 0xc1;
/** The size of that byte and the time, a big-endian integer. */
const timeBytes = 7;
/** In a type with a history, a record may start with this byte and the position of its last change. */
const positionMarker = 0xc2;
/** The size of that byte and the position, a big-endian integer. */
const positionBytes = 8;
/** The row that holds the highest event number of the shard's deleted sessions. */
export const eventFloorRow = "floor";
let lastKey = "";
let lastRow = '""';

/** Returns the key of a session's row. JSON escapes the characters that SQLite and UTF-8 lose. */
export function recordRow(key: string): string {
  // A call asks several times, and each new string would have to be hashed again.
  if (key !== lastKey) lastRow = JSON.stringify(lastKey = key);
  return lastRow;
}

/** Returns the session that a row is the record of, or undefined for any other row. */
export function sessionOfRow(row: string): string | undefined {
  if (row === lastRow) return lastKey;
  return row.startsWith('"') ? JSON.parse(row) : undefined;
}

/** Returns the key of an event's row. */
export function eventRow(key: string, sequence: number): string {
  return `e${recordRow(key)}${sequence}`;
}

/** Returns the key of the row that holds the result of a call with an idempotency key. */
export function idempotencyRow(key: string, idempotencyKey: string): string {
  return `i${recordRow(key)}${JSON.stringify(idempotencyKey)}`;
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
  const offset = value[0] === positionMarker ? 0 : positionBytes;
  const copy = allocate(offset + value.length);
  copy.set(value, offset);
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
  for (let at = end - 1, rest = integer; at >= start; at--, rest /= 256) bytes[at] = rest;
}

function readRecord(value: Uint8Array, isView: boolean): SessionRecord {
  const timeStart = value[0] === positionMarker ? positionBytes : 0;
  const start = value[timeStart] === timeMarker ? timeStart + timeBytes : timeStart;
  const changedAt = readInteger(value, timeStart + 1, start);
  let stateVersion = value[start]!, usedAt = 0, timers = noTimers, state, events;
  if (stateVersion < shortFormVersions) {
    state = isView ? value.subarray(start + 1) : copyRange(value, start + 1, value.length);
  } else {
    const fields = (isView ? decodeViews : decode)(value.subarray(start)) as LongForm;
    [stateVersion, state, usedAt, timers, events] = fields;
  }
  return start === timeStart
    ? { stateVersion, state, usedAt, timers, events }
    : { stateVersion, state, usedAt, timers, events, changedAt };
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
  for (const timer of record.timers) due = Math.min(due, timer[1]);
  const value = encodeRecord(record, allocate);
  return { key: recordRow(key), value, due: due === Infinity ? 0 : Math.max(1, due) };
}

function encodeRecord(record: SessionRecord, allocate?: (bytes: number) => Uint8Array): Uint8Array {
  const { stateVersion, state, usedAt, timers, events, changedAt = 0 } = record;
  const isLong = stateVersion >= shortFormVersions || usedAt !== 0 || timers.length > 0 || events;
  const body = isLong ? encodeShared([stateVersion, state, usedAt, timers, events]) : state;
  const start = changedAt > 0 ? timeBytes : 0;
  const bytes = start + (isLong ? 0 : 1) + body.length;
  const value = allocate?.(bytes) ?? new Uint8Array(bytes);
  if (start > 0) value[0] = timeMarker;
  writeInteger(value, 1, start, changedAt);
  if (!isLong) value[start] = stateVersion;
  value.set(body, value.length - body.length);
  return value;
}

/**
 * Adds to `rows` the writes that append events and drop the oldest, and returns the new range.
 * @param floor a number up to which lost events may have been published. The new ones follow it.
 */
export function appendEvents(
  key: string,
  range: EventRange | undefined,
  events: readonly Uint8Array[],
  retention: Retention,
  read: ReadRow,
  rows: Row[],
  floor = 0,
): EventRange {
  if (range !== undefined && range[2] < floor) {
    const retained = takeEvents(key, range, read, rows);
    const moved = emptyRangeAbove(range, floor);
    return appendEvents(key, moved, [...retained, ...events], retention, read, rows);
  }
  const start = range?.[0] ?? Math.max(eventFloor(read), floor);
  let [, dropped, last, bytes] = range ?? [start, start, start, 0];
  const stored = last;
  for (const value of events) {
    rows.push({ key: eventRow(key, ++last), value, due: 0 });
    bytes += value.length;
  }
  while (dropped < last && (last - dropped > retention.count || bytes > retention.bytes)) {
    const row = eventRow(key, ++dropped);
    bytes -= (dropped > stored ? events[dropped - stored - 1] : read(row))?.length ?? 0;
    rows.push({ key: row, value: undefined, due: 0 });
  }
  const restored = range?.[4];
  return restored ? [start, dropped, last, bytes, restored] : [start, dropped, last, bytes];
}

/** Returns a session's retained events, and adds to `rows` the writes that delete them. */
function takeEvents(key: string, range: EventRange, read: ReadRow, rows: Row[]): Uint8Array[] {
  const [, dropped, last] = range;
  const events: Uint8Array[] = [];
  for (let sequence = dropped + 1; sequence <= last; sequence++) {
    const row = eventRow(key, sequence);
    events.push(read(row)!);
    rows.push({ key: row, value: undefined, due: 0 });
  }
  return events;
}

/** Returns the range to which the retained events are appended to keep their published numbers. */
function emptyRangeAbove(range: EventRange, floor: number): EventRange {
  const [start, dropped, last] = range;
  const distance = floor + 1 - start;
  const restored = [last + distance, last + distance - publishedNumber(range, last)] as const;
  return [start + distance, dropped + distance, dropped + distance, 0, restored];
}

/** Adds to `rows` the writes that delete a session with its events. */
export function deleteSession(
  key: string,
  range: EventRange | undefined,
  read: ReadRow,
  rows: Row[],
): void {
  rows.push({ key: recordRow(key), value: undefined, due: 0 });
  if (range === undefined) return;
  const [, dropped, last] = range;
  for (let sequence = dropped + 1; sequence <= last; sequence++) {
    rows.push({ key: eventRow(key, sequence), value: undefined, due: 0 });
  }
  if (last > eventFloor(read)) rows.push({ key: eventFloorRow, value: encode(last), due: 0 });
}

/**
 * Returns the number after which a subscription starts, or why it cannot: the events were
 * `"dropped"`, or the number belongs to a session that was `"deleted"` or lost.
 * @param after as in `subscribe`: undefined for new events only, 0 for all that are retained.
 */
export function resumePosition(
  range: EventRange | undefined,
  after: number | undefined,
): number | "dropped" | "deleted" {
  if (range === undefined) return after ? "deleted" : 0;
  const [start, dropped, last] = range;
  if (after === undefined) return last;
  if (after === 0) return dropped;
  const [lastRestored, shift] = range[4] ?? [0, 0];
  const stored = after + shift <= lastRestored ? after + shift : after;
  if (stored < start || stored > last) return "deleted";
  return stored < dropped ? "dropped" : stored;
}

/** Returns the number under which subscribers see a stored event. */
export function publishedNumber(range: EventRange | undefined, stored: number): number {
  const [lastRestored, shift] = range?.[4] ?? [0, 0];
  return stored <= lastRestored ? stored - shift : stored;
}

/** Returns the highest event number of a shard's deleted sessions. */
export function eventFloor(read: ReadRow): number {
  const value = read(eventFloorRow);
  return value === undefined ? 0 : decode(value) as number;
}
