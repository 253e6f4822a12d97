/**
 * Walks and counts the committed entries of an index query, without reading their sessions.
 *
 * A query may cover millions of entries, which must not block calls. So the work is done in steps,
 * each of which the host's query scheduler runs in a time slice, and the disk is read between
 * steps. A scan is a range of one shard's entries. A group is the rows of one term, which is a
 * queried value.
 */
import type { QueryStep } from "../../shards/queries/query_scheduler.ts";
import { allPositions } from "./encoding.ts";
import { mergeScans } from "./entry_merge.ts";
import { isVisible } from "./projected_entries.ts";
import { positionOfEntry } from "./rows.ts";
import { type Entry, rowsIn, type Scan, scanAfter } from "./scan.ts";
import { allPending, checkUnchanged, type Part } from "./shard_queries.ts";
import { isWhole } from "./term_groups.ts";

/** The entries that a long scan reads in one step. */
const stepEntries = 4096;

/** Reads the blocks at which some scans start, in the background. */
export function prefetchScans(
  scans: readonly Scan[],
  step: QueryStep,
): Promise<unknown> | undefined {
  // Finding the blocks of many terms takes long enough to delay calls, so that is a step too.
  return allPending(
    scans.filter((it) => !it.part.groups.isInMemory),
    (it) => it.part.groups.length > 1 ? step(() => prefetchScan(it)) : prefetchScan(it),
  );
}

/** Visits the entries of a scan in steps, until `visit` returns false. */
export async function walkScan(
  scan: Scan,
  step: QueryStep,
  visit: (entry: Entry) => boolean,
): Promise<void> {
  let rest = scan;
  const walkSome = (): "paused" | "ended" => {
    checkUnchanged(scan.part);
    let count = 0;
    for (const entry of mergeScans([rest])) {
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

/**
 * Counts the sessions of a scan from the key cache. Returns undefined if a group is too large for
 * it.
 */
function countSmallGroups({ part, range, isBackward }: Scan): number | undefined {
  const { groups } = part;
  checkUnchanged(part);
  if (groups.length === 1) return groups.positions(0, range, isBackward)?.length;
  // A session may have several of the terms.
  const distinct = new Set<string>();
  for (let term = 0; term < groups.length; term++) {
    const positions = groups.positions(term, range, isBackward);
    if (positions === undefined) return undefined;
    for (const position of positions) distinct.add(position);
  }
  return distinct.size;
}

/** Counts the sessions of a forward scan, in steps. */
export async function countScan(scan: Scan, step: QueryStep): Promise<number> {
  const known = await step(() => countSmallGroups(scan));
  if (known !== undefined) return known;
  if (hasOneRowEach(scan.part)) return await countRows(scan, step);
  let total = 0;
  await walkScan(scan, step, () => {
    total++;
    return true;
  });
  return total;
}

/** True if an entry that an earlier step has found is still there. */
export function isPresent({ part, term, position }: Omit<Entry, "order">): boolean {
  const value = part.copy.peek(part.groups.at(term) + position);
  return value !== undefined && isVisible(value, part.within);
}

/**
 * True if each row of a scan is one session. With several terms a session may have several rows,
 * and with projections some rows are hidden from the caller.
 */
function hasOneRowEach({ groups, index }: Part): boolean {
  return groups.length === 1 && index.lastProjection === undefined;
}

/** Counts rows without decoding them. It needs `hasOneRowEach`. */
async function countRows(scan: Scan, step: QueryStep): Promise<number> {
  const { part } = scan;
  let rest = scan;
  let total = 0;
  while (true) {
    const { rows, last } = await step(() => {
      checkUnchanged(part);
      return part.copy.countSome(rowsIn(part.groups.at(0), rest.range));
    });
    total += rows;
    if (last === undefined) return total;
    rest = scanAfter(rest, positionOfEntry(last));
    await prefetchRest(rest);
  }
}

/** Prefetches each term's range. A group that is to be cached is also read from its start. */
function prefetchScan({ part, range, isBackward }: Scan): Promise<unknown> | undefined {
  const { copy, groups } = part;
  const reads: Promise<unknown>[] = [];
  const prefetch = (term: number, positions: Scan["range"]): void => {
    const reading = copy.prefetchGroup(rowsIn(groups.at(term), positions), isBackward);
    if (reading !== undefined) reads.push(reading);
  };
  for (let term = 0; term < groups.length; term++) {
    const needs = groups.needsOf(term);
    if (needs !== "nothing") prefetch(term, range);
    if (needs === "group" && !isWhole(range)) prefetch(term, allPositions);
  }
  return reads.length > 1 ? Promise.all(reads) : reads[0];
}

/** Prefetches what the next step of a paused scan will read. */
function prefetchRest(scan: Scan): Promise<unknown> | undefined {
  const { part: { groups, copy }, range, isBackward } = scan;
  if (isBackward || groups.length > 1) return prefetchScan(scan);
  const { after } = range;
  return copy.prefetchRange(groups.at(0) + after, stepEntries);
}
