/**
 * The rows of a session's retained events, and their numbers.
 *
 * A subscriber resumes after the number of the last event that it has seen. If a key used a number
 * twice, the subscriber would skip the second event without noticing. So numbers only rise:
 *
 * - Each shard keeps a high-water mark, the _floor_: the highest number of its deleted sessions. A
 *   new session starts above it.
 * - After a restore, a recovery or a loss, subscribers may have seen events that no longer exist.
 *   So the retained events move to _stored_ numbers above all that may have been used, and new
 *   events follow them.
 * - The moved events keep their old _published_ numbers, which subscribers see. So for a subscriber
 *   the numbers jump between the last moved event and the first new one.
 *
 * For example, events 1 to 3 move above a floor of 100, and then one event is added:
 *
 *     stored      102  103  104  105      start: 101, restored: { last: 104, shift: 101 }
 *     published     1    2    3  105
 */
import { decode, encode } from "../codec/mod.ts";
import { type EventRange, recordRow, type Row } from "./record.ts";

/** How many events a session retains. */
export interface Retention {
  /** The maximum number of events. */
  readonly count: number;
  /** Their maximum total size, in bytes. */
  readonly bytes: number;
}

/** Returns the value of a row, or undefined if it does not exist. */
export type ReadRow = (key: string) => Uint8Array | undefined;

/** The row that holds the highest event number of the shard's deleted sessions. */
export const eventFloorRow = "floor";

/** Returns the key of an event's row. */
export function eventRow(key: string, sequence: number): string {
  return `e${recordRow(key)}${sequence}`;
}

/** Returns the bounds between which the rows of a session's events sort. `:` follows the digits. */
export function eventRowsOf(key: string): { after: string; before: string } {
  const prefix = `e${recordRow(key)}`;
  return { after: prefix, before: `${prefix}:` };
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
  if (range !== undefined && range.last < floor) {
    const retained = takeEvents(key, range, read, rows);
    const moved = emptyRangeAbove(range, floor);
    return appendEvents(key, moved, [...retained, ...events], retention, read, rows);
  }
  const before = range ?? emptyRangeAt(Math.max(eventFloor(read), floor));
  let { dropped, last, bytes } = before;
  for (const value of events) {
    last++;
    rows.push({ key: eventRow(key, last), value, due: 0 });
    bytes += value.length;
  }
  while (dropped < last && (last - dropped > retention.count || bytes > retention.bytes)) {
    dropped++;
    const row = eventRow(key, dropped);
    const isNew = dropped > before.last; // Then `read` cannot see it yet.
    const event = isNew ? events[dropped - before.last - 1] : read(row);
    bytes -= event?.length ?? 0;
    rows.push({ key: row, value: undefined, due: 0 });
  }
  return { ...before, dropped, last, bytes };
}

function emptyRangeAt(start: number): EventRange {
  return { start, dropped: start, last: start, bytes: 0 };
}

/** Returns a session's retained events, and adds to `rows` the writes that delete them. */
function takeEvents(key: string, range: EventRange, read: ReadRow, rows: Row[]): Uint8Array[] {
  const events: Uint8Array[] = [];
  for (let sequence = range.dropped + 1; sequence <= range.last; sequence++) {
    const row = eventRow(key, sequence);
    events.push(read(row)!);
    rows.push({ key: row, value: undefined, due: 0 });
  }
  return events;
}

/** Returns an empty range above `floor`, which records how far the retained events move. */
function emptyRangeAbove(range: EventRange, floor: number): EventRange {
  const distance = floor + 1 - range.start;
  const dropped = range.dropped + distance;
  const lastMoved = range.last + distance;
  const restored = { last: lastMoved, shift: lastMoved - publishedNumber(range, range.last) };
  return { start: range.start + distance, dropped, last: dropped, bytes: 0, restored };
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
  const { dropped, last } = range;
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
  const { start, dropped, last, restored } = range;
  if (after === undefined) return last;
  if (after === 0) return dropped;
  const wasMoved = restored !== undefined && after + restored.shift <= restored.last;
  const stored = wasMoved ? after + restored.shift : after;
  if (stored < start || stored > last) return "deleted";
  return stored < dropped ? "dropped" : stored;
}

/** Returns the number under which subscribers see a stored event. */
export function publishedNumber(range: EventRange | undefined, stored: number): number {
  const restored = range?.restored;
  return restored !== undefined && stored <= restored.last ? stored - restored.shift : stored;
}

/** Returns the highest event number of a shard's deleted sessions. */
export function eventFloor(read: ReadRow): number {
  const value = read(eventFloorRow);
  return value === undefined ? 0 : decode(value) as number;
}
