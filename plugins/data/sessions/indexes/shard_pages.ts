/**
 * Answers index queries from the committed entries of some of this host's shards.
 *
 * A query runs in steps, between which calls change the shards and the disk is read. A page must
 * still be consistent, so its last step checks that the entries it has found are unchanged, or
 * finds them again, and reads their sessions.
 *
 * A part is one shard's share of a query. A term is a queried value, and a position an entry's sort
 * key.
 *
 * `step` runs a function synchronously, so no shard changes during it. Two checks are easily
 * confused: `checkUnchanged` throws if a part can no longer be queried, while `appliedOf` tells
 * whether its shard has had any write since an earlier step.
 */
import { recordRow, viewRecord } from "@mycnet/protocols/sessions";
import { MycnetError } from "../../../../core/mod.ts";
import type { QueryStep } from "../../shards/queries/query_scheduler.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import { byOrder } from "../../shards/rows/row_order.ts";
import { isParked } from "../../shards/rows/stored_timers.ts";
import { rangeFromTuple, type RangeTuple } from "./encoding.ts";
import { mergeScans } from "./entry_merge.ts";
import { countScan, isPresent, prefetchScans, walkPositions, walkScan } from "./entry_scans.ts";
import { cutState } from "./fields.ts";
import type {
  EntriesInput,
  FetchInput,
  HostPage,
  HostPositions,
  HostSamples,
  PageInput,
  PositionsInput,
  SamplesInput,
  ScanInput,
  ShardSamples,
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

type Place = Pick<Entry, "part" | "position">;

/** The first entries of some shards. */
interface FirstEntries {
  readonly entries: readonly Entry[];
  readonly hasMore: boolean;
  /** Set if the scans have counted all entries on their way. */
  readonly total?: number | undefined;
}

/** The first merge of a page. It is final if neither the shards nor the disk have to be awaited. */
type ReadAhead =
  | { readonly kind: "final"; readonly page: HostPage }
  | {
    readonly kind: "tentative";
    readonly first: FirstEntries;
    readonly prefetching: Promise<unknown> | undefined;
    /** `appliedOf` each part, at the time of the merge. */
    readonly applied: readonly number[];
  };

/** Returns the first sessions of some shards. */
export async function readPage(
  open: OpenQuery,
  input: PageInput,
  step: QueryStep,
): Promise<HostPage> {
  const query = open(input);
  const { parts } = query;
  const scans = scansOf(parts, input);
  // On a copy that lags, the page is read again until its sessions are current.
  let caughtUp = query.untilCurrent();
  let page: HostPage;
  do {
    page = isQuickToMerge(scans, input)
      ? await pageInOneStep(scans, caughtUp, input, step)
      : await pageOfTerms(scans, caughtUp, input, step);
    caughtUp = query.untilSessionsCurrent?.(page);
  } while (caughtUp !== undefined);
  if (input.counted === undefined || page.total !== undefined) return page;
  return { ...page, total: await countIn(parts, input.counted, step) };
}

/** Counts the entries of some shards. */
export async function countEntries(
  open: OpenQuery,
  input: EntriesInput,
  step: QueryStep,
): Promise<number> {
  const { parts, untilCurrent } = open(input);
  const scans = scansOf(parts, { range: input.range, isBackward: false });
  await Promise.all([prefetchScans(scans, step), untilCurrent()]);
  return await countScans(scans, step);
}

/** Returns the positions of the first entries of some shards. */
export async function readPositions(
  open: OpenQuery,
  input: PositionsInput,
  step: QueryStep,
): Promise<HostPositions> {
  const { parts, untilCurrent, confirmed } = open(input);
  const starts = new Map(input.starts);
  const scans = scansOf(parts, input).map((scan) => {
    const start = starts.get(scan.part.shard);
    return start === undefined ? scan : scanAfter(scan, start);
  });
  await Promise.all([prefetchScans(scans, step), untilCurrent()]);
  const first = isQuickToMerge(scans, input)
    ? await step(() => mergeFirst(scans, input.limit))
    : await collectFirst(scans, input, step);
  return {
    items: first.entries.map((it) => [it.position, it.term]),
    hasMore: first.hasMore,
    total: first.total ?? (input.counted && await countIn(parts, input.counted, step)),
    confirmed,
  };
}

/** Returns every `stride`-th position of each shard. */
export async function readSamples(
  open: OpenQuery,
  input: SamplesInput,
  step: QueryStep,
): Promise<HostSamples> {
  const { parts, untilCurrent, confirmed } = open(input);
  const scans = scansOf(parts, input);
  await Promise.all([prefetchScans(scans, step), untilCurrent()]);
  const samples: ShardSamples[] = [];
  for (const scan of scans) samples.push(await sampleScan(scan, input, step));
  if (input.counted === undefined) return { samples, confirmed };
  let total = 0;
  for (const [at, { count }] of samples.entries()) {
    const known = countsOwnRange(input) ? count : undefined;
    total += known ?? await countIn([parts[at]], input.counted, step);
  }
  return { samples, confirmed, total };
}

/** Returns the sessions of some entries, or null if one of those is gone. */
export async function fetchEntries(
  open: OpenQuery,
  input: FetchInput,
  step: QueryStep,
): Promise<HostPage | null> {
  const terms = [...new Set(input.entries.map(([_shard, _position, term]) => term))];
  const query = open({ ...input, terms });
  const parts = new Map(query.parts.map((it) => [it.shard, it]));
  const entries = input.entries.map(([shard, position, term]) => (
    { part: parts.get(shard)!, position, term: terms.indexOf(term) }
  ));
  let caughtUp = query.untilCurrent();
  let page: HostPage | null;
  do {
    await Promise.all([prefetchSessions(entries), caughtUp]);
    page = await step(() => {
      for (const part of parts.values()) checkUnchanged(part);
      return entries.every(isPresent) ? pageOf(entries, false, input) : null;
    });
    caughtUp = page === null ? undefined : query.untilSessionsCurrent?.(page);
  } while (caughtUp !== undefined);
  return page;
}

/** True if the first entries of all shards can be found within one step. */
function isQuickToMerge(scans: readonly Scan[], { terms }: ScanInput): boolean {
  if (terms === undefined) return true;
  return terms.length * scans.length <= maxStepGroups &&
    scans.every((it) => it.part.groups.isInMemory);
}

/**
 * Reads a page whose entries can be merged in one step. It reads ahead while `caughtUp` is pending,
 * and merges again only if a shard has changed meanwhile.
 * @param caughtUp resolves once the shards have every change that was answered before the query.
 */
async function pageInOneStep(
  scans: readonly Scan[],
  caughtUp: Promise<unknown> | undefined,
  input: PageInput,
  step: QueryStep,
): Promise<HostPage> {
  const parts = scans.map((it) => it.part);
  const readAhead = async () => {
    if (input.terms === undefined) await prefetchScans(scans, step);
    return await step((): ReadAhead => {
      const first = mergeFirst(scans, input.limit);
      const prefetching = prefetchSessions(first.entries);
      if (caughtUp === undefined && prefetching === undefined) {
        return { kind: "final", page: pageOf(first.entries, first.hasMore, input) };
      }
      return { kind: "tentative", first, prefetching, applied: parts.map(appliedOf) };
    });
  };
  const [ahead] = await Promise.all([readAhead(), caughtUp]);
  if (ahead.kind === "final") return ahead.page;
  await ahead.prefetching;
  return await step(() => {
    parts.forEach(checkUnchanged);
    const hasNoWrite = parts.every((it, at) => appliedOf(it) === ahead.applied[at]);
    const { entries, hasMore } = hasNoWrite ? ahead.first : mergeFirst(scans, input.limit);
    return pageOf(entries, hasMore, input);
  });
}

/**
 * Reads a page of many terms. That takes long, so it is repeated only if one of its entries is
 * gone.
 */
async function pageOfTerms(
  scans: readonly Scan[],
  caughtUp: Promise<unknown> | undefined,
  input: PageInput,
  step: QueryStep,
): Promise<HostPage> {
  const parts = scans.map((it) => it.part);
  await Promise.all([caughtUp, prefetchScans(scans, step)]);
  const applied = new Map(parts.map((it) => [it, appliedOf(it)]));
  const first = await collectFirst(scans, input, step);
  await prefetchSessions(first.entries);
  return await step(() => {
    parts.forEach(checkUnchanged);
    const isCurrent = first.entries.every((it) =>
      appliedOf(it.part) === applied.get(it.part) || isPresent(it)
    );
    const { entries, hasMore } = isCurrent ? first : mergeFirst(scans, input.limit);
    return { ...pageOf(entries, hasMore, input), total: first.total };
  });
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

async function sampleScan(
  scan: Scan,
  { stride, limit }: SamplesInput,
  step: QueryStep,
): Promise<ShardSamples> {
  const { shard } = scan.part;
  const positions: string[] = [];
  let count = 0;
  await walkPositions(scan, step, (entry) => {
    count++;
    if (count % stride === 0) positions.push(entry.position);
    return positions.length < limit;
  });
  return { shard, positions, count: positions.length < limit ? count : undefined };
}

async function countIn(
  parts: readonly Part[],
  range: RangeTuple,
  step: QueryStep,
): Promise<number> {
  const scans = scansOf(parts, { range, isBackward: false });
  await prefetchScans(scans, step);
  return await countScans(scans, step);
}

async function countScans(scans: readonly Scan[], step: QueryStep): Promise<number> {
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

function scansOf(parts: readonly Part[], input: Pick<ScanInput, "range" | "isBackward">): Scan[] {
  const range = rangeFromTuple(input.range);
  return parts.map((part) => ({ part, range, isBackward: input.isBackward }));
}

/** Returns how far a part's copy has applied its log. The same number means the same entries. */
function appliedOf(part: Part): number {
  return part.copy.applied;
}

function prefetchSessions(entries: readonly Place[]): Promise<unknown> | undefined {
  return allPending(
    entries.slice(0, maxPrefetched),
    (it) => it.part.copy.prefetch(recordRow(sessionIn(it.position))),
  );
}

/** Reads the sessions of some entries, up to `pageBytes`. */
function pageOf(entries: readonly Place[], hasMore: boolean, input: PageInput): HostPage {
  const items: HostPage["items"][number][] = [];
  let bytes = 0;
  for (const entry of entries) {
    if (bytes >= pageBytes) return { items, hasMore: true };
    const session = listedSession(entry, input);
    const [, stateBytes] = session;
    bytes += stateBytes;
    items.push([entry.position, session]);
  }
  return { items, hasMore };
}

function listedSession({ part, position }: Place, input: PageInput): ListedSession {
  const { type, copy } = part;
  const { name, fields } = input;
  const key = sessionIn(position);
  const value = copy.peek(recordRow(key));
  if (value === undefined) {
    const message = `${labelOf(type.name, { name })} has an entry without a session`;
    throw new MycnetError("corrupted", message, {
      remedy: `Run \`mycnet sessions rebuild-index ${type.name} ${name}\`.`,
    });
  }
  const { state, stateVersion, changedAt = 0, timers } = viewRecord(value);
  const listed = timers.map((timer) => {
    const { name: timerName, due, method, failures } = timer;
    return [timerName, due, method, failures, isParked(timer)] as const;
  });
  // `migrate` needs the whole of an older state.
  const isCut = fields !== undefined && stateVersion === input.stateVersion;
  const sent = isCut ? cutState(state, fields) : state;
  return [key, state.length, changedAt, listed, stateVersion, sent];
}
