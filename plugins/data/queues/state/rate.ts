/** A fixed-window rate limit. A window opens with its first start. */
import type { Limits } from "../../shared/jobs.ts";

/** The current window, as it is stored. */
export type RateWindow = readonly [openedAt: number, starts: number];

/**
 * Returns when a window ends, or 0 if it has ended. A window far in the future comes from a wrong
 * clock, and counts as ended.
 */
export function endOf(window: RateWindow | undefined, { rate }: Limits, time: number): number {
  if (!window || !rate) return 0;
  const [openedAt] = window;
  const [, perMs] = rate;
  return Math.abs(time - openedAt) < perMs ? openedAt + perMs : 0;
}

/** Returns when the next job may start, or 0 for now. */
export function limitedUntil(window: RateWindow | undefined, limits: Limits, time: number): number {
  if (!window || !limits.rate) return 0;
  const [, starts] = window;
  const [limit] = limits.rate;
  return starts >= limit ? endOf(window, limits, time) : 0;
}

/** Returns the window after a start at this time has been taken back. */
export function afterRefund(
  window: RateWindow | undefined,
  startedAt: number,
): RateWindow | undefined {
  if (window === undefined) return undefined;
  const [openedAt, starts] = window;
  if (startedAt < openedAt) return window;
  return starts > 1 ? [openedAt, starts - 1] : undefined;
}

/** Returns the window after one more start. */
export function afterStart(
  window: RateWindow | undefined,
  limits: Limits,
  time: number,
): RateWindow | undefined {
  if (!limits.rate) return undefined;
  if (endOf(window, limits, time) === 0) return [time, 1];
  const [openedAt, starts] = window!;
  return [openedAt, starts + 1];
}
