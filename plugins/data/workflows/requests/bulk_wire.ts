/** The request that counts or changes a page of a shard's runs. */
import { z } from "zod";
import type { RunState } from "../../../../core/mod.ts";
import { finishedStates, runStates } from "../state/records.ts";

/** The length of the number in an index position. */
const numberDigits = 11;

export type BulkAction = "count" | "retry" | "cancel" | "delete";

/** The states to which each action applies. */
export const bulkStates: Readonly<Record<BulkAction, readonly RunState[]>> = {
  count: runStates,
  retry: ["failed", "cancelled", "stuck", "blocked"],
  cancel: ["running", "waiting", "blocked", "stuck"],
  delete: finishedStates,
};

/** See `BulkRunOptions`. Times are in ms since 1970. */
export interface BulkRequest {
  readonly action: BulkAction;
  readonly state: RunState;
  readonly version?: number | undefined;
  readonly since?: number | undefined;
  readonly until?: number | undefined;
  /** The `next` of the previous page, or the empty string. */
  readonly after: string;
  /**
   * The latest number that the shard had given to a run or an index entry when the operation began.
   * Runs with higher ones are skipped, so that the operation ends.
   */
  readonly bound: number;
}

/** The outcome of a page. Without `next`, the shard is done. */
export interface BulkPage {
  matched: number;
  changed: number;
  next?: string | undefined;
  /** True if the caller should pause, so that the shard's other runs get their turn. */
  isBusy?: boolean | undefined;
}

/** Returns the schema of a {@linkcode BulkRequest}. */
export function bulkRequest(): z.ZodType {
  return z.object({
    action: z.enum(Object.keys(bulkStates)),
    state: z.enum(runStates),
    version: z.int().optional(),
    since: z.number().optional(),
    until: z.number().optional(),
    after: z.string().max(100),
    bound: z.int().min(0),
  });
}

/** True for the states between which a run goes back and forth on its own. */
export function isInProgress(state: RunState): boolean {
  return state === "running" || state === "waiting";
}

/**
 * Returns the number with which an index position ends. Modulo the shard count, it is the shard.
 */
export function numberAt(position: string): number {
  return parseInt(position.slice(-numberDigits), 36);
}
