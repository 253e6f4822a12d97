/**
 * What an engine must know of a restore of only some types. It separates the engine's record that
 * a transaction has committed from the sessions that the transaction has changed.
 */
import { type Slot, slot } from "../../../core/mod.ts";
import type { SessionImage } from "../../shared/backup/blocks.ts";
import { backupsTable } from "../../shared/backup/records.ts";
import { tryDecode } from "../../shared/encoding/decoding.ts";
import type { TypeShards } from "../shards/requests/type_shards.ts";

/** Finds the rows of one type that would repeat a transaction if they went back alone. */
export interface RestoreComparison {
  /** The number of shards that the file's rows need, if their keys depend on it. */
  readonly shards: number | undefined;
  /** Takes each row of the file, in order. The type may turn out to have another engine, or none. */
  add(image: SessionImage): void;
  /** Clears the rows that have committed nothing since the backup. Until then, all of them count. */
  compare(present: TypeShards): Promise<void>;
  /** Returns a row of the file as it is to be loaded. */
  mark(image: SessionImage): SessionImage;
  /** Tells the operator of the marked rows, if there are any. */
  warning(type: string): string | undefined;
}

/** The slot through which a plugin offers comparisons. */
export const restoreComparisons: Slot<() => RestoreComparison> = slot("mycnet.restore_comparisons");

/** The record of the periods whose changes to some sessions were undone. */
export const undonePeriods = { table: backupsTable, key: "undone" } as const;

/** From a backup's point in time until its restore, in ms since the epoch. */
export type Period = readonly [from: number, to: number];

/** Decodes that record. */
export function decodePeriods(value: Uint8Array | undefined): readonly Period[] {
  const periods = value && tryDecode(value);
  return Array.isArray(periods) ? periods : [];
}
