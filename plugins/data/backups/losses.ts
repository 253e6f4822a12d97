/**
 * Finds what a cluster has lost, for a restore that must not take surviving data back in time.
 *
 * A type is restored wholly or not at all, because its undelivered messages and unique indexes span
 * its shards. If only some shards are gone, the operator has to choose.
 */
import type { BackupSummary } from "../../../core/mod.ts";
import type { RestoreProgress } from "../../shared/backup/progress_record.ts";
import { internalTypes } from "../../shared/shards/internal_types.ts";
import { isOwnBackup } from "./own_backups.ts";
import { mayHaveData } from "./partial_restore.ts";
import { readProgress } from "./restore_progress.ts";
import { findTarget, lostShards, shardsWithoutCopy } from "./restore_targets.ts";
import type { Run } from "./run.ts";

/** How long hosts get to correct the shard records of a restored Raft state, in ms. */
const settleMs = 5000;

/** What has become of the types of a file. */
export interface Losses {
  /** The types of which nothing is left. */
  readonly lost: string[];
  /** The types that wait for a lost node, although each shard has a copy on a running one. */
  readonly waiting: string[];
  readonly warnings: string[];
}

/** Compares the cluster with a file. It changes nothing. */
export async function findLosses(run: Run, file: BackupSummary): Promise<Losses> {
  await run.host.sleep(settleMs, run.signal);
  const losses: Losses = { lost: [], waiting: [], warnings: [] };
  const unfinished = await readProgress(run);
  for (const type of file.types) {
    if (unfinished.some((it) => awaitsFile(it, file, type.name))) losses.lost.push(type.name);
    else await addType(run, type, losses);
  }
  if (file.stores.length > 0 && !await isOwnBackup(run, file)) {
    losses.warnings.push(
      "The stores are left alone, but the Raft state has no record of this backup, so they may " +
        "be older. To take them from the file, restore it with --stores --overwrite.",
    );
  }
  return losses;
}

/** Lets the shards that wait for a lost node continue from their remaining copies. */
export async function resumeWaiting({ logs: [log] }: Run, { waiting }: Losses): Promise<void> {
  for (const type of waiting) await log.acceptLoss(type);
}

/** True if an interrupted restore has emptied a type, or has yet to open it. */
function awaitsFile(progress: RestoreProgress, file: BackupSummary, type: string): boolean {
  if (!progress.types.includes(type)) return false;
  if (progress.phase === "loading") return true;
  return progress.phase === "opening" && progress.backup === file.id && !progress.isWhole &&
    !progress.isSuperseded;
}

async function addType(
  run: Run,
  { name, sessions }: BackupSummary["types"][number],
  { lost, waiting, warnings }: Losses,
): Promise<void> {
  const target = await findTarget(run, name);
  if (target === undefined) {
    if (internalTypes.has(name)) lost.push(name);
    else warnings.push(`No node hosts "${name}". Host it, and restore it with --type ${name}.`);
    return;
  }
  const gone = shardsWithoutCopy(target);
  if (gone.length === target.shards.all.length) {
    lost.push(name);
  } else if (gone.length > 0) {
    warnings.push(
      `These shards of "${name}" stay unavailable, because its others are intact: ` +
        `${gone.join(", ")}. To take all of it back to the backup, restore with --type ${name} ` +
        `--overwrite. To give them up, run \`mycnet sessions accept-loss ${name}\`.`,
    );
  } else if (lostShards(target).length > 0) {
    waiting.push(name);
    warnings.push(`"${name}" continues from its surviving copies, without those on lost nodes.`);
  } else if (sessions > 0 && !await mayHaveData(run, name)) {
    warnings.push(
      `"${name}" is empty, but not known to be lost. If the Raft state is older than the type, ` +
        `restore it with --type ${name}.`,
    );
  }
}
