/**
 * Keeps reads from returning a store's keys whose time to live has passed. Their deletion can be
 * late, for example while the sweeper's node is being replaced.
 */
import {
  forEachConcurrently,
  type TableEntry,
  type TableQuery,
  type TableView,
} from "../../../core/mod.ts";
import { decodeExpiry, expiryKey, expiryTable } from "../../shared/coordination/expiry_records.ts";
import type { ClusterClock } from "../../shared/node/cluster_clock.ts";
import { storeTable } from "../../shared/stores/tables.ts";

/** Expiry records that are read from etcd at a time. */
const concurrentReads = 32;
/** Up to this many expiry records are read from etcd in one request, instead of one for each key. */
const maxListedRecords = 256;
const storePrefix = storeTable("");

/** The clock by which keys expire. */
export type ExpiryClock = Pick<ClusterClock, "agreedTime" | "confirm">;

/** The tables of a Raft member. */
interface LocalTables {
  get(table: string, key: string): TableEntry | undefined;
  query(table: string, query: TableQuery): readonly TableEntry[];
}

/** Reads the tables of etcd. */
type ReadTable = (table: string, query: TableQuery) => Promise<TableView>;

/** Returns a key of a Raft member, unless it has expired. */
export function getUnexpired(
  tables: LocalTables,
  clock: ExpiryClock,
  table: string,
  key: string,
): TableEntry | undefined {
  const entry = tables.get(table, key);
  if (entry === undefined || !mayExpire(tables, table)) return entry;
  const record = tables.get(expiryTable, expiryKey(table, key));
  return hasExpired(entry, record, clock) ? undefined : entry;
}

/** Returns the unexpired keys of a Raft member that a query selects. */
export function queryUnexpired(
  tables: LocalTables,
  clock: ExpiryClock,
  table: string,
  query: TableQuery,
): readonly TableEntry[] {
  if (!mayExpire(tables, table)) return tables.query(table, query);
  // A short page means the end, so expired keys are made up for.
  for (let { limit } = query;; limit = 2 * limit!) {
    const entries = tables.query(table, { ...query, limit });
    const live = entries.filter((it) =>
      !hasExpired(it, tables.get(expiryTable, expiryKey(table, it.key)), clock)
    );
    if (isWholePage(query, limit, entries, live)) return live.slice(0, query.limit);
  }
}

/** Like {@linkcode queryUnexpired}, for etcd, which leaves the judging to the reader. */
export async function readUnexpired(
  read: ReadTable,
  clock: ExpiryClock,
  table: string,
  query: TableQuery,
): Promise<TableView> {
  if (!table.startsWith(storePrefix)) return await read(table, query);
  // The records come first: a key that is deleted with its record in between must not look permanent.
  const ofKey = query.key === undefined ? undefined : expiryKey(table, query.key);
  const first = await read(expiryTable, { key: ofKey, order: "key", limit: maxListedRecords });
  const records = new Map(first.entries.map((it) => [it.key, it]));
  for (let { limit } = query;; limit = 2 * limit!) {
    const { revision, entries } = await read(table, { ...query, limit });
    const unknown = first.entries.length < maxListedRecords ? [] : entries;
    await forEachConcurrently(unknown, concurrentReads, async (it) => {
      const { entries: [record] } = await read(expiryTable, { key: expiryKey(table, it.key) });
      if (record !== undefined) records.set(record.key, record);
    });
    const live = records.size === 0
      ? entries
      : entries.filter((it) => !hasExpired(it, records.get(expiryKey(table, it.key)), clock));
    if (isWholePage(query, limit, entries, live)) {
      return { revision, entries: live.slice(0, query.limit) };
    }
  }
}

function mayExpire(tables: LocalTables, table: string): boolean {
  return table.startsWith(storePrefix) && tables.query(expiryTable, { limit: 1 }).length > 0;
}

function hasExpired(
  entry: TableEntry,
  record: TableEntry | undefined,
  clock: ExpiryClock,
): boolean {
  if (record?.revision !== entry.revision) return false;
  const at = decodeExpiry(record.value)?.at ?? Infinity;
  return at <= clock.agreedTime() && clock.confirm();
}

function isWholePage(
  { limit: wanted = Infinity }: TableQuery,
  asked: number | undefined,
  entries: readonly TableEntry[],
  live: readonly TableEntry[],
): boolean {
  return live.length >= wanted || entries.length !== asked;
}
