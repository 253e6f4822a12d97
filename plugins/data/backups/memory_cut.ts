/**
 * Fixes a point in time without a write, for a cluster whose disks are full.
 *
 * 1. Every primary stops applying new entries, and takes its committed state as the cut.
 * 2. Once all have done so, the revision of the coordination store is fixed.
 * 3. Every primary confirms that it has applied nothing since.
 *
 * So the cut is the state of the cluster at step 2. A backup cannot confirm a term while its entries
 * wait for room, so the terms are compared with the shards' records of that revision instead.
 */
import { shardsTable, type TableEntry } from "../../../core/mod.ts";
import { tryDecode } from "../../shared/encoding/decoding.ts";
import { shardKey } from "../../shared/shards/layout.ts";
import type { ShardRequests } from "../shards/requests/requests.ts";
import type { TypeShards } from "../shards/requests/type_shards.ts";
import { type BackupRun, findTypes } from "./run.ts";

/** How long shards get to leave a host whose disk is full, in ms. */
const moveMs = 6000;
const pauseMs = 500;

/** What a cut covers, and where it is kept. */
export interface CutPlan {
  /** The names of all replication logs. */
  readonly logs: readonly string[];
  readonly types: readonly TypeShards[];
  /** The durable logs that no node hosts any more. */
  readonly retired: readonly string[];
  /** True if the cluster cannot store the backup's lock, or the cut of some shard. */
  readonly isInMemory: boolean;
}

/** Finds the types, and whether their shards take writes. */
export async function planCut(run: BackupRun): Promise<CutPlan> {
  const { host, signal } = run;
  const untilMs = host.now() + moveMs;
  let isInMemory = run.lock === undefined;
  const found = await findTypes(run, async (shards) => {
    while (!await takesWrites(shards) && !isInMemory) {
      isInMemory = host.now() >= untilMs;
      await host.sleep(pauseMs, signal);
    }
  });
  return { ...found, isInMemory };
}

async function takesWrites(shards: TypeShards): Promise<boolean> {
  return (await shards.askAll("takesWrites", null)).every(Boolean);
}

/** Throws unless the shards of a type were held by the primaries that their records name. */
export function checkTerms(
  { type, layout }: TypeShards,
  held: readonly ReturnType<ShardRequests["hold"]>[],
  entries: readonly TableEntry[],
): void {
  const records = new Map(
    entries.filter((it) => it.table === shardsTable).map((it) => [it.key, it.value]),
  );
  held.forEach(({ epoch }, shard) => {
    const record = records.get(shardKey(type, layout, shard));
    if (record !== undefined && Object(tryDecode(record)).epoch === epoch) return;
    throw new Error(`shard ${shard} of "${type}" has moved`);
  });
}
