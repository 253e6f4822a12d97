/**
 * Fixes one point in time across all shards and the coordination store.
 *
 * 1. Every primary marks the end of its log, and holds back the effects of all later entries.
 * 2. Once all have done so, the revision of the coordination store is fixed.
 * 3. Every primary releases, and confirms its term and that it has held without a break.
 *
 * All that anybody had seen by step 2 precedes the marks, and nothing before a mark can depend on
 * anything later. So the cut is consistent. A prepared transaction counts as committed if its
 * decision is in the cut, and is left out otherwise.
 *
 * The marks are writes. memory_cut.ts does without them.
 */
import {
  backOff,
  hasTrait,
  MycnetError,
  shardsTable,
  type TableEntry,
  textOf,
} from "../../../core/mod.ts";
import { transactionsTable } from "../../shared/backup/records.ts";
import { tryDecode } from "../../shared/encoding/decoding.ts";
import type { TypeShards } from "../shards/requests/type_shards.ts";
import type { Cut } from "../shards/store/mod.ts";
import { checkTerms, type CutPlan, planCut } from "./memory_cut.ts";
import type { BackupRun } from "./run.ts";
import { backedUpTables } from "./tables.ts";

/** The longest pause of writes in each attempt, in ms. Distant datacenters need the later ones. */
const holdsMs = [90, 90, 90, 250, 250, 500, 500, 1000, 1000, 2000, 2000, 2000];
const retries = { initial: 100, cap: 2000, least: 0.5 };
/** How long the stores may take to read, in ms. Writes do not wait for that. */
const storesMs = 60_000;

/** The cluster at one point in time. */
export interface ClusterCut {
  readonly id: Cut;
  /** True if the shards could not store the cut. */
  readonly isInMemory: boolean;
  /** The types that it leaves out, because no node hosts them any more. */
  readonly retired: readonly string[];
  readonly takenAt: number;
  readonly entries: readonly TableEntry[];
  /** Each type, with the prepared transactions that each shard has to count as committed. */
  readonly types: readonly { readonly shards: TypeShards; readonly committed: string[][] }[];
}

/** Takes a cut. The shards keep it until they are told to end it, or the run's lock is gone. */
export async function takeCut(run: BackupRun): Promise<ClusterCut> {
  // No lock has a negative epoch.
  const runId = run.lock?.epoch ?? -Math.ceil(run.host.random() * Number.MAX_SAFE_INTEGER);
  for (let attempt = 0;; attempt++) {
    const plan = await planCut(run);
    try {
      return await tryCut(run, { run: runId, attempt }, plan);
    } catch (cause) {
      run.signal.throwIfAborted();
      if (hasTrait(cause, "needsOperator", "plugin_missing")) throw cause;
      if (attempt === holdsMs.length - 1) {
        const message = `no point in time was found in ${attempt + 1} attempts: ${textOf(cause)}`;
        const remedy = "Check `mycnet status`, and take the backup again.";
        throw new MycnetError("unavailable", message, { cause, remedy });
      }
    }
    await backOff(run.host, retries, attempt, run.signal);
  }
}

async function tryCut(
  { host, engine, signal }: BackupRun,
  id: Cut,
  { logs, types, retired, isInMemory }: CutPlan,
): Promise<ClusterCut> {
  const { attempt } = id;
  const hold = isInMemory ? "holdInMemory" : "hold";
  const holdMs = holdsMs[attempt];
  const startMs = host.now();
  const held = await Promise.all(types.map((it) => it.askAllOnce(hold, { ...id, holdMs })));
  const takenAt = host.wallTime();
  const { promise: pinned, resolve: onPinned } = Promise.withResolvers<void>();
  const tables = [...backedUpTables, transactionsTable, shardsTable];
  const [{ entries }] = await Promise.all([
    engine.readTables(tables, onPinned, { signal, timeout: storesMs }),
    pinned.then(() => Promise.all(types.map((it) => it.askAllOnce("release", id)))),
  ]);
  if (isInMemory) types.forEach((it, at) => checkTerms(it, held[at], entries));
  const decided = new Set(held.flat().flatMap((it) => it.decided));
  for (const { table, key, value } of entries) {
    const log = table === shardsTable ? /^(.*)\/[\d.]+$/.exec(key)?.[1] : undefined;
    if (log !== undefined && !logs.includes(log)) throw new Error(`"${log}" was being created`);
    if (table === transactionsTable && Object(tryDecode(value)).state === "committed") {
      decided.add(key);
    }
  }
  host.log.debug("Fixed the point in time of a backup.", { attempt, ms: host.now() - startMs });
  const committed = held.map((all) => all.map((it) => it.prepared.filter((id) => decided.has(id))));
  return {
    id,
    isInMemory,
    retired,
    takenAt,
    entries,
    types: types.map((shards, at) => ({ shards, committed: committed[at] })),
  };
}
