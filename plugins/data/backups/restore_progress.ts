/** The record of unfinished restores, by which one can be run again or replaced by another. */
import { decode, encode } from "@mycnet/protocols/codec";
import { MycnetError, type TableWrite } from "../../../core/mod.ts";
import { backupsTable, storesClosed } from "../../shared/backup/records.ts";
import { cronRestoring } from "../../shared/coordination/cron_records.ts";
import { countOpenShards, findTarget } from "./restore_targets.ts";
import type { BackupRun } from "./run.ts";

const progressRecord = { table: backupsTable, key: "restore" } as const;

/** An unfinished restore, or the part of it that no later one has taken over. */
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
  /** The primary-tier tables that it replaces. An older record has none of the following fields. */
  readonly tables?: readonly string[] | undefined;
  /** True if it restores the primary tier and no types. */
  readonly hasOnlyStores?: boolean | undefined;
  readonly isPaused?: boolean | undefined;
  /** The types whose undelivered messages it leaves as they are. */
  readonly keptOutboxes?: readonly string[] | undefined;
  /** True once a later restore has taken a part of it. Its file then starts a new restore. */
  readonly isSuperseded?: boolean | undefined;
}

type Stored = RestoreProgress & { readonly earlier?: readonly RestoreProgress[] };

/** Returns the unfinished restores, the latest first, without the types that were dropped since. */
export async function readProgress(run: BackupRun): Promise<RestoreProgress[]> {
  const { table, key } = progressRecord;
  const { entries: [entry] } = await run.engine.read(table, { key, signal: run.signal });
  if (entry === undefined) return [];
  const { earlier = [], ...latest } = decode(entry.value) as Stored;
  const all: RestoreProgress[] = [];
  for (const progress of [latest, ...earlier]) {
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

/** True if an unfinished restore has left a type incomplete. */
export function isHalfLoaded(all: readonly RestoreProgress[], type: string): boolean {
  return all.some((it) => it.phase === "loading" && it.types.includes(type));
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
  const [latest, ...earlier] = all;
  const closed = all.some((it) => it.isWhole) ? new Uint8Array() : undefined;
  return [
    { ...progressRecord, value: latest && encode({ ...latest, earlier } satisfies Stored) },
    { ...storesClosed, value: closed },
    { ...cronRestoring, value: closed },
  ];
}
