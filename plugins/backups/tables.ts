/** Backs up and restores stores, cron jobs and routing rules. */
import type { TableEntry, TableWrite } from "../../core/contracts/coordination.ts";
import type { StoreEngine } from "../../core/contracts/shared_stores.ts";
import type { Spores } from "../../core/contracts/spores.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import { blockBytes, type RecordImage, type RecordsBlock } from "../shared/backup/blocks.ts";
import { cronTable } from "../shared/coordination/cron_records.ts";
import {
  decodeExpiry,
  expiryKey,
  expiryTable,
  expiryWrite,
} from "../shared/coordination/expiry_records.ts";
import { lastingEntries, LatentTables } from "../shared/coordination/latent_tables.ts";
import type { Run } from "./run.ts";

/** The prefixes of the coordination tables that a backup reads. */
export const backedUpTables: readonly string[] = ["store/", expiryTable, cronTable];
/** The records in one transaction. Each may take two of etcd's 128 operations. */
const batchRecords = 60;
const timeout = 30_000;

/** A table of either tier. */
export type TableName = Pick<RecordsBlock, "tier" | "table">;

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
  tier: TableName["tier"],
  entries: readonly T[],
  imageOf: (entry: T) => RecordImage,
): Generator<RecordsBlock> {
  for (const [table, own] of Map.groupBy(entries, (it) => it.table)) {
    for (const records of batches(own.map(imageOf), Infinity)) {
      yield { kind: "records", tier, table, records };
    }
  }
}

function* batches(records: readonly RecordImage[], most: number): Generator<RecordImage[]> {
  let [batch, bytes] = [[] as RecordImage[], 0];
  for (const record of records) {
    bytes += record[0].length + record[1].length;
    if (batch.push(record) < most && bytes < blockBytes) continue;
    yield batch;
    [batch, bytes] = [[], 0];
  }
  if (batch.length > 0) yield batch;
}

/** Commits writes. @throws `lease_lost` if the run no longer has its lock. */
export async function commit(run: Run, then: readonly TableWrite[]): Promise<void> {
  const { held } = await run.engine.commit({ if: [run.lock.record], then }, { timeout });
  if (held) return;
  throw new MycnetError("lease_lost", "the restore has lost its lock", { remedy: "Run it again." });
}

/** Checks whether a store has a key. Cron jobs do not count: every program registers its own. */
export async function hasRecords(run: Run, name: TableName): Promise<boolean> {
  return (await firstKeys(run, name, 1)).length > 0;
}

/** Deletes all keys of a store. */
export async function clearTable(run: Run, name: TableName): Promise<void> {
  for (let keys: string[] = [];;) {
    keys = await firstKeys(run, name, batchRecords, keys.at(-1));
    if (keys.length === 0) return;
    await write(run, name, keys.map((key) => ({ table: name.table, key })));
  }
}

/** Writes the records of a block. */
export async function loadRecords(run: Run, block: RecordsBlock): Promise<void> {
  const { table } = block;
  for (const records of batches(block.records, batchRecords)) {
    const writes = records.flatMap(([key, value, at]): TableWrite[] => [
      { table, key, value: new Uint8Array(value) },
      ...at === undefined ? [] : [expiryWrite({ table, key, at })],
    ]);
    await write(run, block, writes);
  }
}

async function firstKeys(
  run: Run,
  { tier, table }: TableName,
  limit: number,
  after?: string,
): Promise<string[]> {
  if (table === cronTable) return [];
  const engine: StoreEngine = tier === "latent" ? latentOf(run) : run.engine;
  const { entries } = await engine.read(table, { order: "key", after, limit, timeout });
  return entries.map((it) => it.key);
}

async function write(run: Run, { tier }: TableName, then: TableWrite[]): Promise<void> {
  run.signal.throwIfAborted();
  if (tier === "primary") return await commit(run, then);
  await latentOf(run).commit({ then });
  await run.host.sleep(1, run.signal); // Signing blocks the event loop.
}

function latentOf({ host, spores }: Run): LatentTables {
  return new LatentTables(host, spores, false);
}
