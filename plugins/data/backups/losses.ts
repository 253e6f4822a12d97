/**
 * Finds what a cluster has lost, for a restore that must not take surviving data back in time.
 *
 * A type is restored wholly or not at all, because its undelivered messages and unique indexes span
 * its shards. If only some shards are gone, the operator has to choose.
 */
import { type BackupSummary, shardsTable } from "../../../core/mod.ts";
import type { RestoreProgress } from "../../shared/backup/progress_record.ts";
import type { ShardCopies, SurveyedLog } from "../../shared/shards/copy_survey.ts";
import { internalTypes } from "../../shared/shards/internal_types.ts";
import { isOwnBackup } from "./own_backups.ts";
import { mayHaveData } from "./partial_restore.ts";
import { readProgress } from "./restore_progress.ts";
import { findTarget, listLogs, lostShards, needsOperator, type Target } from "./restore_targets.ts";
import type { Run } from "./run.ts";

/** How long hosts get to correct the shard records of a restored Raft state, in ms. */
const settleMs = 5000;
/** How long they get to create the records that it lacks, in ms. */
const creationMs = 30_000;
const pollMs = 500;

/** What has become of one type. */
export interface TypeLoss {
  readonly type: string;
  /**
   * - `lost`: nothing is left of it.
   * - `unhosted`: the cluster has no records of it.
   * - `blocked`: it stays unavailable until the operator decides.
   */
  readonly state: "intact" | "lost" | "unhosted" | "blocked";
  /** The shards that wait for a lost node, although they have a copy on a running one. */
  readonly waitingShards?: readonly number[];
  readonly warning?: string;
}

/** What has become of the cluster's data. */
export interface Losses {
  readonly types: readonly TypeLoss[];
  readonly warnings: readonly string[];
}

/** Compares the cluster with a file. It changes nothing. */
export async function findLosses(
  run: Run,
  file: BackupSummary,
  lostNodes: readonly string[],
): Promise<Losses> {
  await run.host.sleep(settleMs, run.signal);
  const unfinished = await readProgress(run);
  const finding = file.types.map(async ({ name: type, sessions }): Promise<TypeLoss> => {
    if (unfinished.some((it) => awaitsFile(it, file, type))) return { type, state: "lost" };
    return await findLoss(run, type, sessions, lostNodes);
  });
  const types = [...await Promise.all(finding), ...await findLossesBeyond(run, file)];
  const warnings = types.flatMap((it) => it.warning ?? []);
  warnings.push(...await unknownNodeWarnings(run, lostNodes));
  if (file.stores.length > 0 && !await isOwnBackup(run, file)) {
    warnings.push(
      "The stores are left alone, but the Raft state has no record of this backup, so they may " +
        "be older. To take them from the file, restore it with --stores --overwrite.",
    );
  }
  return { types, warnings };
}

/** Returns the names of the types that are in one of these states. */
export function typesIn({ types }: Losses, ...states: TypeLoss["state"][]): string[] {
  return types.filter((it) => states.includes(it.state)).map((it) => it.type);
}

/** Lets the shards that wait for a lost node continue from their remaining copies. */
export async function resumeWaiting({ logs: [log] }: Run, { types }: Losses): Promise<void> {
  for (const { type, waitingShards = [] } of types) {
    if (waitingShards.length === 0) continue;
    await (log as SurveyedLog).continueFromSurvivors(type, waitingShards);
  }
}

/** Such a name may be mistyped. It is no error, because a lost node may have hosted nothing. */
async function unknownNodeWarnings(run: Run, lostNodes: readonly string[]): Promise<string[]> {
  const known = new Set(
    (await listLogs(run)).flatMap(({ hosts, shards }) => [
      ...hosts,
      ...shards.flatMap((it) => it.copies).map((it) => it.node),
    ]),
  );
  const names = [...known].sort().map((it) => `"${it}"`).join(", ") || "none";
  return lostNodes.filter((it) => !known.has(it)).map((node) =>
    `"${node}" is named as lost, but is not known to host any data. The known hosts are ${names}.`
  );
}

