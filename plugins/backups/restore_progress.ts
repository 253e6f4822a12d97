/** The record of an unfinished restore, by which it can be run again. */
import { decode, encode } from "@mycnet/protocols/codec";
import type { TableWrite } from "../../core/contracts/coordination.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import { backupsTable } from "../shared/backup/records.ts";
import type { Run } from "./run.ts";

/** The table and key of the record. */
export const progressRecord = { table: backupsTable, key: "restore" } as const;

/** An unfinished restore. */
export interface RestoreProgress {
  /** The id of its file. */
  readonly backup: string;
  readonly types: readonly string[];
  /** True if it also restores stores and cron jobs. */
  readonly isWhole: boolean;
  /**
   * While `closing`, no data has changed. While `loading`, it is incomplete. While `opening`, it is
   * complete, and some shards may have answered calls already.
   */
  readonly phase: "closing" | "loading" | "opening";
}

/** Reads the record. */
export async function readProgress({ engine, signal }: Run): Promise<RestoreProgress | undefined> {
  const { table, key } = progressRecord;
  const { entries: [entry] } = await engine.read(table, { key, signal });
  return entry && decode(entry.value) as RestoreProgress;
}

/** @throws `conflict` if a restore is unfinished; with `type`, only if it covers that type. */
export async function checkNotInterrupted(run: Run, type?: string): Promise<void> {
  const progress = await readProgress(run);
  if (progress === undefined || type !== undefined && !progress.types.includes(type)) return;
  throw new MycnetError("conflict", "a restore was interrupted, so the data is not whole", {
    remedy: "Run that `mycnet restore` again first.",
  });
}

/** Returns the write that stores the record. */
export function progressWrite(progress: RestoreProgress): TableWrite {
  return { ...progressRecord, value: encode(progress) };
}
