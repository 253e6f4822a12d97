/** Backs up and restores stores, cron jobs and routing rules. */
import { MycnetError, type Spores, type TableEntry, type TableWrite } from "../../../core/mod.ts";
import { blockBytes, type RecordImage, type RecordsBlock } from "../../shared/backup/blocks.ts";
import {
  type Period,
  periodFromTuple,
  type PeriodTuple,
  undonePeriods,
} from "../shared/partial_restores.ts";
import { cronTable } from "../../shared/coordination/cron_records.ts";
import {
  decodeExpiry,
  expiryKey,
  expiryTable,
  expiryWrite,
} from "../../shared/coordination/expiry_records.ts";
import { lastingEntries } from "../../shared/stores/latent_tables.ts";
import { tryDecode } from "../../shared/encoding/decoding.ts";
import type { BackupRun, Run } from "./run.ts";

/** The prefixes of the coordination tables that a backup reads. */
export const backedUpTables: readonly string[] = ["store/", expiryTable, cronTable];
/** The records in one transaction. Each may take two of etcd's 128 operations. */
const batchRecords = 60;
/** Their size, in bytes. On a slow network, larger transactions time out. */
const batchBytes = 32 * 1024;
const timeout = 30_000;
/** The record of scheduled backups. If it went back, one would start at once and delete the oldest. */
const ownJobKey = "job:mycnet.backups";

/** Returns the blocks of some coordination entries, and of this node's latent stores. */
export function recordBlocks(entries: readonly TableEntry[], spores: Spores): RecordsBlock[] {
  const expiries = new Map(
    entries.filter((it) => it.table === expiryTable).map((it) => [it.key, it]),
  );
  const withExpiry = ({ table, key, value, revision }: TableEntry): RecordImage => {
    const expiry = expiries.size === 0 ? undefined : expiries.get(expiryKey(table, key));
    const at = expiry?.revision === revision ? decodeExpiry(expiry.value)?.at : undefined;
    return at === undefined ? [key, value] : [key, value, at];
  };
  const lasting = entries.filter(({ table, key, session }) =>
    session === 0 && (table.startsWith("store/") || (table === cronTable && key.startsWith("job:")))
  );
  return [
    ...blocksOf("primary", lasting, withExpiry),
    ...blocksOf("latent", lastingEntries(spores), ({ key, value }) => [key, value]),
  ];
}

function* blocksOf<T extends { readonly table: string }>(
  tier: RecordsBlock["tier"],
  entries: readonly T[],
  imageOf: (entry: T) => RecordImage,
): Generator<RecordsBlock> {
  for (const [table, own] of Map.groupBy(entries, (it) => it.table)) {
    for (const records of batches(own.map(imageOf), Infinity, blockBytes)) {
      yield { kind: "records", tier, table, records };
    }
  }
}

function* batches(
  records: readonly RecordImage[],
  most: number,
  mostBytes: number,
): Generator<RecordImage[]> {
  let [batch, bytes] = [[] as RecordImage[], 0];
  for (const record of records) {
    bytes += record[0].length + record[1].length;
    if (batch.push(record) < most && bytes < mostBytes) continue;
    yield batch;
    [batch, bytes] = [[], 0];
  }
  if (batch.length > 0) yield batch;
}

/** Reads and decodes one record of this plugin. */
export async function readRecord(
  { engine, signal }: BackupRun,
  { table, key }: TableWrite,
): Promise<unknown> {
  const { entries: [entry] } = await engine.read(table, { key, signal });
  return entry && tryDecode(entry.value);
}

/** Reads the periods whose changes to some sessions a restore has undone. */
export async function readUndonePeriods(run: BackupRun): Promise<readonly Period[]> {
  const tuples = await readRecord(run, undonePeriods) as PeriodTuple[] | undefined;
  return tuples?.map(periodFromTuple) ?? [];
}

/** Commits writes. @throws `lease_lost` if the run no longer has its lock. */
export async function commit(run: Run, then: readonly TableWrite[]): Promise<void> {
  const { held } = await run.engine.commit({ if: [run.lock.record], then }, { timeout });
  if (held) return;
  throw new MycnetError("lease_lost", "the restore has lost its lock", { remedy: "Run it again." });
}

/** Checks whether a store has a key. Cron jobs do not count: every program registers its own. */
export async function hasRecords(run: Run, table: string): Promise<boolean> {
  return (await firstKeys(run, table, 1)).length > 0;
}

/** Deletes all keys of a store. */
export async function clearTable(run: Run, table: string): Promise<void> {
  for (let keys: string[] = [];;) {
    keys = await firstKeys(run, table, batchRecords, keys.at(-1));
    if (keys.length === 0) return;
    await write(run, keys.map((key) => ({ table, key })));
  }
}

/** Writes the records of a primary-tier block. */
export async function loadRecords(run: Run, block: RecordsBlock): Promise<void> {
  const { table } = block;
  const wanted = block.records.filter(([key]) => table !== cronTable || key !== ownJobKey);
  for (const records of batches(wanted, batchRecords, batchBytes)) {
    const writes = records.flatMap(([key, value, at]): TableWrite[] => [
      { table, key, value: new Uint8Array(value) },
      ...at === undefined ? [] : [expiryWrite({ table, key, at })],
    ]);
    await write(run, writes);
  }
}

async function firstKeys(
  run: Run,
  table: string,
  limit: number,
  after?: string,
): Promise<string[]> {
  if (table === cronTable) return [];
  const { entries } = await run.engine.read(table, { order: "key", after, limit, timeout });
  return entries.map((it) => it.key);
}

async function write(run: Run, then: TableWrite[]): Promise<void> {
  run.signal.throwIfAborted();
  await commit(run, then);
}
