/** The coordination record of unfinished restores. The backups plugin writes it, and shards read it. */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Coordination, TableWrite } from "../../../core/mod.ts";
import { backupsTable } from "./records.ts";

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

/** Returns the unfinished restores as they are stored, the latest first. */
export async function readStoredProgress(
  engine: Coordination,
  signal: AbortSignal,
): Promise<RestoreProgress[]> {
  const { table, key } = progressRecord;
  const { entries: [entry] } = await engine.read(table, { key, signal });
  if (entry === undefined) return [];
  const { earlier = [], ...latest } = decode(entry.value) as Stored;
  return [latest, ...earlier];
}

/** Returns the write that stores the unfinished restores, or deletes the record if there are none. */
export function progressWrite([latest, ...earlier]: readonly RestoreProgress[]): TableWrite {
  return { ...progressRecord, value: latest && encode({ ...latest, earlier } satisfies Stored) };
}

/** True if an unfinished restore has left a type incomplete. */
export function isHalfLoaded(all: readonly RestoreProgress[], type: string): boolean {
  return all.some((it) => it.phase === "loading" && it.types.includes(type));
}
