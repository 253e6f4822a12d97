/**
 * Whether a restore or a resharding has closed a shard, or paused its timers. It is a row, so it
 * survives failovers.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { ReadRow, Row } from "@mycnet/protocols/sessions";
import type { ShardLayout } from "../../../shared/shards/layout.ts";

/** The key of the row. */
export const restoreStateRow = "m";

/** The state of a shard's latest restore. */
export interface RestoreState {
  /** The fencing token of that restore. Requests with any other are refused. */
  readonly run: number;
  /**
   * A restore goes from "closed" through "loading" to "open". Resharding takes the old shards from
   * "closed" to "frozen", where they accept no change of any kind, and starts the new ones as
   * "loading".
   */
  readonly phase: "closed" | "frozen" | "loading" | "open";
  /** Set if resharding, and not a restore, has closed the shard: the generation of its plan. */
  readonly resharding?: number | undefined;
  readonly isPaused: boolean;
  /** New events are numbered above this. It is fixed before loading, so repeated loads agree. */
  readonly eventFloor?: number;
}

/** Reads the state. A shard that resharding has made starts closed. */
export function readRestoreState(read: ReadRow, layout: ShardLayout | undefined): RestoreState {
  const stored = read(restoreStateRow);
  if (stored !== undefined) return decode(stored) as RestoreState;
  if (layout === undefined) return { run: 0, phase: "open", isPaused: false };
  return { run: 0, phase: "loading", isPaused: false, resharding: layout.generation };
}

/** Returns the write that stores the state. */
export function restoreRow(state: RestoreState): Row {
  return { key: restoreStateRow, value: encode(state), due: 0 };
}

/** Returns why a shard does not answer during a restore. */
export function beingRestored(type: string): string {
  return `"${type}" is being restored; if \`mycnet restore\` was interrupted, run it again`;
}

/** Returns why a shard runs no timers, if it does not. */
export function restoreProblem(
  type: string,
  { phase, isPaused, resharding }: RestoreState,
): string | undefined {
  if (resharding !== undefined) return `"${type}" is being resharded`;
  if (phase !== "open") return beingRestored(type);
  if (isPaused) return `the timers of "${type}" are paused until \`mycnet restore --unpause\``;
}
