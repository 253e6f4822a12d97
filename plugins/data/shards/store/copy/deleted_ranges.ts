/**
 * Remembers runs of tombstones within a group, so that scans skip them.
 *
 * A tombstone stays until a flush and a merge remove it. In an index of open tasks, tombstones
 * gather at the start, where every query would read them again. Scans record the runs that they
 * pass, in memory only, and a write of a live row splits the run that contains it.
 */
import { groupOfRow, isBelow, type RowRange } from "../../rows/row_order.ts";
import { isTombstone, type ScannedRow } from "./group_rows.ts";

/** Fewer tombstones cost less than the search that a jump takes. */
const minTombstones = 64;
const maxGroups = 256;
const maxRangesOfGroup = 16;
const lastCharacter = /.$/su;

/** The keys from `first` to `last`, both included. None has a live row. */
interface DeletedRange {
  readonly first: string;
  readonly last: string;
  /** An estimate of their number. */
  readonly tombstones: number;
}

/** The known ranges of one copy. */
export class DeletedRanges {
  /** The ranges of a group are in order, and do not overlap. */
  readonly #groups = new Map<string, readonly DeletedRange[]>();
  /** Counts writes, so that a scan can tell whether the runs that it has seen are still valid. */
  #changes = 0;

  /** Call this for each row that gets a value. */
  noteLiveRow(key: string): void {
    this.#changes++;
    if (this.#groups.size === 0) return;
    const group = groupOfRow(key);
    const ranges = group === undefined ? undefined : this.#groups.get(group);
    if (ranges?.some((it) => contains(it, key))) {
      this.#store(group!, ranges.flatMap((it) => contains(it, key) ? split(it, key) : [it]));
    }
  }

  clear(): void {
    this.#changes++;
    this.#groups.clear();
  }

  /**
   * Yields the live rows of a range within a group.
   * @param read returns the rows and tombstones of a part of that range, in the scan's order.
   */
  *scan(
    group: string,
    range: RowRange,
    isBackward: boolean,
    read: (part: RowRange) => Iterable<ScannedRow>,
  ): Generator<ScannedRow> {
    const changesAtStart = this.#changes;
    const pieces = piecesOf(range, this.#groups.get(group) ?? []);
    let run: DeletedRange | undefined;
    const extendRun = (next: DeletedRange): void => {
      if (run === undefined) run = next;
      else run = isBackward ? join(next, run) : join(run, next);
    };
    const endRun = (): void => {
      const isStillValid = changesAtStart === this.#changes;
      if (run !== undefined && isStillValid) this.#add(group, run);
      run = undefined;
    };
    for (const piece of isBackward ? pieces.reverse() : pieces) {
      const isKnownDeleted = "tombstones" in piece;
      if (isKnownDeleted) {
        extendRun(piece);
        continue;
      }
      for (const row of read(piece)) {
        if (isTombstone(row)) {
          const { key } = row;
          extendRun({ first: key, last: key, tombstones: 1 });
        } else {
          endRun();
          yield row;
        }
      }
    }
    endRun();
  }

  #add(group: string, added: DeletedRange): void {
    if (added.tombstones < minTombstones) return;
    const known = this.#groups.get(group) ?? [];
    // The scan has only passed a known range, without extending it.
    if (known.includes(added)) return;
    const before = known.filter((it) => isBelow(it.last, added.first));
    const after = known.filter((it) => isBelow(added.last, it.first));
    this.#store(group, [...before, added, ...after]);
  }

  /** Replaces a group's ranges. At a limit, its smallest range or the oldest group is forgotten. */
  #store(group: string, ranges: readonly DeletedRange[]): void {
    const kept = ranges.filter((it) => it.tombstones >= minTombstones);
    if (kept.length > maxRangesOfGroup) {
      const smallest = kept.reduce((a, b) => b.tombstones < a.tombstones ? b : a);
      kept.splice(kept.indexOf(smallest), 1);
    }
    this.#groups.delete(group);
    if (kept.length > 0) this.#groups.set(group, kept);
    if (this.#groups.size > maxGroups) this.#groups.delete(this.#groups.keys().next().value!);
  }
}

/** Divides a range into the deleted ranges that reach into it, and the parts to read. */
function piecesOf(
  { after: start, before }: RowRange,
  deleted: readonly DeletedRange[],
): (RowRange | DeletedRange)[] {
  const pieces: (RowRange | DeletedRange)[] = [];
  let after = start;
  for (const range of deleted) {
    if (!isBelow(after, range.last) || !isBelow(range.first, before)) continue;
    if (isBelow(after, range.first)) pieces.push({ after, before: range.first });
    pieces.push(range);
    after = range.last;
  }
  if (isBelow(after, before)) pieces.push({ after, before });
  return pieces;
}

/**
 * Returns what is left of a range on both sides of a key that is live again. For the key `k42`, the
 * lower part ends at `k4`, and the upper part starts at `k42` plus a space. That leaves out a few
 * more keys, such as `k41`, which is safe: scans read them again.
 */
function split({ first, last, tombstones }: DeletedRange, key: string): DeletedRange[] {
  const half = tombstones / 2;
  const below = key.replace(lastCharacter, "");
  const above = `${key} `;
  return [
    { first, last: below, tombstones: half },
    { first: above, last, tombstones: half },
  ].filter((it) => isBelow(it.first, it.last));
}

function join(low: DeletedRange, high: DeletedRange): DeletedRange {
  return { first: low.first, last: high.last, tombstones: low.tombstones + high.tombstones };
}

function contains({ first, last }: DeletedRange, key: string): boolean {
  return !isBelow(key, first) && !isBelow(last, key);
}
