/** Checks everything that can be known of a restore before it changes anything. */
import {
  codeOf,
  forEachConcurrently,
  MycnetError,
  type RestoreOptions,
} from "../../../core/mod.ts";
import { internalTypes, rowsAreLinked } from "../../shared/shards/internal_types.ts";
import type { Checklist } from "./checklist.ts";
import { checkLatentRoom, latentKeys } from "./latent.ts";
import type { RestorePlan } from "./restore_plan.ts";
import { checkNotInterrupted, scopeLabel } from "./restore_progress.ts";
import { checkDisks, checkStoreQuota } from "./restore_room.ts";
import type { RestoreScope } from "./restore_scope.ts";
import { lostShards, type Target } from "./restore_targets.ts";
import type { Run } from "./run.ts";
import { hasRecords } from "./tables.ts";

const concurrentShards = 32;

/** Runs all checks of a restore. */
export async function checkRestore(
  run: Run,
  checks: Checklist,
  plan: RestorePlan,
  scope: RestoreScope,
  options: RestoreOptions,
): Promise<void> {
  for (const type of scope.unhosted) {
    const message = `the backup has the type "${type}", but no node hosts it`;
    const remedy = "Start the program that hosts it, or restore other types with --type.";
    checks.fail(`hosts of "${type}"`, "not_found", message, remedy);
  }
  // The data is complete, and only has to be opened.
  if (scope.resumes === "opening") return;
  for (const target of scope.targets) {
    checkShardCount(checks, plan, target);
    const hosts = target.hosts.filter((it) => !options.lostNodes?.includes(it.node));
    checkHosts(checks, plan, { ...target, hosts });
  }
  if (plan.image !== undefined) return await checkSession(run, checks, plan, scope, options);
  checkInterrupted(checks, scope, options);
  if (scope.resumes === undefined) {
    await checks.run("the present data", () => checkPresentData(run, scope, options));
  }
  await checkDisks(checks, plan, scope.targets);
  if (!scope.isWhole) return;
  // Only Raft has a history, and a quota.
  if ((await run.engine.status()).history !== undefined) {
    const staying = scope.presentRecords.filter((it) => !scope.tables.includes(it.table));
    checkStoreQuota(checks, plan, staying);
  }
  await checks.run("room for the latent stores", async () => {
    await checkLatentRoom(run, scope.latent);
    return "they fit one writer's quota";
  });
}

/**
 * Waits until every shard answers that is not lost.
 * @throws `already_exists` if there is data, and it may not be replaced.
 */
export async function checkPresentData(
  run: Run,
  { targets, tables, latent }: RestoreScope,
  { overwrite }: RestoreOptions,
): Promise<string> {
  for (const target of targets) {
    const { shards, shards: { type } } = target;
    const lost = overwrite ? lostShards(target) : [];
    await forEachConcurrently(shards.all, concurrentShards, async (shard) => {
      if (lost.includes(shard)) return;
      const isEmpty = await shards.ask(shard, "isEmpty", null).catch(explainLoss(target, shard));
      if (isEmpty || overwrite) return;
      const nouns = internalTypes.get(type)?.nouns;
      throw hasData(nouns ? `a ${nouns.group} has ${nouns.items}` : `"${type}" has sessions`);
    });
  }
  if (overwrite) return "it may be replaced";
  for (const table of tables) {
    if (await hasRecords(run, table)) throw hasData(`${table} has keys`);
  }
  const [key] = await latentKeys(run, latent);
  if (key !== undefined) throw hasData(`${key.table} has keys`);
  return "there is none to replace";
}

/** Returns the error for data that only `overwrite` may replace. */
export function hasData(what: string): MycnetError {
  return new MycnetError("already_exists", `the restore would overwrite data: ${what}`, {
    remedy: "Nothing was changed. To replace it with the backup's, add --overwrite.",
  });
}

