/**
 * Answers index queries from the committed entries of some of this host's shards.
 *
 * A query runs in steps, between which calls change the shards and the disk is read. A page must
 * still be consistent, so its last step checks that the entries it has found are unchanged, or
 * finds them again, and reads their sessions. A step is synchronous, so no shard changes during it.
 */
import { recordRow, viewRecord } from "@mycnet/protocols/sessions";
import { MycnetError } from "../../../../core/mod.ts";
import type { QueryStep } from "../../shards/queries/query_scheduler.ts";
import { listedTimerOf } from "../../shards/records/reads.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import { byOrder } from "../../shards/rows/row_order.ts";
import { rangeFromTuple, type RangeTuple } from "./encoding.ts";
import { mergeScans } from "./entry_merge.ts";
import { countScan, isPresent, prefetchScans, walkScan } from "./entry_scans.ts";
import { cutState } from "./fields.ts";
import type {
  EntriesInput,
  HostPage,
  HostPositions,
  PageInput,
  PositionsInput,
  ScanInput,
} from "./requests.ts";
import { sessionIn } from "./rows.ts";
import { type Entry, type Scan, scanAfter } from "./scan.ts";
import { allPending, checkUnchanged, type OpenQuery, type Part } from "./shard_queries.ts";
import { labelOf } from "./spec.ts";

/** A host's page ends with the session that takes its states beyond this size, in bytes. */
const pageBytes = 4 * 1024 * 1024;
/** The most sessions that are read ahead, since each may have a megabyte. */
const maxPrefetched = 64;
/**
 * The most terms, times shards, that one step merges from the cache. That takes about a
 * millisecond.
 */
const maxStepGroups = 32_768;

/** The first entries of some shards. */
interface FirstEntries {
  readonly entries: readonly Entry[];
  readonly hasMore: boolean;
  /** Set if the scans have counted all entries on their way. */
  readonly total?: number | undefined;
}

/** Where the session of an entry is stored. */
interface SessionRow {
  readonly part: Part;
  readonly position: string;
  readonly key: string;
  /** The key of its record's row. */
  readonly row: string;
}

/** The sessions of some entries. */
interface ReadSessions extends HostPage {
  /** The position of the last entry, if all of them were read. */
  readonly end?: string | undefined;
}

/** Returns the first sessions of some shards. */
export async function readPage(
  open: OpenQuery,
  input: PageInput,
  step: QueryStep,
): Promise<HostPage> {
  const query = open(input);
  const { parts } = query;
  let scans = scansOf(parts, input);
  let total: number | undefined;
  await query.untilCurrent();
  while (true) {
    const applied = parts.map((it) => it.copy.applied);
    const first = await findFirst(scans, input, step);
    const rows = first.entries.map(rowOf);
    await allPending(rows.slice(0, maxPrefetched), (it) => it.part.copy.prefetch(it.row));
    const { items, hasMore, end } = await step(() => {
      parts.forEach(checkUnchanged);
      const hasNoWrite = parts.every((it, at) => it.copy.applied === applied[at]);
      // A slow merge would block calls, so it is repeated only if one of its entries is gone.
      const isValid = hasNoWrite ||
        (!isQuickToMerge(scans, input) && first.entries.every(isPresent));
      if (isValid) return pageOf(rows, first.hasMore, input);
      const again = mergeFirst(scans, input.limit);
      return pageOf(again.entries.map(rowOf), again.hasMore, input);
    });
    // A copy that lags reads the page again, once it has the last changes of these sessions.
    if (await query.catchUpWith?.(items)) continue;
    total ??= first.total ?? (input.counted && await countIn(parts, input.counted, step));
    // All these sessions have expired. An empty page would give the caller no position to go on from.
    if (items.length === 0 && hasMore) {
      scans = scans.map((it) => scanAfter(it, end!));
      continue;
    }
    return total === undefined ? { items, hasMore } : { items, hasMore, total };
  }
}

/** Counts the entries of some shards. */
export async function countEntries(
  open: OpenQuery,
  input: EntriesInput,
  step: QueryStep,
): Promise<number> {
  const { parts, untilCurrent } = open(input);
  await untilCurrent();
  return await countIn(parts, input.range, step);
}

/** Returns the positions of the first entries of some shards. */
export async function readPositions(
  open: OpenQuery,
  input: PositionsInput,
  step: QueryStep,
): Promise<HostPositions> {
  const { parts, untilCurrent } = open(input);
  const starts = new Map(input.starts);
  const scans = scansOf(parts, input).map((scan) => {
    const start = starts.get(scan.part.shard);
    return start === undefined ? scan : scanAfter(scan, start);
  });
  await untilCurrent();
  const first = await findFirst(scans, input, step);
  return {
    items: first.entries.map((it) => [it.position, it.term]),
    hasMore: first.hasMore,
    total: first.total ?? (input.counted && await countIn(parts, input.counted, step)),
    confirmed: [],
  };
}

