/** Reads the committed entries of a query's parts in order, without their sessions. */
import type { QueryStep } from "../../shards/queries/query_scheduler.ts";
import { type LiveRow, type RowRange, sortable } from "../../shards/rows/row_order.ts";
import { restOfRange } from "./conditions.ts";
import type { PositionRange } from "./encoding.ts";
import { isVisible } from "./projected_entries.ts";
import { positionOfEntry } from "./rows.ts";
import { allPending, checkUnchanged, type Part } from "./shard_queries.ts";

/** The entries that a long scan reads in one step. */
const stepEntries = 4096;

/** Some positions of a part, in one direction. */
export interface Scan {
  readonly part: Part;
  readonly range: PositionRange;
  readonly isBackward: boolean;
}

/** A session's entry. */
export interface Entry {
  readonly part: Part;
  readonly position: string;
  /** The position as it is compared. */
  readonly order: string;
  /** The number of its term in the query. */
  readonly term: number;
}

type Positioned = Pick<Entry, "position">;
type EntryRow = Pick<LiveRow, "key">;

/** The next entry of one term of one shard. */
interface Head extends Entry {
  readonly rest: Iterator<EntryRow>;
}

/** Reads the blocks at which some scans start, in the background. */
export function prefetchScans(
  scans: readonly Scan[],
  step: QueryStep,
): Promise<unknown> | undefined {
  // The search for many terms' blocks takes long enough to delay calls.
  return allPending(
    scans,
    (it) => it.part.groups.length > 1 ? step(() => prefetchScan(it)) : prefetchScan(it),
  );
}

/** Merges scans of one direction, and yields each session once. Take the entries in one step. */
export function* mergeScans(scans: readonly Scan[]): Generator<Entry> {
  const sign = scans[0]?.isBackward ? -1 : 1;
  // The next entry is the last of the array.
  const heads: Head[] = [];
  for (const scan of scans) {
    for (const [term, group] of scan.part.groups.entries()) {
      const head = headOf(scan.part, term, visibleRows(scan, group));
      if (head !== undefined) heads.push(head);
    }
  }
  heads.sort((a, b) => a.order < b.order ? sign : -sign);
  let last: string | undefined;
  while (heads.length > 0) {
    const head = heads.pop()!;
    // All entries of a session have the same position.
    if (head.position !== last) yield head;
    last = head.position;
    const next = headOf(head.part, head.term, head.rest);
    if (next !== undefined) heads.splice(placeOf(next, heads, sign < 0), 0, next);
  }
}

/** Visits the entries of a scan in steps, until `visit` returns false. */
export function walkScan(
  scan: Scan,
  step: QueryStep,
  visit: (entry: Entry) => boolean,
): Promise<void> {
  return walk(scan, step, (rest) => mergeScans([rest]), visit);
}

/** Like `walkScan`, for a visitor that reads few positions. It must not keep its argument. */
export function walkPositions(
  scan: Scan,
  step: QueryStep,
  visit: (entry: Positioned) => boolean,
): Promise<void> {
  if (!hasOneRowEach(scan.part)) return walkScan(scan, step, visit);
  return walk(scan, step, undecodedEntries, visit);
}

/** Counts the sessions of a forward scan, in steps. */
export async function countScan(scan: Scan, step: QueryStep): Promise<number> {
  if (hasOneRowEach(scan.part)) return await countRows(scan, step);
  let total = 0;
  await walkScan(scan, step, () => {
    total++;
    return true;
  });
  return total;
}

/** Returns the part of a scan that follows a position. */
export function scanAfter(scan: Scan, position: string): Scan {
  return { ...scan, range: restOfRange(scan.range, position, scan.isBackward) };
}

/** True if an entry that an earlier step has found is still there. */
export function isPresent({ part, term, position }: Omit<Entry, "order">): boolean {
  const value = part.copy.peek(part.groups[term] + position);
  return value !== undefined && isVisible(value, part.within);
}

/** If not, the positions tell which entries are of one session, or the values which are visible. */
function hasOneRowEach({ groups, index }: Part): boolean {
  return groups.length === 1 && index.lastProjection === undefined;
}

async function countRows(scan: Scan, step: QueryStep): Promise<number> {
  const { part } = scan;
  let rest = scan;
  let total = 0;
  while (true) {
    const { rows, last } = await step(() => {
      checkUnchanged(part);
      return part.copy.countSome(rowsIn(part.groups[0], rest.range));
    });
    total += rows;
    if (last === undefined) return total;
    rest = scanAfter(rest, positionOfEntry(last));
    await prefetchRest(rest);
  }
}

async function walk<T extends Positioned>(
  scan: Scan,
  step: QueryStep,
  read: (scan: Scan) => Iterable<T>,
  visit: (entry: T) => boolean,
): Promise<void> {
  let rest = scan;
  const walkSome = (): "paused" | "ended" => {
    checkUnchanged(scan.part);
    let count = 0;
    for (const entry of read(rest)) {
      if (!visit(entry)) break;
      count++;
      if (count < stepEntries) continue;
      rest = scanAfter(rest, entry.position);
      return "paused";
    }
    return "ended";
  };
  while (await step(walkSome) === "paused") await prefetchRest(rest);
}

/** Yields the same object for each entry, which decodes the position when that is read. */
function undecodedEntries({ part, range, isBackward }: Scan): Iterable<Positioned> {
  const entry = new UndecodedEntry();
  return part.copy.scanKeys(rowsIn(part.groups[0], range), isBackward).map((row) => {
    entry.row = row;
    return entry;
  });
}

class UndecodedEntry {
  row: EntryRow = { key: "" };

  get position(): string {
    return positionOfEntry(this.row.key);
  }
}

function prefetchScan({ part, range, isBackward }: Scan): Promise<unknown> | undefined {
  const { copy } = part;
  return allPending(part.groups, (it) => copy.prefetchGroup(rowsIn(it, range), isBackward));
}

function prefetchRest(scan: Scan): Promise<unknown> | undefined {
  const { part: { groups, copy }, range, isBackward } = scan;
  if (isBackward || groups.length > 1) return prefetchScan(scan);
  return copy.prefetchRange(groups[0] + range[0], stepEntries);
}

function rowsIn(group: string, [after, before]: PositionRange): RowRange {
  return [group + after, group + before];
}

function visibleRows({ part, range, isBackward }: Scan, group: string): Iterator<EntryRow> {
  const { copy } = part;
  const rows = rowsIn(group, range);
  if (part.index.lastProjection === undefined) return copy.scanKeys(rows, isBackward);
  const decoded = isBackward ? copy.scanBackward(rows) : copy.scan(rows);
  return decoded.filter((it) => isVisible(it.value, part.within));
}

function headOf(part: Part, term: number, rest: Iterator<EntryRow>): Head | undefined {
  const { done, value } = rest.next();
  if (done) return undefined;
  const position = positionOfEntry(value.key);
  return { part, position, order: sortable(position), term, rest };
}

/** Returns the number of heads that the scan reaches after this one. */
function placeOf({ order }: Head, heads: readonly Head[], isBackward: boolean): number {
  let low = 0;
  let high = heads.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (heads[middle].order > order !== isBackward) low = middle + 1;
    else high = middle;
  }
  return low;
}
