/**
 * Reads and changes the crash count of a stored timer. A timer whose handler crashes its host would
 * crash every next primary too. So its row counts those losses, and after too many the timer is
 * parked: it stays stored, but no longer runs.
 */
import type { StoredTimer } from "@mycnet/protocols/sessions";

/** How many times in a row a timer's host has crashed, and the timer's state since the last time. */
export interface Losses {
  readonly count: number;
  readonly state: "running" | "waiting" | "parked";
}

/** Returns a timer's losses. Those stored for another due time are of an earlier run, and ignored. */
export function lossesOf({ due, losses }: StoredTimer): Losses | undefined {
  return losses?.due === due ? losses : undefined;
}

/** True for a timer that no longer runs. */
export function isParked(timer: StoredTimer): boolean {
  return lossesOf(timer)?.state === "parked";
}

/** Returns a timer with other losses, and optionally another due time. */
export function withLosses(
  timer: StoredTimer,
  losses: Losses | undefined,
  newDue?: number,
): StoredTimer {
  const due = newDue ?? timer.due;
  if (losses === undefined && timer.losses === undefined && due === timer.due) return timer;
  const { name, method, input, failures, policy, origin } = timer;
  const changed = { name, due, method, input, failures, policy, origin };
  if (losses === undefined) return changed;
  return { ...changed, losses: { count: losses.count, due, state: losses.state } };
}