/** Finds the first entries within one step, unless the query has many terms to read from disk. */
async function findFirst(
  scans: readonly Scan[],
  input: ScanInput,
  step: QueryStep,
): Promise<FirstEntries> {
  await prefetchScans(scans, step);
  if (!isQuickToMerge(scans, input)) return await collectFirst(scans, input, step);
  return await step(() => mergeFirst(scans, input.limit));
}

/** True if the first entries of all shards can be found within one step. */
function isQuickToMerge(scans: readonly Scan[], { terms }: ScanInput): boolean {
  if (terms === undefined) return true;
  return terms.length * scans.length <= maxStepGroups &&
    scans.every((it) => it.part.groups.isInMemory);
}

/** Merges the shards within one step. */
function mergeFirst(scans: readonly Scan[], limit: number): FirstEntries {
  for (const { part } of scans) checkUnchanged(part);
  // One entry beyond the limit shows whether more follow.
  const entries = [...mergeScans(scans, limit + 1)];
  return { entries: entries.slice(0, limit), hasMore: entries.length > limit };
}

/**
 * Reads one shard after the other. It counts on the way, to spare a second search for each term.
 */
async function collectFirst(
  scans: readonly Scan[],
  input: ScanInput,
  step: QueryStep,
): Promise<FirstEntries> {
  const { limit, isBackward } = input;
  const isCounting = countsOwnRange(input);
  let entries: Entry[] = [];
  let total = 0;
  for (const scan of scans) {
    let count = 0;
    await walkScan(scan, step, (entry) => {
      count++;
      if (count <= limit) entries.push(entry);
      return isCounting || count <= limit;
    });
    total += count;
    entries.sort(isBackward ? (a, b) => byOrder(b, a) : byOrder);
    entries = entries.slice(0, limit);
  }
  return { entries, hasMore: total > limit, total: isCounting ? total : undefined };
}

/** Counts the entries of some shards in a range. */
export async function countIn(
  parts: readonly Part[],
  range: RangeTuple,
  step: QueryStep,
): Promise<number> {
  const scans = scansOf(parts, { range, isBackward: false });
  await prefetchScans(scans, step);
  let total = 0;
  for (const scan of scans) total += await countScan(scan, step);
  return total;
}

/** True if the request wants the total of the very range that it scans. */
function countsOwnRange({ range: [after, before], counted }: ScanInput): boolean {
  if (!counted) return false;
  const [countedAfter, countedBefore] = counted;
  return countedAfter === after && countedBefore === before;
}

/** Returns the scan of each part. */
export function scansOf(
  parts: readonly Part[],
  input: Pick<ScanInput, "range" | "isBackward">,
): Scan[] {
  const range = rangeFromTuple(input.range);
  return parts.map((part) => ({ part, range, isBackward: input.isBackward }));
}

function rowOf({ part, position }: Entry): SessionRow {
  const key = sessionIn(position);
  return { part, position, key, row: recordRow(key) };
}

/** Reads some sessions, up to `pageBytes`, and leaves out the expired ones. */
function pageOf(rows: readonly SessionRow[], hasMore: boolean, input: PageInput): ReadSessions {
  const items: HostPage["items"][number][] = [];
  let bytes = 0;
  for (const row of rows) {
    if (bytes >= pageBytes) return { items, hasMore: true };
    const session = listedSession(row, input);
    if (session === undefined) continue;
    const [, stateBytes] = session;
    bytes += stateBytes;
    items.push([row.position, session]);
  }
  return { items, hasMore, end: rows.at(-1)?.position };
}

function listedSession(
  { part, key, row }: SessionRow,
  input: PageInput,
): ListedSession | undefined {
  const { type, copy } = part;
  const { name, fields } = input;
  const value = copy.peek(row);
  if (value === undefined) {
    const message = `${labelOf(type.name, { name })} has an entry without a session`;
    throw new MycnetError("corrupted", message, {
      remedy: `Run \`mycnet sessions rebuild-index ${type.name} ${name}\`.`,
    });
  }
  const record = viewRecord(value);
  if (part.hasExpired(record)) return undefined;
  const { state, stateVersion, changedAt = 0, timers } = record;
  // `migrate` needs the whole of an older state.
  const isCut = fields !== undefined && stateVersion === input.stateVersion;
  const sent = isCut ? cutState(state, fields) : state;
  return [key, state.length, changedAt, timers.map(listedTimerOf), stateVersion, sent];
}
