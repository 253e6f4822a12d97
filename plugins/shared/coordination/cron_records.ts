/** The stored form of jobs. Nodes of earlier releases read and write the same records. */
import { z } from "zod";
import {
  type Coordination,
  type CoordinationOptions,
  type CronRecord,
  type CronRun,
  stringUpTo,
  type TableEntry,
} from "../../../core/mod.ts";
import { tryDecodeAs } from "../encoding/decoding.ts";

/** The table of all jobs. */
export const cronTable = "cron";
/** While either of these records exists, no job starts. A restore writes them. */
export const cronPaused = { table: cronTable, key: "paused" } as const;
export const cronRestoring = { table: cronTable, key: "restoring" } as const;
/** How many runs of a job are remembered. */
export const keptRuns = 20;
/** How many spans of scheduled times are remembered. */
export const keptSpans = 20;
/** The maximum length of a failed run's stored error, in characters. */
export const errorLength = 500;

/** A run as it is stored. */
export interface StoredRun extends CronRun {
  /**
   * While it is running: the registrations that have started it, except those that have since shown
   * that their process lives.
   */
  readonly startedBy?: readonly string[] | undefined;
  /** True if it has failed or was lost because its node gave it up, as in a deploy. */
  readonly interrupted?: boolean | undefined;
}

/** The first and the last of consecutive scheduled times. */
export type TimeSpan = readonly [first: number, last: number];

/** A job's record as it is stored. */
export interface StoredCronRecord extends CronRecord {
  readonly runs: readonly StoredRun[];
  /** The scheduled times that have had their run, in order. Absent if release 9 wrote last. */
  readonly started?: readonly TimeSpan[] | undefined;
}

/** All jobs that the cluster knows, by name. @throws `no_quorum`. */
export async function cronRecords(
  engine: Coordination,
  options?: CoordinationOptions,
): Promise<CronRecord[]> {
  const { entries } = await engine.read(cronTable, options);
  return entries.filter((it) => it.session === 0).map(readCronRecord).filter((it) =>
    it !== undefined
  )
    .map(({ started: _, ...record }) => record)
    .sort((a, b) => a.name < b.name ? -1 : 1);
}

/** Counts the runs that have failed or were lost since the last success, among the kept runs. */
export function consecutiveFailures(runs: readonly CronRun[]): number {
  const ended = runs.filter((it) => it.state !== "running");
  const lastSuccess = ended.findIndex((it) => it.state === "done");
  return lastSuccess === -1 ? ended.length : lastSuccess;
}

const time = z.number().min(0).max(Date.UTC(9999, 0));
const recordSchema = z.object({
  name: z.string(),
  pattern: z.string(),
  timeZone: z.string(),
  last: time,
  runs: z.array(z.object({
    at: time,
    node: stringUpTo(100),
    startedAt: time,
    tookMs: z.number().optional(),
    state: z.enum(["running", "done", "failed", "lost"]),
    error: stringUpTo(errorLength).optional(),
    attempt: z.int(),
    startedBy: z.array(stringUpTo(100)).max(keptRuns).optional(),
    interrupted: z.boolean().optional(),
  })).max(keptRuns),
  started: z.array(z.tuple([time, time])).max(keptSpans).optional(),
});

/** Decodes a job's record. @returns undefined for other data: any node may write to the table. */
export function readCronRecord({ value }: TableEntry): StoredCronRecord | undefined {
  return tryDecodeAs(recordSchema, value);
}