/** Returns a handler for a shard that has not answered in the time that a restart takes. */
function explainLoss(target: Target, shard: number): (cause: unknown) => never {
  return (cause) => {
    const lost = lostShards(target);
    if (!lost.includes(shard) || codeOf(cause) === "cancelled") throw cause;
    const message = `these shards of "${target.shards.type}" have no working copy: ` +
      lost.join(", ");
    const remedy =
      "Nothing was changed. Start their hosts, or restore the whole type with --overwrite.";
    throw new MycnetError("unavailable", message, { cause, remedy });
  };
}

function checkShardCount(checks: Checklist, plan: RestorePlan, { shards }: Target): void {
  const { type, all } = shards;
  const needed = plan.comparisons.get(type)?.shards ?? all.length;
  if (needed === all.length) return;
  const message =
    `the backup has "${type}" in ${needed} shards, but it is hosted with ${all.length}`;
  const remedy = `Stop hosting it, run \`mycnet sessions drop ${type}\`, and host it with ` +
    `shards: ${needed}. Or restore other types with --type.`;
  checks.fail(`shards of "${type}"`, "conflict", message, remedy);
}

/** One host that reads the file's states is enough, because shards move to it when they must. */
function checkHosts(checks: Checklist, plan: RestorePlan, { shards, status, hosts }: Target): void {
  const { type } = shards;
  if (status.durability === "memory") {
    checks.unknown(`durability of "${type}"`, "it is kept in memory, so a restart loses it again");
  }
  const needed = plan.contents.get(type)?.stateVersion ?? 0;
  const versions = hosts.filter((it) => it.isRunning).map((it) => it.facts?.stateVersion ?? needed);
  const highest = Math.max(...versions);
  if (highest < needed) {
    const message = `the backup has "${type}" at stateVersion ${needed}, but its hosts read only ` +
      `up to ${highest}`;
    const remedy = "Deploy the program that wrote the backup first, or restore an earlier one.";
    return checks.fail(`stateVersion of "${type}"`, "format_too_new", message, remedy);
  }
  for (const { node, facts, problem } of hosts) {
    const subject = `"${type}" on "${node}"`;
    if (facts === undefined) checks.unknown(subject, problem!);
    else if (facts.stateVersion >= needed) checks.pass(subject, "it reads the backup's states");
    else {checks.unknown(
        subject,
        `it has stateVersion ${facts.stateVersion}, and leaves newer states to other hosts`,
      );}
  }
}

function checkInterrupted(checks: Checklist, scope: RestoreScope, options: RestoreOptions): void {
  for (const progress of options.overwrite ? [] : scope.earlier) {
    const isCovered = (progress.isWhole && scope.isWhole) ||
      scope.targets.some((it) => progress.types.includes(it.shards.type));
    if (!isCovered || progress.phase === "closing") continue;
    const message = `a restore of ${
      scopeLabel(progress)
    } was interrupted (backup ${progress.backup})`;
    const remedy = progress.isSuperseded
      ? "To replace the present data, add --overwrite."
      : "Run that restore again, or add --overwrite to replace what it has loaded.";
    checks.fail("an earlier restore", "conflict", message, remedy);
  }
}

async function checkSession(
  run: Run,
  checks: Checklist,
  { image }: RestorePlan,
  { targets: [target] }: RestoreScope,
  { overwrite }: RestoreOptions,
): Promise<void> {
  if (target === undefined) return;
  const { shards } = target;
  const [key] = image!;
  await checks.run("the present session", async () => {
    await checkNotInterrupted(run, shards.type);
    const shard = shards.shardOf(key);
    if (await shards.ask(shard, "hasEngine", null).catch(explainLoss(target, shard))) {
      throw rowsAreLinked(shards.type);
    }
    if (overwrite) return "it may be replaced";
    if (await shards.ask(shard, "get", { key }) === null) return "there is none to replace";
    throw hasData(`"${shards.type}" has the session ${JSON.stringify(key)}`);
  });
}
