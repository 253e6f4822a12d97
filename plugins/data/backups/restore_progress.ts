/** Tracks unfinished restores, so that one can be run again or replaced by another. */
import { MycnetError, type TableWrite } from "../../../core/mod.ts";
import {
  progressWrite,
  readStoredProgress,
  type RestoreProgress,
} from "../../shared/backup/progress_record.ts";
import { storesClosed } from "../../shared/backup/records.ts";
import { cronRestoring } from "../../shared/coordination/cron_records.ts";
import { countOpenShards, findTarget } from "./restore_targets.ts";
import type { BackupRun } from "./run.ts";

/** Returns the unfinished restores, the latest first, without the types that were dropped since. */
export async function readProgress(run: BackupRun): Promise<RestoreProgress[]> {
  const all: RestoreProgress[] = [];
  for (const progress of await readStoredProgress(run.engine, run.signal)) {
    const types: string[] = [];
    for (const type of progress.types) {
      const target = await findTarget(run, type);
      if (target === undefined) continue;
      // A type that answers although it was being loaded was dropped, and is now hosted again.
      const isOpen = countOpenShards(target) >= target.shards.all.length;
      if (progress.phase !== "loading" || !isOpen) types.push(type);
    }
    all.push({ ...progress, types });
  }
  return all.filter(isUnfinished);
}

/** True if something of a restore remains. */
export function isUnfinished({ types, isWhole }: RestoreProgress): boolean {
  return isWhole || types.length > 0;
}

/** Names what a restore covers. */
export function scopeLabel({ types, isWhole }: RestoreProgress): string {
  return [...types.map((it) => `"${it}"`), ...isWhole ? ["the stores"] : []].join(", ");
}

/** @throws `conflict` if a restore is unfinished; with `type`, only if it covers that type. */
export async function checkNotInterrupted(run: BackupRun, type?: string): Promise<void> {
  const all = await readProgress(run);
  const progress = all.find((it) => type === undefined || it.types.includes(type));
  if (progress === undefined) return;
  const message = `a restore was interrupted, so ${scopeLabel(progress)} may not be whole`;
  throw new MycnetError("conflict", message, {
    remedy: "Run that `mycnet restore` again first, or restore another file with --overwrite.",
  });
}

/** Returns the writes that store the unfinished restores, and close or open the stores to match. */
export function progressWrites(all: readonly RestoreProgress[]): TableWrite[] {
  const closed = all.some((it) => it.isWhole) ? new Uint8Array() : undefined;
  return [
    progressWrite(all),
    { ...storesClosed, value: closed },
    { ...cronRestoring, value: closed },
  ];
}
