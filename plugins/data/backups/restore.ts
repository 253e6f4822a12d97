/**
 * Restores a backup. It first reads the whole file (restore_plan.ts), finds what that replaces
 * (restore_scope.ts), and checks every host (restore_checks.ts). Only then does it change anything.
 */
import {
  type Backups,
  codeOf,
  forEachConcurrently,
  MycnetError,
  type RestoreOptions,
  type RestoreReport,
  textOf,
} from "../../../core/mod.ts";
import { type FileBlock, readBlocks } from "../../shared/backup/file.ts";
import { isHalfLoaded } from "../../shared/backup/progress_record.ts";
import { endRebuild, readRebuild } from "../../shared/backup/rebuild_record.ts";
import { cronPaused } from "../../shared/coordination/cron_records.ts";
import { Checklist } from "./checklist.ts";
import { findLosses, resumeWaiting, typesIn } from "./losses.ts";
import { raiseNumbers } from "./numbers.ts";
import { Precautions, separatedTypes } from "./partial_restore.ts";
import { checkRestore, hasData } from "./restore_checks.ts";
import { checkSelection, planRestore, type RestorePlan, selectTypes } from "./restore_plan.ts";
import { checkNotInterrupted } from "./restore_progress.ts";
import { Restore, type RestoreParts } from "./restore_run.ts";
import { findScope } from "./restore_scope.ts";
import { lostShards } from "./restore_targets.ts";
import { type BackupDependencies, findTypes, type Run, type RunOptions, startRun } from "./run.ts";
import { commit } from "./tables.ts";

const concurrentShards = 32;

/** See `Backups.restore`. */
export async function restoreBackup(
  dependencies: BackupDependencies,
  open: Parameters<Backups["restore"]>[0],
  options: RestoreOptions & RunOptions,
): Promise<RestoreReport> {
  checkSelection(options);
  const read = async () => readBlocks(await open(), "the file", dependencies.host);
  const [newComparison] = dependencies.comparisons;
  const plan = await planRestore(await read(), options, newComparison).catch(explainMissingKey);
  await using run = await startRun(
    dependencies,
    options.dryRun ? "dry run of a restore" : "restore",
    options,
  );
  if (options.lost) return await restoreLost(run, plan, read, options);
  const report = await restorePlan(run, plan, read, options);
  const isEverything = options.types === undefined && !options.stores;
  if (isEverything && !options.dryRun) await commit(run, [endRebuild([])]);
  return report;
}

async function restoreLost(
  run: Run,
  plan: RestorePlan,
  read: () => Promise<AsyncIterable<FileBlock>>,
  options: RestoreOptions,
): Promise<RestoreReport> {
  const losses = await findLosses(run, plan.summary, options.lostNodes ?? []);
  const types = typesIn(losses, "lost");
  const selection = { ...options, types, overwrite: true };
  const report = await restorePlan(run, selectTypes(plan, types), read, selection);
  const warnings = [...report.warnings, ...losses.warnings];
  const unavailable = typesIn(losses, "blocked");
  if (options.dryRun) return { ...report, warnings, unavailable };

  await resumeWaiting(run, losses);
  const isRebuilt = await readRebuild(run.engine, run.host.wallTime(), run.signal);
  await commit(run, [endRebuild(typesIn(losses, "unhosted").filter(isRebuilt))]);
  for (const { type, warning } of await findOutages(run, typesIn(losses, "intact", "lost"))) {
    unavailable.push(type);
    warnings.push(warning);
  }
  return { ...report, warnings, unavailable };
}

