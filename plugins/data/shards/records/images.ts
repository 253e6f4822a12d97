/** Converts between the rows of a session and its form in a backup. */
import { decode } from "@mycnet/protocols/codec";
import {
  type EventRange,
  eventRow,
  idempotencyRow,
  publishedNumber,
  recordRow,
  type Row,
  sessionOfRow,
  viewRecord,
} from "@mycnet/protocols/sessions";
import { allocate } from "../../../../core/mod.ts";
import type { ResultImage, SessionImage } from "../../../shared/backup/blocks.ts";
import type { KeyedResult } from "../rows/row_keys.ts";
import type { LiveRow, RowRange } from "../rows/row_order.ts";
import { isParked, withLosses } from "../rows/stored_timers.ts";
import type { ShardType } from "../term/shard_type.ts";

/** A shard's present rows, or those of a cut. */
export interface RowSource {
  scan(range: RowRange): Generator<LiveRow>;
}

/** Returns the session of a record's row. */
export function imageOf(row: LiveRow, source: RowSource): SessionImage {
  const key = sessionOfRow(row.key)!;
  const { stateVersion, state, changedAt = 0, usedAt, timers, events } = viewRecord(row.value);
  if (events === undefined) {
    return usedAt === 0 && timers.length === 0
      ? [key, stateVersion, state, changedAt]
      : [key, stateVersion, state, changedAt, usedAt, timers];
  }
  const { start, dropped, last } = events;
  const prefix = `e${recordRow(key)}`;
  const found = new Map(source.scan([prefix, `${prefix}:`]).map((it) => [it.key, it.value]));
  const values = Array.from(
    { length: last - dropped },
    (_, at) => found.get(eventRow(key, dropped + 1 + at))!,
  );
  // A file has consecutive numbers. Restored events keep their old ones if no others follow.
  const shift = last - publishedNumber(events, last);
  const stored = [start - shift, dropped - shift, values] as const;
  return [key, stateVersion, state, changedAt, usedAt, timers, stored];
}

/** Returns the size of a session's events, in bytes. */
export function eventBytesOf(image: SessionImage): number {
  return image[6]?.[2].reduce((sum, it) => sum + it.length, 0) ?? 0;
}

/**
 * Adds the writes that store a session to `rows`.
 * @param usedEvents the highest event number that its key may have used since. Its events are
 * renumbered to follow that, so that no subscriber resumes in another history.
 * @param floor a number above all that a lost cluster has used. Later events follow that.
 */
export function addSession(
  type: ShardType,
  image: SessionImage,
  usedEvents: number,
  rows: Row[],
  floor = 0,
): void {
  const [key, stateVersion, state, changedAt, usedAt = 0, storedTimers = [], stored] = image;
  let events: EventRange | undefined;
  if (stored !== undefined) {
    const [start, dropped, values] = stored;
    const lastInFile = dropped + values.length;
    const shift = Math.max(usedEvents, floor, lastInFile) + 1 - start;
    let last = dropped + shift;
    for (const value of values) rows.push({ key: eventRow(key, ++last), value, due: 0 });
    const moved = {
      start: start + shift,
      dropped: dropped + shift,
      last,
      bytes: eventBytesOf(image),
    };
    events = usedEvents > lastInFile ? moved : { ...moved, restored: { last, shift } };
  }
  // The backup may have caught a suspect while it ran, which was no loss.
  const timers = storedTimers.map((it) => isParked(it) ? it : withLosses(it, undefined));
  rows.push(type.write(key, { stateVersion, state, usedAt, timers, events, changedAt }, allocate));
}

/** Returns the result in an idempotency key's row. */
export function resultOf({ key: row, value }: LiveRow): ResultImage {
  const [key, idempotencyKey] = row.match(/"(?:[^"\\]|\\.)*"/g)!.map((it) => JSON.parse(it));
  return [key, idempotencyKey, (decode(value) as KeyedResult)[2], value];
}

/** Reverses {@linkcode resultOf}. */
export function resultRow([key, idempotencyKey, due, value]: ResultImage): Row {
  return { key: idempotencyRow(key, idempotencyKey), value, due };
}
