/**
 * The row that stores a session: its state, timers and times.
 *
 * Most sessions have only a state, and each call reads their row. So such a row has a short form,
 * which needs no decoding. The parts of a row are, in this order:
 *
 * ```text
 * 0xc2, 7 bytes   optional: the position of the last change in the shard's history
 * 0xc1, 6 bytes   optional: the time of the last change
 * short form      one byte of state version below 0x80, and then the state
 * or long form    a MessagePack array, whose first byte is higher: see `LongForm`
 * ```
 */
import { decode, decodeViews, encodeShared } from "../codec/mod.ts";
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

/** The numbers of a session's events, which `events.ts` explains. */
export interface EventRange {
  /** The number before the session's first event. */
  readonly start: number;
  /** The last event that is no longer retained, or `start`. */
  readonly dropped: number;
  /** The latest event. */
  readonly last: number;
  /** The size of the retained events. */
  readonly bytes: number;
  /** The last restored event, and how far the restore has moved it. */
  readonly restored?: { readonly last: number; readonly shift: number };
}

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

type LongForm = readonly [
  stateVersion: number,
  state: Uint8Array,
  usedAt: number,
  timers: readonly StoredTimer[],
  events: StoredRange | undefined,
];

type StoredRange = readonly [
  start: number,
  dropped: number,
  last: number,
  bytes: number,
  restored?: readonly [last: number, shift: number],
];

const noTimers: readonly StoredTimer[] = Object.freeze([]);
const shortFormVersions = 0x80;
const timeMarker = 0xc1;
/** The size of the marker and the time, a big-endian integer. */
const timeBytes = 7;
const positionMarker = 0xc2;
/** The size of the marker and the position, a big-endian integer. */
const positionBytes = 8;
let lastKey = "";
let lastRow = '""';

/** Returns the key of a session's row. JSON escapes the characters that SQLite and UTF-8 lose. */
export function recordRow(key: string): string {
  // A call asks several times, and each new string would have to be hashed again.
  if (key !== lastKey) {
    lastKey = key;
    lastRow = JSON.stringify(key);
  }
  return lastRow;
}

/** Returns the session that a row is the record of, or undefined for any other row. */
export function sessionOfRow(row: string): string | undefined {
  if (row === lastRow) return lastKey;
  return row.startsWith('"') ? JSON.parse(row) : undefined;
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
  let stateVersion = value[start]!;
  let usedAt = 0;
  let timers = noTimers;
  let state: Uint8Array;
  let events: EventRange | undefined;
  if (stateVersion < shortFormVersions) {
    state = isView ? value.subarray(start + 1) : copyRange(value, start + 1, value.length);
  } else {
    const fields = (isView ? decodeViews : decode)(value.subarray(start)) as LongForm;
    [stateVersion, state, usedAt, timers] = fields;
    events = fields[4] && readRange(fields[4]);
  }
  return start === timeStart
    ? { stateVersion, state, usedAt, timers, events }
    : { stateVersion, state, usedAt, timers, events, changedAt };
}

function readRange([start, dropped, last, bytes, restored]: StoredRange): EventRange {
  if (restored === undefined) return { start, dropped, last, bytes };
  return { start, dropped, last, bytes, restored: { last: restored[0], shift: restored[1] } };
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
  for (const [, timerDue] of record.timers) due = Math.min(due, timerDue);
  const value = encodeRecord(record, allocate);
  return { key: recordRow(key), value, due: due === Infinity ? 0 : Math.max(1, due) };
}

function encodeRecord(record: SessionRecord, allocate?: (bytes: number) => Uint8Array): Uint8Array {
  const { stateVersion, state, usedAt, timers, events, changedAt = 0 } = record;
  const isLong = stateVersion >= shortFormVersions || usedAt !== 0 || timers.length > 0 || events;
  const range = events && storedRangeOf(events);
  const body = isLong ? encodeShared([stateVersion, state, usedAt, timers, range]) : state;
  const start = changedAt > 0 ? timeBytes : 0;
  const bytes = start + (isLong ? 0 : 1) + body.length;
  const value = allocate?.(bytes) ?? new Uint8Array(bytes);
  if (start > 0) value[0] = timeMarker;
  writeInteger(value, 1, start, changedAt);
  if (!isLong) value[start] = stateVersion;
  value.set(body, value.length - body.length);
  return value;
}