async function restorePlan(
  run: Run,
  plan: RestorePlan,
  read: () => Promise<AsyncIterable<FileBlock>>,
  options: RestoreOptions,
): Promise<RestoreReport> {
  const { dryRun = false } = options;
  const checklist = new Checklist(dryRun, run.signal);
  checklist.pass("the file", "it is whole");
  const scope = await findScope(run, plan, options);
  await checkRestore(run, checklist, plan, scope, options);
  const precautions = new Precautions(run, plan, scope, await separatedTypes(run, plan, scope));
  const parts = { run, plan, scope, precautions, options };
  const warnings = scopeWarnings(parts);
  if (dryRun) {
    if (checklist.checks.every((it) => it.outcome !== "failed")) await precautions.compare();
  } else if (scope.isWhole || scope.targets.length > 0) {
    const restoring = plan.image ? restoreSession(parts) : new Restore(parts).perform(read);
    warnings.push(...await restoring);
    const { id: backup, cluster, takenAt } = plan.summary;
    run.host.log.info("Restored a backup.", { backup, cluster, takenAt, types: options.types });
  }
  warnings.push(...precautions.warnings());
  const { replaced, leftAlone } = scope;
  return { ...plan.summary, checks: checklist.checks, replaced, leftAlone, warnings };
}

/** See `Backups.unpause`. */
export async function unpause(
  dependencies: BackupDependencies,
  options: RunOptions,
): Promise<void> {
  await using run = await startRun(dependencies, "restore", options);
  await checkNotInterrupted(run);
  for (const shards of (await findTypes(run)).types) await shards.askAll("unpause", null);
  await commit(run, [cronPaused]);
}

/** The operator's shell often has the key, so the error says where it is needed. */
function explainMissingKey(cause: unknown): never {
  if (codeOf(cause) !== "state_key_missing") throw cause;
  throw new MycnetError("state_key_missing", `on the node that restores, ${textOf(cause)}`, {
    cause,
    remedy: "Restart that node with the backup's key in MYCNET_STATE_KEY_PATH, after its own key.",
  });
}

/** Names what the restore replaces beyond the data that the file has and the cluster serves. */
function scopeWarnings({ plan, scope, options }: RestoreParts): string[] {
  const warnings: string[] = [];
  for (const target of plan.image || !options.overwrite ? [] : scope.targets) {
    const { type } = target.shards;
    const lost = lostShards(target);
    if (lost.length > 0) {
      warnings.push(
        `The lost copies of these shards of "${type}" are given up: ${lost.join(", ")}.`,
      );
    }
    if (isHalfLoaded(scope.earlier, type) && !plan.summary.types.some((it) => it.name === type)) {
      warnings.push(
        `"${type}" is emptied: an interrupted restore has left it incomplete, and this file lacks it.`,
      );
    }
  }
  return warnings;
}

async function restoreSession(
  { run, plan, scope, precautions, options: { overwrite = false } }: RestoreParts,
): Promise<string[]> {
  const [{ shards }] = scope.targets;
  const image = plan.image!;
  const [key] = image;
  const warnings = await raiseNumbers(run, plan);
  await commit(run, await precautions.writes());
  const input = { id: run.host.id(), key, image, results: plan.results, overwrite };
  const existed = await shards.ask(shards.shardOf(key), "replace", input);
  if (existed && !overwrite) {
    throw hasData(`"${shards.type}" has the session ${JSON.stringify(key)}`);
  }
  return warnings;
}

/** A type that does not answer. */
interface Outage {
  readonly type: string;
  readonly warning: string;
}

/** Asks every shard of these types, for as long as a failover may take. */
async function findOutages(run: Run, types: readonly string[]): Promise<Outage[]> {
  const outages = await Promise.all(types.map((type) => findOutage(run, type)));
  return outages.filter((it) => it !== undefined);
}

async function findOutage(run: Run, type: string): Promise<Outage | undefined> {
  try {
    const shards = await run.open(type);
    await forEachConcurrently(
      shards.all,
      concurrentShards,
      (it) => shards.ask(it, "isEmpty", null),
    );
    return undefined;
  } catch (error) {
    run.signal.throwIfAborted();
    const warning = `"${type}" stays unavailable: ${textOf(error)}. If it has too few copies, ` +
      "start your program on another host.";
    return { type, warning };
  }
}
