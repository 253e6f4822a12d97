/** A k-way merge of sorted runs. Where several runs have a key, the newest one wins. */
import { keyBytes, type RowCursor } from "./block.ts";
import type { Sstable } from "./sstable.ts";

/** Sorted rows, such as an SSTable. A newer run has a higher id. */
export type SortedRun = Pick<Sstable, "id" | "seek">;

interface Source {
  readonly cursor: RowCursor;
  readonly id: number;
}

/** Walks over the newest row or tombstone of each key, in the order of the keys. */
export class MergeCursor {
  /** Ordered by their current keys, and the newest first among equal ones. */
  readonly #sources: Source[] = [];
  readonly #compare: (a: Source, b: Source) => number;
  #hasStarted = false;

  /** Starts after a key. @param isBackward true if the runs' cursors walk backward. */
  constructor(runs: readonly SortedRun[], after: string, isBackward = false) {
    this.#compare = isBackward ? compareBackward : compare;
    const key = keyBytes(after);
    for (const run of runs) {
      const cursor = run.seek(key);
      if (cursor !== undefined) this.#sources.push({ cursor, id: run.id });
    }
    this.#sources.sort(this.#compare);
  }

  /** Returns a cursor at the next row, which is valid until the next call. */
  next(): RowCursor | undefined {
    const sources = this.#sources;
    // The first source still stands on the row that the previous call returned.
    if (this.#hasStarted && sources.length > 0) {
      const { cursor } = sources[0];
      // Skip the older versions of the key that was just returned.
      while (sources.length > 1 && sources[1].cursor.compare(cursor) === 0) {
        this.#advance(1);
      }
      this.#advance(0);
    }
    this.#hasStarted = true;
    return sources.length > 0 ? sources[0].cursor : undefined;
  }

  /** Like `next`, but skips tombstones. */
  nextLive(): RowCursor | undefined {
    let row = this.next();
    while (row?.isDeleted) row = this.next();
    return row;
  }

  /** Moves a source to its next row, and restores the order of the sources. */
  #advance(from: number): void {
    const sources = this.#sources;
    const source = sources[from];
    if (!source.cursor.next()) {
      sources.splice(from, 1);
      return;
    }
    const place = this.#placeOf(source, from);
    for (let at = from; at < place; at++) sources[at] = sources[at + 1];
    sources[place] = source;
  }

  /** Finds the new position of the source at `first`, by a binary search among the later ones. */
  #placeOf(source: Source, first: number): number {
    const sources = this.#sources;
    let low = first;
    let high = sources.length - 1;
    // The next position is tried first, since the oldest run often stays in front.
    for (let middle = low + 1; low < high; middle = (low + high + 1) >>> 1) {
      if (this.#compare(sources[middle], source) < 0) low = middle;
      else high = middle - 1;
    }
    return low;
  }
}

function compare(a: Source, b: Source): number {
  return a.cursor.compare(b.cursor) || b.id - a.id;
}

function compareBackward(a: Source, b: Source): number {
  return b.cursor.compare(a.cursor) || b.id - a.id;
}
