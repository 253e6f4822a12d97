/** The stored form of jobs. Nodes of earlier releases read and write the same records. */
import { z } from "zod";
import type {
  Coordination,
  CoordinationOptions,
  TableEntry,
} from "../../../core/contracts/coordination.ts";
import type { CronRecord } from "../../../core/contracts/cron.ts";
import { tryDecodeAs } from "../decoding.ts";

/** The table of all jobs. */
export const cronTable = "cron";
/** While either of these records exists, no job starts. A restore writes them. */
export const cronPaused = { table: cronTable, key: "paused" } as const;
export const cronRestoring = { table: cronTable, key: "restoring" } as const;
/** How many runs of a job are remembered. */
export const keptRuns = 20;
/** The maximum length of a failed run's stored error, in characters. */
export const errorLength = 500;

/** All jobs that the cluster knows, by name. @throws `no_quorum`. */
export async function cronRecords(
  engine: Coordination,
  options?: CoordinationOptions,
): Promise<CronRecord[]> {
  const { entries } = await engine.read(cronTable, options);
  return entries.filter((it) => it.session === 0).map(readCronRecord).filter((it) =>
    it !== undefined
  )
    .sort((a, b) => a.name < b.name ? -1 : 1);
}

const time = z.number().min(0).max(Date.UTC(9999, 0));
const recordSchema = z.object({
  name: z.string(),
  pattern: z.string(),
  timeZone: z.string(),
  last: time,
  runs: z.array(z.object({
    at: time,
    node: z.string().max(100),
    startedAt: time,
    tookMs: z.number().optional(),
    state: z.enum(["running", "done", "failed", "lost"]),
    error: z.string().max(errorLength).optional(),
    attempt: z.int(),
  })).max(keptRuns),
});

/** Decodes a job's record. @returns undefined for other data: any node may write to the table. */
export function readCronRecord({ value }: TableEntry): CronRecord | undefined {
  return tryDecodeAs(recordSchema, value);
}
