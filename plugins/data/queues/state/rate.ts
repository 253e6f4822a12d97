/** A fixed-window rate limit. A window opens with its first start. */
import type { Limits } from "../../shared/jobs.ts";

/** The current window. */
export interface RateWindow {
  /** The time of its first start. */
  readonly openedAt: number;
  /** The number of starts in it. */
  readonly starts: number;
}

/** A row that may have a window: `meta`, or that of a key. */
interface WindowRow {
  window?: RateWindow | undefined;
}

/** Such a row as it is stored, with its window as a tuple. */
export type StoredWindowRow<Row> = Omit<Row, "window"> & {
  window?: readonly [openedAt: number, starts: number] | undefined;
};

/** Returns the form in which to store a row. A row without a window is not copied. */
export function toStoredRow<Row extends WindowRow>(row: Row): StoredWindowRow<Row> {
  const { window } = row;
  if (window === undefined) return row as StoredWindowRow<Row>;
  return { ...row, window: [window.openedAt, window.starts] };
}

/** Reverses {@linkcode toStoredRow}. */
export function fromStoredRow<Row extends WindowRow>(row: StoredWindowRow<Row>): Row {
  if (row.window === undefined) return row as Row;
  const [openedAt, starts] = row.window;
  return { ...row, window: { openedAt, starts } } as Row;
}

/**
 * Returns when a window ends, or 0 if it has ended. A window far in the future comes from a wrong
 * clock, and counts as ended.
 */
export function endOf(window: RateWindow | undefined, { rate }: Limits, time: number): number {
  if (!window || !rate) return 0;
  const { openedAt } = window;
  const [, perMs] = rate;
  return Math.abs(time - openedAt) < perMs ? openedAt + perMs : 0;
}

/** Returns when the next job may start, or 0 for now. */
export function limitedUntil(window: RateWindow | undefined, limits: Limits, time: number): number {
  if (!window || !limits.rate) return 0;
  const [limit] = limits.rate;
  return window.starts >= limit ? endOf(window, limits, time) : 0;
}

/** Returns the window after a start at this time has been taken back. */
export function afterRefund(
  window: RateWindow | undefined,
  startedAt: number,
): RateWindow | undefined {
  if (window === undefined) return undefined;
  const { openedAt, starts } = window;
  if (startedAt < openedAt) return window;
  return starts > 1 ? { openedAt, starts: starts - 1 } : undefined;
}

/** Returns the window after one more start. */
export function afterStart(
  window: RateWindow | undefined,
  limits: Limits,
  time: number,
): RateWindow | undefined {
  if (!limits.rate) return undefined;
  if (endOf(window, limits, time) === 0) return { openedAt: time, starts: 1 };
  const { openedAt, starts } = window!;
  return { openedAt, starts: starts + 1 };
}
