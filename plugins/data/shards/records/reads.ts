/**
 * The requests that list, count and show a shard's committed sessions. They bypass the row cache.
 *
 * Most can be answered by the primary or by any in-sync copy. {@linkcode RecordSource} hides the
 * difference, so each is implemented once.
 */
import {
  recordRow,
  sessionOfRow,
  type SessionRecord,
  type StoredTimer,
  viewRecord,
} from "@mycnet/protocols/sessions";
import { z } from "zod";
import { MycnetError, parseCompiled } from "../../../../core/mod.ts";
import type { CopiesTarget, HostTarget, ShardHandlers } from "../primary/feature.ts";
import { checkReadable, type Primary, untilCurrent } from "../primary/primary.ts";
import type { QueryStep, RunQuery } from "../queries/query_scheduler.ts";
import type { ConfirmedCopy } from "../reads/copy_reader.ts";
import type {
  ListedSession,
  ListedTimer,
  ListingRequests,
  Page,
  PageQuery,
  RecordReads,
} from "../requests/requests.ts";
import { keyOrder, rowPrefix } from "../rows/row_keys.ts";
import {
  allRows,
  byOrder,
  endOfPrefix,
  type LiveRow,
  recordRows,
  type RowRange,
  sortable,
} from "../rows/row_order.ts";
import { isParked } from "../rows/stored_timers.ts";
import type { ShardCopy } from "../store/mod.ts";
import type { ShardType } from "../term/shard_type.ts";
import { imageOf } from "./images.ts";

/** About how long the database takes for one part of a total, in ms. */
const totalPartMs = 1;

/** The sessions that a count reads in one step. */
const countedRows = 256;

/** An answer for several shards takes no further page once its states have this size. */
const maxAnswerBytes = 2 * 1024 * 1024;

const leadingAscii = /^[ -~]*/;
/** The characters that sort before the quotation mark with which a record's row key ends. */
const belowQuote = /[ !]/g;

/** The bounds of a page. They are checked, since workers and clients may ask for pages too. */
const pageSchema = z.lazy(() =>
  z.object({ limit: z.int().min(1).max(4096), maxBytes: z.int().max(1024 * 1024) })
);

/** The committed records of a shard, on its primary or on any in-sync copy. */
interface RecordSource {
  readonly type: ShardType;
  readonly copy: ShardCopy;
  /**
   * Waits until the rows that start with a prefix have every change that was answered before.
   * @param isFirst false for a later page, which need not wait for prepared transactions again.
   */
  untilCurrent(prefix: string, isFirst: boolean): Promise<void> | undefined;
  /** Call this in each turn that reads rows. @throws if they may no longer be read. */
  check(): void;
  /** True if a record only awaits its deletion. @throws if this source cannot tell. */
  hasExpired(record: SessionRecord): boolean;
  /** Converts a record to the hosted state version, without storing it. Only a primary can. */
  migrate(key: string, record: SessionRecord): Promise<SessionRecord>;
}

function primarySource(primary: Primary): RecordSource {
  const { type, term, runner } = primary;
  return {
    type,
    copy: term.copy,
    untilCurrent: (_prefix, isFirst) => isFirst ? untilCurrent(primary) : term.confirmRead(),
    check: () => checkReadable(primary),
    hasExpired: (record) => runner.hasExpired?.(record) === true,
    migrate: (key, record) => runner.migrate!(key, record),
  };
}

function copySource(type: ShardType, confirmed: ConfirmedCopy): RecordSource {
  const { reader } = confirmed;
  return {
    type,
    copy: reader.copy,
    async untilCurrent(prefix, isFirst) {
      confirmed.check();
      // A prepared transaction may be answered already. Only the primary can wait for its outcome.
      if (isFirst && reader.prepared.length > 0) throw reader.decline();
      if (confirmed.lacksChangeOf((row) => row.startsWith(prefix))) await confirmed.catchUp();
    },
    check: () => confirmed.check(),
    hasExpired: (record) => confirmed.hasExpired(type, record),
    migrate: () => Promise.reject(reader.decline()),
  };
}

type ScanRequests = Pick<RecordReads, "total" | "countPartition" | "list">;

/** Returns the handlers of the requests that any source can answer. */
function scanHandlers<Target>(
  sourceOf: (target: Target) => RecordSource,
): ShardHandlers<Target, ScanRequests> {
  return {
    total(target, { of }, { runQuery }) {
      const source = sourceOf(target);
      return runQuery(`totals of ${source.type.name}`, (step) => total(source, of, step));
    },

    countPartition(target, { partition }, { runQuery }) {
      const source = sourceOf(target);
      const kind = `counts of a partition of ${source.type.name}`;
      return runQuery(kind, (step) => countPartition(source, partition, step));
    },

    async list(target, query, { runQuery }) {
      const [page] = await listPages([sourceOf(target)], [query], runQuery);
      return page;
    },
  };
}

