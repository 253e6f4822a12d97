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

/** The time that a restore has undone. Its ends are in ms since the epoch. */
export interface Period {
  /** The backup's point in time. */
  readonly from: number;
  /** The time of the restore. */
  readonly to: number;
}

/** A {@linkcode Period} as that record and a backup's header encode it. */
export type PeriodTuple = readonly [from: number, to: number];

/** Returns the period that a decoded tuple holds. */
export function periodFromTuple([from, to]: PeriodTuple): Period {
  return { from, to };
}

/** Returns the tuple to encode for a period. */
export function periodToTuple({ from, to }: Period): PeriodTuple {
  return [from, to];
}

/** Decodes the record {@linkcode undonePeriods}. */
export function decodePeriods(value: Uint8Array | undefined): readonly Period[] {
  const tuples = value && tryDecode(value);
  return Array.isArray(tuples) ? tuples.map(periodFromTuple) : [];
}
