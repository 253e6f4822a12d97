/** Decides which of the cluster's data a restore replaces, and which it leaves alone. */
import type { RestoredData, RestoreOptions, TableEntry } from "../../../core/mod.ts";
import type { RecordsBlock } from "../../shared/backup/blocks.ts";
import type { RestoreProgress } from "../../shared/backup/progress_record.ts";
import { internalTypes } from "../../shared/shards/internal_types.ts";
import { lastingEntries } from "../../shared/stores/latent_tables.ts";
import { routingTable } from "../../shared/stores/tables.ts";
import type { RestorePlan } from "./restore_plan.ts";
import { readProgress } from "./restore_progress.ts";
import {
  findTarget,
  isHosted,
  listLogs,
  lostShards,
  type Target,
  untilHosted,
} from "./restore_targets.ts";
import type { Run } from "./run.ts";
import { commit } from "./tables.ts";

const storePrefix = "store/";
/** How long the stores may take to read, in ms. */
const storesMs = 120_000;

/** The data that a restore replaces. */
export interface RestoreScope {
  /** True if it also restores stores and cron jobs. */
  readonly isWhole: boolean;
  readonly targets: readonly Target[];
  /** The file's types that no running node hosts. */
  readonly unhosted: readonly string[];
  /** The primary-tier tables, and the latent ones. Some may be empty in the file. */
  readonly tables: readonly string[];
  readonly latent: readonly RecordsBlock[];
  /** The keys of all primary-tier stores, if it is whole. */
  readonly presentRecords: readonly TableEntry[];
  /** The phase of an interrupted run of the same restore, if that had begun to change data. */
  readonly resumes: "loading" | "opening" | undefined;
  /** That run. */
  readonly resumed: RestoreProgress | undefined;
  /** The other unfinished restores. */
  readonly earlier: readonly RestoreProgress[];
  readonly replaced: readonly RestoredData[];
  readonly leftAlone: readonly RestoredData[];
}

/** Finds the scope. Unless it is a dry run, it has the full nodes host the file's internal types. */
export async function findScope(
  run: Run,
  plan: RestorePlan,
  options: RestoreOptions,
): Promise<RestoreScope> {
  const isWhole = options.types === undefined;
  const isEverything = isWhole && !options.stores;
  const unfinished = await readProgress(run);
  const inFile = plan.summary.types.map((it) => it.name);
  const { targets, unhosted } = await findTargets(run, inFile, options);
  const hasLostShards = targets.some((it) => lostShards(it).length > 0);
  const resumed = unfinished.find((it) =>
    isSameRestore(it, plan, isWhole) && !it.hasOnlyStores === !options.stores &&
    // Complete data is loaded again only if some of it is lost since, and may be overwritten.
    !(it.phase === "opening" && hasLostShards && options.overwrite)
  );
  // Nothing else can complete what another restore has half loaded, so it goes back to empty.
  const halfLoaded = unfinished.filter((it) =>
    it.phase === "loading" && isWhole && (options.overwrite || it === resumed)
  );
  for (const type of new Set(isEverything ? halfLoaded.flatMap((it) => it.types) : [])) {
    const target = targets.some((it) => it.shards.type === type)
      ? undefined
      : await findTarget(run, type);
    if (target !== undefined && isHosted(target)) targets.push(target);
  }
  // Without `overwrite`, a store that is empty in the file does not stand in the way.
  const emptied = options.overwrite ? plan.emptyStores : [];
  const tables = [
    ...new Set([
      ...plan.tables,
      ...emptied.filter((it) => it.tier === "primary").map((it) => it.table),
      ...halfLoaded.flatMap((it) => it.tables ?? []),
    ]),
  ];
  const latent = [...plan.latent, ...emptied.filter((it) => it.tier === "latent")];
  const presentRecords = isWhole ? await readStores(run) : [];
  const types = [...inFile, ...targets.map((it) => it.shards.type)];
  const replaced = dataOf(types, [...tables, ...latent.map((it) => it.table)]);
  const present = dataOf(
    await durableLogs(run),
    isWhole ? await storeTables(run, presentRecords) : [],
  );
  return {
    isWhole,
    targets,
    unhosted,
    tables,
    latent,
    presentRecords,
    resumes: resumed && (resumed.phase === "opening" ? "opening" : "loading"),
    resumed,
    earlier: unfinished.filter((it) => it !== resumed),
    replaced,
    leftAlone: present.filter(({ kind, name }) =>
      !replaced.some((it) => it.kind === kind && it.name === name)
    ),
  };
}

/** True if an unfinished restore has begun to load the same part of the same file. */
function isSameRestore(progress: RestoreProgress, plan: RestorePlan, isWhole: boolean): boolean {
  const { id, types } = plan.summary;
  if (plan.image !== undefined || progress.isSuperseded || progress.phase === "closing") {
    return false;
  }
  if (progress.backup !== id || progress.isWhole !== isWhole) return false;
  return isWhole ||
    (progress.types.length === types.length &&
      types.every((it) => progress.types.includes(it.name)));
}

async function findTargets(
  run: Run,
  inFile: readonly string[],
  { types, stores, dryRun }: RestoreOptions,
): Promise<{ targets: Target[]; unhosted: string[] }> {
  const names = new Set(inFile);
  for (const [type, { marker }] of internalTypes) {
    const isEnabled = (await run.engine.read(marker.table)).entries.length > 0;
    // Rows that are newer than the backup would stand for changes that it undoes.
    if (isEnabled && types === undefined && !stores) names.add(type);
    if (isEnabled || !names.has(type)) continue;
    if (dryRun) names.delete(type);
    else await commit(run, [{ ...marker, value: new Uint8Array() }]);
  }
  const found = await Promise.all([...names].map((it) => untilHosted(run, it)));
  return {
    targets: found.filter((it) => it !== undefined),
    unhosted: [...names].filter((_, at) => found[at] === undefined),
  };
}

async function readStores({ engine, signal }: Run): Promise<readonly TableEntry[]> {
  const view = await engine.readTables([storePrefix], () => {}, { signal, timeout: storesMs });
  return view.entries;
}

async function durableLogs(run: Run): Promise<string[]> {
  return (await listLogs(run)).filter((it) => it.durability === "disk").map((it) => it.name);
}

async function storeTables({ spores }: Run, records: readonly TableEntry[]): Promise<string[]> {
  await spores.loaded;
  return [...records, ...lastingEntries(spores)].map((it) => it.table);
}

function dataOf(types: readonly string[], tables: readonly string[]): RestoredData[] {
  const stores = tables.filter((it) => it.startsWith(storePrefix) && it !== routingTable);
  return [
    ...[...new Set(types)].map((name) => ({ kind: "sessions", name } as const)),
    ...[...new Set(stores)].map((
      it,
    ) => ({ kind: "store", name: it.slice(storePrefix.length) } as const)),
  ];
}
