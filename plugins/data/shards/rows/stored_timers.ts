/** What a stored timer records of the crashes in which it may have had a part. */
import type { StoredTimer } from "@mycnet/protocols/sessions";

/** How often in a row a timer's host was lost, and what the timer did in the latest loss. */
export interface Losses {
  readonly count: number;
  readonly state: "running" | "waiting" | "parked";
}

/** Returns a timer's losses. An older row may have those of an earlier run, which do not hold. */
export function lossesOf([, due, , , , , , losses]: StoredTimer): Losses | undefined {
  return losses?.[1] === due ? { count: losses[0], state: losses[2] } : undefined;
}

/** True for a timer that no longer runs. */
export function isParked(timer: StoredTimer): boolean {
  return lossesOf(timer)?.state === "parked";
}

/** Returns a timer with other losses, and perhaps another due time. */
export function withLosses(
  timer: StoredTimer,
  losses: Losses | undefined,
  due: number = timer[1],
): StoredTimer {
  const [name, , method, input, failures, policy, origin, stored] = timer;
  if (losses === undefined && stored === undefined && due === timer[1]) return timer;
  return losses === undefined
    ? [name, due, method, input, failures, policy, origin]
    : [name, due, method, input, failures, policy, origin, [losses.count, due, losses.state]];
}
