/** Whether a restore has closed a shard or paused its timers. It is a row, so it survives failovers. */
import { decode, encode } from "@mycnet/protocols/codec";
import type { ReadRow, Row } from "@mycnet/protocols/sessions";

const row = "m";

/** The state of a shard's latest restore. */
export interface RestoreState {
  /** Requests of any other run are refused. */
  readonly run: number;
  /** A run only moves forward: closed, loading, open. */
  readonly phase: "closed" | "loading" | "open";
  readonly isPaused: boolean;
  /** The number above which events continue. It is fixed before the load, which may be repeated. */
  readonly eventFloor?: number;
}

/** Reads the state. */
export function readRestoreState(read: ReadRow): RestoreState {
  const stored = read(row);
  return stored ? decode(stored) as RestoreState : { run: 0, phase: "open", isPaused: false };
}

/** Returns the write that stores the state. */
export function restoreRow(state: RestoreState): Row {
  return { key: row, value: encode(state), due: 0 };
}

/** Returns why a shard runs no timers, if it does not. */
export function restoreProblem(
  type: string,
  { phase, isPaused }: RestoreState,
): string | undefined {
  if (phase !== "open") {
    return `"${type}" is being restored; if \`mycnet restore\` was interrupted, run it again`;
  }
  if (isPaused) return `the timers of "${type}" are paused until \`mycnet restore --unpause\``;
}