/** True if an interrupted restore has emptied a type, or has yet to open it. */
function awaitsFile(progress: RestoreProgress, file: BackupSummary, type: string): boolean {
  if (!progress.types.includes(type)) return false;
  if (progress.phase === "loading") return true;
  return progress.phase === "opening" && progress.backup === file.id && !progress.isWhole &&
    !progress.isSuperseded;
}

async function findLoss(
  run: Run,
  type: string,
  sessions: number,
  lostNodes: readonly string[],
): Promise<TypeLoss> {
  const target = await untilRecorded(run, type);
  if (target === undefined) {
    if (internalTypes.has(type)) return { type, state: "lost" };
    const warning = `No node hosts "${type}". Host it, and restore it with --type ${type} ` +
      "--overwrite.";
    return { type, state: "unhosted", warning };
  }
  const [log] = run.logs;
  const copies = await (log as SurveyedLog).surveyCopies(type, lostNodes);
  const loss = judgeCopies(type, copies, target);
  if (loss !== undefined) return loss;
  if (sessions === 0 || await mayHaveData(run, type)) return { type, state: "intact" };
  const warning = `"${type}" is empty, but not known to be lost. To take its data from the file, ` +
    `restore it with --type ${type}.`;
  return { type, state: "intact", warning };
}

/** Returns undefined if every shard has a copy, and none waits for a lost node. */
function judgeCopies(
  type: string,
  copies: readonly ShardCopies[],
  target: Target,
): TypeLoss | undefined {
  const stuck = lostShards(target);
  const affected = copies.filter((it) =>
    it.holders.length === 0 || it.isLastCopy || stuck.includes(it.shard)
  );
  if (affected.length === 0) return undefined;
  const awaited = [...new Set(affected.flatMap((it) => it.awaited))].sort();
  if (awaited.length > 0) {
    const warning = `"${type}" stays unavailable: its latest data may be intact on ` +
      `${awaited.map((it) => `"${it}"`).join(", ")}. Start those nodes with your program. If ` +
      `they are gone for good, add ${awaited.map((it) => `--lost-node ${it}`).join(" ")}.`;
    return { type, state: "blocked", warning };
  }
  const gone = affected.filter((it) => it.holders.length === 0).map((it) => it.shard);
  if (gone.length === target.shards.all.length) return { type, state: "lost" };
  const waitingShards = affected.filter((it) => it.holders.length > 0).map((it) => it.shard);
  if (gone.length === 0) {
    const warning = `"${type}" continues from its surviving copies, without those on lost nodes.`;
    return { type, state: "intact", waitingShards, warning };
  }
  const warning = `These shards of "${type}" stay unavailable, because its others are intact: ` +
    `${gone.join(", ")}. To take all of it back to the backup, restore with --type ${type} ` +
    `--overwrite. To give them up, run \`mycnet sessions accept-loss ${type}\`.`;
  return { type, state: "blocked", waitingShards, warning };
}

/** Returns the durable types that wait for lost copies, and that the file cannot bring back. */
async function findLossesBeyond(run: Run, file: BackupSummary): Promise<TypeLoss[]> {
  const others = (await listLogs(run)).filter(({ name, durability }) =>
    durability === "disk" && !file.types.some((it) => it.name === name)
  );
  return others.filter((it) => it.shards.some(needsOperator)).map(({ name }) => ({
    type: name,
    state: "blocked",
    warning: `"${name}" stays unavailable, and this file lacks it. Restore it from a later ` +
      `file, or let it go on without its lost copies: \`mycnet sessions accept-loss ${name}\`.`,
  }));
}

/** Returns a type once all its shards have a record, or as it is when that takes too long. */
async function untilRecorded(run: Run, type: string): Promise<Target | undefined> {
  const untilMs = run.host.now() + creationMs;
  while (true) {
    const target = await findTarget(run, type);
    const isBeingCreated = target === undefined
      ? await hasRegisteredHost(run, type)
      : target.status.shards.some((it) => it.copies.length === 0);
    if (!isBeingCreated || run.host.now() >= untilMs) return target;
    await run.host.sleep(pollMs, run.signal);
  }
}

async function hasRegisteredHost({ engine, signal }: Run, type: string): Promise<boolean> {
  const { entries } = await engine.read(shardsTable, { prefix: `${type}/@`, signal });
  return entries.length > 0;
}
