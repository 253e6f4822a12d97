/**
 * Caches row counts for ranges within a group. A write drops the cached range that contains its
 * key, so a count rereads only what has changed.
 *
 * A stored counter would instead need a read for each write, to tell a new row from an existing
 * one.
 *
 * For example, counting 600 rows caches ranges of 256, 256 and 88 rows. After a write into the
 * second, the next count jumps over the first and the third, and reads only the second again.
 */
import { groupOfRow, isBelow, type RowRange } from "../../rows/row_order.ts";

/** The most rows in a cached range. One change makes all of them be read again. */
const rangeRows = 256;
/** Fewer rows are not worth their memory. */
const minRangeRows = 64;
/** This many ranges cover about a million rows, in less than 1 MiB. */
const maxRanges = 4096;
/** One call reads at most this many ranges. */
const maxReads = 16;

/** The keys that follow `after`, up to and including `last`. */
interface CountedRange {
  readonly after: string;
  readonly last: string;
  readonly rows: number;
}

/** The live rows of a copy. */
export interface CountableRows {
  /** A row is valid only until the next one is taken. */
  scan(range: RowRange, isBackward?: boolean): Iterable<{ readonly key: string }>;
  has(key: string): boolean;
}

/** The result of counting the start of a range. */
export interface PartialCount {
  readonly rows: number;
  /** The key after which the count goes on, or undefined if it is complete. */
  readonly last: string | undefined;
}

/** The known ranges of one copy. */
export class CountedRanges {
  readonly #copy: CountableRows;
  /** By group, least recently counted first. A group's ranges are in order, and do not overlap. */
  readonly #groups = new Map<string, CountedRange[]>();
  #rangeCount = 0;

  constructor(copy: CountableRows) {
    this.#copy = copy;
  }

  /** Call this for each row that is written or deleted. */
  noteChange(key: string): void {
    if (this.#rangeCount === 0) return;
    const group = groupOfRow(key);
    const ranges = group === undefined ? undefined : this.#groups.get(group);
    if (ranges === undefined) return;
    const at = placeOf(ranges, key);
    const isCached = at < ranges.length && isBelow(ranges[at].after, key);
    if (!isCached) return;
    ranges.splice(at, 1);
    this.#rangeCount--;
    if (ranges.length === 0) this.#groups.delete(group!);
  }

  clear(): void {
    this.#groups.clear();
    this.#rangeCount = 0;
  }

  /** Counts the first rows of a range within a group. */
  count(group: string, range: RowRange): PartialCount {
    const ranges = this.#groups.get(group) ?? [];
    this.#groups.delete(group); // It is added again as the most recent group.
    try {
      return this.#walk(ranges, range);
    } finally {
      if (ranges.length > 0) this.#groups.set(group, ranges);
    }
  }

  /** Jumps over the cached ranges, and reads and caches the gaps. It stops after `maxReads`. */
  #walk(ranges: CountedRange[], { after: start, before }: RowRange): PartialCount {
    let at = placeOf(ranges, start);
    let after = start;
    let rows = 0;
    let reads = 0;
    while (reads < maxReads) {
      // A cached range that starts too early or ends too late is of no use.
      while (at < ranges.length && isBelow(ranges[at].after, after)) at++;
      const endsInTime = at < ranges.length && isBelow(ranges[at].last, before);
      const cached = endsInTime ? ranges[at] : undefined;
      if (cached?.after === after) {
        rows += cached.rows;
        after = cached.last;
        continue;
      }
      const gap = cached === undefined
        ? this.#countFirstRows({ after, before })
        : this.#countThrough(after, cached.after);
      reads++;
      rows += gap.rows;
      if (gap.last === undefined) {
        this.#rememberEnd(ranges, at, { after, before }, gap.rows);
        return { rows, last: undefined };
      }
      this.#remember(ranges, at, { after, last: gap.last, rows: gap.rows });
      after = gap.last;
    }
    return { rows, last: after };
  }

  /** Counts the first `rangeRows` rows of a range. */
  #countFirstRows(range: RowRange): PartialCount {
    let rows = 0;
    for (const row of this.#copy.scan(range)) {
      rows++;
      if (rows === rangeRows) return { rows, last: row.key };
    }
    return { rows, last: undefined };
  }

  /** Like `#countFirstRows`, for the keys after `after` up to and including `last`. */
  #countThrough(after: string, last: string): PartialCount {
    const read = this.#countFirstRows({ after, before: last });
    if (read.last !== undefined) return read;
    return { rows: read.rows + (this.#copy.has(last) ? 1 : 0), last };
  }

  /** Caches the tail of a count, which has fewer rows than a full range. */
  #rememberEnd(ranges: CountedRange[], at: number, range: RowRange, rows: number): void {
    if (rows < minRangeRows) return;
    const { after } = range;
    const [lastKey] = Iterator.from(this.#copy.scan(range, true)).map((it) => it.key);
    this.#remember(ranges, at, { after, last: lastKey, rows });
  }

  /** Inserts a range at its place, unless it is small, overlaps another or finds no room. */
  #remember(ranges: CountedRange[], at: number, range: CountedRange): void {
    if (range.rows < minRangeRows) return;
    if (at > 0 && isBelow(range.after, ranges[at - 1].last)) return;
    if (at < ranges.length && isBelow(ranges[at].after, range.last)) return;
    if (this.#rangeCount === maxRanges) this.#forgetOldestGroup();
    if (this.#rangeCount === maxRanges) return;
    ranges.splice(at, 0, range);
    this.#rangeCount++;
  }

  #forgetOldestGroup(): void {
    const oldest = this.#groups.keys().next().value;
    if (oldest === undefined) return;
    this.#rangeCount -= this.#groups.get(oldest)!.length;
    this.#groups.delete(oldest);
  }
}

/** Returns the position of the first range that does not end before a key. */
function placeOf(ranges: readonly CountedRange[], key: string): number {
  let low = 0;
  let high = ranges.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isBelow(ranges[middle].last, key)) low = middle + 1;
    else high = middle;
  }
  return low;
}
