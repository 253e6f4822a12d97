/** Remembers the backups that this cluster has taken. Restoring one of them lowers no number. */
import { encode } from "@mycnet/protocols/codec";
import type { BackupSummary } from "../../../core/mod.ts";
import { backupsTable } from "../../shared/backup/records.ts";
import type { BackupRun } from "./run.ts";
import { readRecord } from "./tables.ts";

/** The times of the latest backups, oldest first. */
const record = { table: backupsTable, key: "taken" } as const;
/** An older backup is treated like that of another cluster, which is safe. */
const maxBackups = 256;

/** Records a backup, if the coordination store takes writes. */
export async function noteOwnBackup(run: BackupRun, takenAt: number): Promise<void> {
  if (run.lock === undefined) return;
  try {
    const times = [...await readTimes(run), takenAt].slice(-maxBackups);
    const then = [{ ...record, value: encode(times) }];
    await run.engine.commit({ then }, { signal: run.signal });
  } catch {
    // The backup is good without the record.
  }
}

/** Checks whether this cluster has taken a backup. */
export async function isOwnBackup(
  run: BackupRun,
  { cluster, takenAt }: BackupSummary,
): Promise<boolean> {
  return cluster === run.identity.self.cluster && (await readTimes(run)).includes(takenAt);
}

async function readTimes(run: BackupRun): Promise<unknown[]> {
  const times = await readRecord(run, record);
  return Array.isArray(times) ? times : [];
}
