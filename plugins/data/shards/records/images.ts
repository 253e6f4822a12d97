/**
 * Converts between the rows of a session and its _image_, the self-contained tuple that a backup
 * file holds. An image includes the session's events, which are separate rows in the shard.
 */
import { decode } from "@mycnet/protocols/codec";
import {
  type EventRange,
  eventRow,
  idempotencyRow,
  publishedNumber,
  recordRow,
  type Row,
  sessionOfRow,
  timerFromTuple,
  timerToTuple,
  viewRecord,
} from "@mycnet/protocols/sessions";
import { allocate } from "../../../../core/mod.ts";
import type { ResultImage, SessionImage } from "../../../shared/backup/blocks.ts";
import type { KeyedResultTuple } from "../rows/keyed_results.ts";
import type { LiveRow, RowRange } from "../rows/row_order.ts";
import { isParked, withLosses } from "../rows/stored_timers.ts";
import type { ShardType } from "../term/shard_type.ts";

/** Positions within a `SessionImage`, and within its events. */
const imageFields = { events: 6 } as const;
const eventFields = { values: 2 } as const;

/** A shard's present rows, or those of a cut. */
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
  const { start, dropped, last } = events;
  const prefix = `e${recordRow(key)}`;
  const found = new Map(
    source.scan({ after: prefix, before: `${prefix}:` }).map((it) => [it.key, it.value]),
  );
  const values = Array.from(
    { length: last - dropped },
    (_, at) => found.get(eventRow(key, dropped + 1 + at))!,
  );
  // An image numbers its events consecutively. If all are restored ones, they keep their old
  // numbers.
  const shift = last - publishedNumber(events, last);
  const stored = [start - shift, dropped - shift, values] as const;
  return [key, stateVersion, state, changedAt, usedAt, tuples, stored];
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
 *
 * Its events are renumbered above all numbers that may have been used since the backup. Otherwise a
 * subscriber could resume at a number that now means another event.
 * @param usedEvents the highest event number that the key may have used in this shard.
 * @param floor a number above all that a lost cluster has used.
 */
export function addSession(
  type: ShardType,
  image: SessionImage,
  usedEvents: number,
  rows: Row[],
  floor = 0,
): void {
  const [key, stateVersion, state, changedAt, usedAt = 0, timerTuples = [], stored] = image;
  let events: EventRange | undefined;
  if (stored !== undefined) {
    const [start, dropped, values] = stored;
    const lastInFile = dropped + values.length;
    const shift = Math.max(usedEvents, floor, lastInFile) + 1 - start;
    let last = dropped + shift;
    for (const value of values) {
      last++;
      rows.push({ key: eventRow(key, last), value, due: 0 });
    }
    const moved = {
      start: start + shift,
      dropped: dropped + shift,
      last,
      bytes: eventBytesOf(image),
    };
    events = usedEvents > lastInFile ? moved : { ...moved, restored: { last, shift } };
  }
  // A timer that was running during the backup must not count as having crashed its host.
  const timers = timerTuples.map((tuple) => {
    const timer = timerFromTuple(tuple);
    return isParked(timer) ? timer : withLosses(timer, undefined);
  });
  rows.push(type.write(key, { stateVersion, state, usedAt, timers, events, changedAt }, allocate));
}

/** Returns the result in an idempotency key's row. */
export function resultOf({ key: row, value }: LiveRow): ResultImage {
  const [key, idempotencyKey] = row.match(/"(?:[^"\\]|\\.)*"/g)!.map((it) => JSON.parse(it));
  const [, , expires] = decode(value) as KeyedResultTuple;
  return [key, idempotencyKey, expires, value];
}

/** Reverses {@linkcode resultOf}. */
export function resultRow([key, idempotencyKey, due, value]: ResultImage): Row {
  return { key: idempotencyRow(key, idempotencyKey), value, due };
}