/** The requests that any in-sync copy answers. */
export const copyReads: ShardHandlers<CopiesTarget<unknown>, ScanRequests & ListingRequests> = {
  ...scanHandlers(({ type, copies }) => copySource(type, copies[0])),
  listShards: ({ type, copies }, { queries }, { runQuery }) =>
    listPages(copies.map((it) => copySource(type, it)), queries, runQuery),
};

/** The requests that a host answers for several of its primaries. */
export const hostReads: ShardHandlers<HostTarget<Primary, unknown>, ListingRequests> = {
  listShards: ({ primaries }, { queries }, { runQuery }) =>
    listPages(primaries.map(primarySource), queries, runQuery),
};

/** The requests that the primary of one shard answers. */
export const recordReads: ShardHandlers<Primary, RecordReads> = {
  ...scanHandlers(primarySource),

  hasEngine: ({ type, term }) => term.answer(type.hasEngine),

  async isEmpty({ term, runner }) {
    await term.untilCommitted();
    return runner.isEmpty?.() ?? term.copy.scan(recordRows).next().done === true;
  },

  async get(primary, { key }) {
    await untilCurrent(primary);
    const row = recordOf(primary.term.copy, key);
    return row === undefined ? null : imageOf(row, primary.term.copy);
  },
};

async function total(
  source: RecordSource,
  of: "sessions" | "bytes",
  step: QueryStep,
): Promise<number> {
  const { copy } = source;
  await source.untilCurrent("", true);
  const parts = of === "bytes" ? copy.totals("size", allRows) : copy.totals("count", recordRows);
  let total = 0;
  for await (const part of parts) {
    total += part;
    // The database has counted this part already. The step charges that time to the query.
    await step(source.check, totalPartMs);
  }
  source.check();
  return total;
}

/** Counts a partition by scanning it. `total` would first store a checkpoint of the whole shard. */
async function countPartition(
  source: RecordSource,
  partition: string,
  step: QueryStep,
): Promise<number> {
  const { copy } = source;
  const prefix = rowPrefix(`${partition}/`);
  await source.untilCurrent(prefix, true);
  const before = endOfPrefix(prefix);
  let total = 0;
  let after = prefix;
  while (true) {
    await copy.prefetchRange(after, countedRows, before);
    const keys = await step(() => {
      source.check();
      return copy.scan({ after, before }).take(countedRows).map((it) => it.key).toArray();
    });
    total += keys.length;
    if (keys.length < countedRows) return total;
    after = keys.at(-1)!;
  }
}

/** Reads a page of each source, until the answer is full. */
function listPages(
  sources: readonly RecordSource[],
  queries: readonly PageQuery[],
  runQuery: RunQuery,
): Promise<Page[]> {
  if (sources.length === 0 || queries?.length !== sources.length) {
    throw new MycnetError("invalid_argument", "queries: expected one for each shard");
  }
  for (const query of queries) parseCompiled(pageSchema, query);
  return runQuery(`listings of ${sources[0].type.name}`, async (step) => {
    const pages: Page[] = [];
    let bytes = 0;
    for (const [at, source] of sources.entries()) {
      const query = queries[at];
      const { after, before } = rowsOfQuery(query);
      await source.copy.prefetchRange(after, query.limit, before);
      await source.untilCurrent(rowPrefix(query.prefix), query.isFirst);
      const page = await step(() => listPage(source, query));
      pages.push(page);
      for (const [key, size] of page.sessions) bytes += key.length + size;
      if (bytes >= maxAnswerBytes) break;
    }
    return pages;
  });
}

/** Returns the range of rows that holds a page's records. It may hold others too. */
function rowsOfQuery({ prefix, after }: Pick<PageQuery, "prefix" | "after">): RowRange {
  const start = rowPrefix(prefix);
  const from = keyOrder(after) > sortable(start) ? rowPrefix(after) : start;
  // `endOfPrefix` needs ASCII, so the range is too wide for a prefix with other characters.
  const [asciiStart] = leadingAscii.exec(start)!;
  return { after: from, before: endOfPrefix(asciiStart) };
}

