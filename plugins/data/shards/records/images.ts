/**
 * Converts between the rows of a session and its _image_, the self-contained tuple that a backup
 * file holds. An image includes the session's events, which are separate rows in the shard.
 *
 * A subscriber resumes after the last event number that it has seen, so a number must never come to
 * mean another event. But events may have been published since the backup. So restored events get
 * new _stored_ numbers, above all that may have been used, and new events follow them. Where that
 * is safe, subscribers still see the restored events under their old, _published_ numbers.
 *
 * For example, an image has the events 1 to 3, and numbers up to 100 may have been used:
 *
 *                 restored events    next event
 *     stored      102  103  104      105
 *     published     1    2    3      105
 */
import { decode } from "@mycnet/protocols/codec";
import {
  type EventRange,
  eventRow,
  eventRowsOf,
  idempotencyRow,
  keysInRow,
  publishedNumber,
  type Row,
  sessionOfRow,
  type StoredTimer,
  timerFromTuple,
  timerToTuple,
  viewRecord,
} from "@mycnet/protocols/sessions";
import { allocate } from "../../../../core/mod.ts";
import type { ResultImage, SessionImage } from "../../../shared/backup/blocks.ts";
import { endOfKeyedResult, keyedResultOf } from "../rows/keyed_results.ts";
import type { LiveRow, RowRange } from "../rows/row_order.ts";
import { isParked, withLosses } from "../rows/stored_timers.ts";
import type { ShardType } from "../term/shard_type.ts";

/** Positions within a `SessionImage`, and within its events. */
const imageFields = { events: 6 } as const;
const eventFields = { values: 2 } as const;

/** A session's events. Those up to `dropped` are no longer retained, and `values` has the rest. */
type EventsImage = NonNullable<SessionImage[typeof imageFields.events]>;

/** A shard's present rows, or those of a backup's point in time. */
export interface RowSource {
  scan(range: RowRange): Generator<LiveRow>;
}

/** Returns the session of a record's row. */
export function imageOf(row: LiveRow, source: RowSource): SessionImage {
  const key = sessionOfRow(row.key)!;
  const { stateVersion, state, changedAt = 0, usedAt, timers, events } = viewRecord(row.value);
  const hasOnlyState = events === undefined && usedAt === 0 && timers.length === 0;
  if (hasOnlyState) return [key, stateVersion, state, changedAt];
  const tuples = timers.map(timerToTuple);
  if (events === undefined) return [key, stateVersion, state, changedAt, usedAt, tuples];
  return [key, stateVersion, state, changedAt, usedAt, tuples, eventsImageOf(key, events, source)];
}

function eventsImageOf(key: string, range: EventRange, source: RowSource): EventsImage {
  const { start, dropped, last } = range;
  const found = new Map(source.scan(eventRowsOf(key)).map((it) => [it.key, it.value]));
  const values = Array.from(
    { length: last - dropped },
    (_, at) => found.get(eventRow(key, dropped + 1 + at))!,
  );
  // An image cannot express a jump in the numbers, so it counts back from the last event's
  // published number. In the example above, it has 1 to 3 before the next event, then 102 to 105.
  const storedAbovePublished = last - publishedNumber(range, last);
  return [start - storedAbovePublished, dropped - storedAbovePublished, values];
}

/** Returns the values of a session's retained events, if it has ever had any. */
export function eventsOf(image: SessionImage): readonly Uint8Array[] | undefined {
  return image[imageFields.events]?.[eventFields.values];
}

/** Returns the size of a session's events, in bytes. */
export function eventBytesOf(image: SessionImage): number {
  return eventsOf(image)?.reduce((sum, it) => sum + it.length, 0) ?? 0;
}

/**
 * Adds the writes that store a session to `rows`.
 * @param usedEvents the highest event number that the key may have used in this shard.
 * @param floor a number above all that the backup's cluster, which may be lost, can have used.
 */
export function addSession(
  type: ShardType,
  image: SessionImage,
  usedEvents: number,
  rows: Row[],
  floor = 0,
): void {
  const [key, stateVersion, state, changedAt, usedAt = 0, timerTuples = [], eventsImage] = image;
  const events = eventsImage && addEvents(key, eventsImage, usedEvents, floor, rows);
  const timers = timerTuples.map(timerFromTuple).map(withoutCrashCount);
  rows.push(type.write(key, { stateVersion, state, usedAt, timers, events, changedAt }, allocate));
}

/** Adds the rows of an image's events under unused numbers, and returns their range. */
function addEvents(
  key: string,
  [start, dropped, values]: EventsImage,
  usedEvents: number,
  floor: number,
  rows: Row[],
): EventRange {
  const lastInImage = dropped + values.length;
  const firstUnused = Math.max(usedEvents, floor, lastInImage) + 1;
  const shift = firstUnused - start;
  let last = dropped + shift;
  let bytes = 0;
  for (const value of values) {
    last++;
    bytes += value.length;
    rows.push({ key: eventRow(key, last), value, due: 0 });
  }
  const range = { start: firstUnused, dropped: dropped + shift, last, bytes };
  // If this shard may have published later events of the key, the old numbers would run backwards.
  // Subscribers then see the stored numbers, and one that resumes at an old number gets an error.
  const keepsPublishedNumbers = usedEvents <= lastInImage;
  return keepsPublishedNumbers ? { ...range, restored: { last, shift } } : range;
}

/**
 * A timer that was running during the backup must not count as having crashed its host. One that is
 * parked stays so.
 */
function withoutCrashCount(timer: StoredTimer): StoredTimer {
  return isParked(timer) ? timer : withLosses(timer, undefined);
}

/** Returns the result in an idempotency key's row. */
export function resultOf({ key: row, value }: LiveRow): ResultImage {
  const [key, idempotencyKey] = keysInRow(row);
  return [key, idempotencyKey, endOfKeyedResult(keyedResultOf(decode(value))), value];
}

/** Reverses {@linkcode resultOf}. */
export function resultRow([key, idempotencyKey, due, value]: ResultImage): Row {
  return { key: idempotencyRow(key, idempotencyKey), value, due };
}