async function listPage(source: RecordSource, query: PageQuery): Promise<Page> {
  const { type, copy } = source;
  const { stateVersion: hostedVersion = 1 } = type.definition.session;
  source.check();
  const { rows, hasMore } = recordsAfter(copy, query);
  const time = type.host.wallTime();
  // A caller with another state version than this host's gets the states as they are stored.
  const migrates = query.states === "migrated" &&
    (query.stateVersion ?? hostedVersion) === hostedVersion;
  const hidesExpired = !query.withExpired && !query.hasLateTimer;
  const sessions: ListedSession[] = [];
  for (const row of rows) {
    const record = viewRecord(row.value);
    const timers = query.hasLateTimer
      ? record.timers.filter((it) => isLate(it, time))
      : record.timers;
    if (query.hasLateTimer && timers.length === 0) continue;
    if (hidesExpired && source.hasExpired(record)) continue;
    const key = sessionOfRow(row.key)!;
    const listedTimers = timers.map(listedTimerOf);
    const needsMigration = migrates && record.stateVersion < hostedVersion;
    const { stateVersion, state } = needsMigration ? await source.migrate(key, record) : record;
    const storedBytes = record.state.length;
    const changedAt = record.changedAt ?? 0;
    sessions.push(
      query.states === "none"
        ? [key, storedBytes, changedAt, listedTimers, stateVersion]
        : [key, storedBytes, changedAt, listedTimers, stateVersion, state],
    );
  }
  return { sessions, next: hasMore ? sessionOfRow(rows.at(-1)!.key) : undefined };
}

/** True for a timer that is due, has failed, or is parked: stopped since it crashes its hosts. */
function isLate(timer: StoredTimer, time: number): boolean {
  const { due, failures } = timer;
  return due <= time || failures > 0 || isParked(timer);
}

/** Returns a timer as a listing shows it. */
export function listedTimerOf(timer: StoredTimer): ListedTimer {
  const { name, due, method, failures } = timer;
  return [name, due, method, failures, isParked(timer)];
}

function recordOf(copy: ShardCopy, key: string): LiveRow | undefined {
  const value = copy.peek(recordRow(key));
  return value && { key: recordRow(key), value, due: 0 };
}

/**
 * Returns the next records in key order.
 *
 * That differs from the order of their rows, because a row's key is the quoted session key, and the
 * closing quotation mark sorts after a space and `!`:
 *
 *     keys   a      a b    a!     ab
 *     rows   "a b"  "a!"   "a"    "ab"
 *
 * So the scanned rows are sorted again. And if the page is full after `"a b"`, the scan has missed
 * `a`, which the next page would skip.
 */
export function recordsAfter(
  copy: ShardCopy,
  query: Pick<PageQuery, "prefix" | "after" | "limit" | "maxBytes">,
): { rows: LiveRow[]; hasMore: boolean } {
  const { prefix, after, limit, maxBytes } = query;
  const start = rowPrefix(prefix);
  const afterOrder = keyOrder(after);
  let page: OrderedRecord[] = [];
  let bytes = 0;
  let hasMore = false;
  for (const row of copy.scan(rowsOfQuery(query))) {
    if (!row.key.startsWith(start)) break;
    const order = sortable(row.key.slice(0, -1)); // Without the closing quotation mark.
    if (order <= afterOrder) continue;
    bytes += row.key.length + row.value.length;
    page.push({ order, row });
    hasMore = page.length >= limit || bytes >= maxBytes;
    if (hasMore) break;
  }
  const missed = hasMore ? firstMissedRecord(copy, query, page.at(-1)!.row) : undefined;
  // The page then ends with that record, so that it has at most one row more than its limit.
  if (missed !== undefined) page = [...page.filter((it) => it.order < missed.order), missed];
  return { rows: page.sort(byOrder).map((it) => it.row), hasMore };
}

/** A record with its `keyOrder`. */
interface OrderedRecord {
  readonly order: string;
  readonly row: LiveRow;
}

/**
 * Returns the query's first record whose key is before that of `lastScanned`, but its row after.
 */
function firstMissedRecord(
  copy: ShardCopy,
  { prefix, after }: Pick<PageQuery, "prefix" | "after">,
  lastScanned: LiveRow,
): OrderedRecord | undefined {
  const lastKey = sessionOfRow(lastScanned.key)!;
  for (const { index } of lastKey.matchAll(belowQuote)) {
    const key = lastKey.slice(0, index);
    const order = keyOrder(key);
    if (key.length < prefix.length || order <= keyOrder(after)) continue;
    const row = recordOf(copy, key);
    if (row !== undefined) return { order, row };
  }
}
