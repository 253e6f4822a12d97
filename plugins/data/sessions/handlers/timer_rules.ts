/**
 * The rules of stored timers: when they are first due, and what follows a run.
 *
 * A timer is stored in its session's record, as a `StoredTimer`. Its optional policy has an
 * interval, if it repeats, and a limit on attempts. A timer that keeps crashing its host is parked,
 * and runs again only when an operator says so.
 */
import type { SessionRecord, StoredTimer, TimerPolicy } from "@mycnet/protocols/sessions";
import {
  option,
  type OptionRules,
  parseDuration,
  type RepeatingSessionTimer,
  type SessionMethods,
} from "../../../../core/mod.ts";
import { isCulprit, lossLimits } from "../../../shared/calls/suspects.ts";
import { lossesOf } from "../../shards/rows/stored_timers.ts";

/** The delays before a failed timer runs again. */
export const timerBackoff = { initial: 1000, cap: 5 * 60_000, least: 0.5 } as const;
/**
 * A session with a parked timer comes due this often, so that every primary learns of it, in ms.
 */
export const parkedCheckMs = 10_000;
/** The delay after a failure that is not counted, and so does not raise the backoff, in ms. */
const uncountedRetryMs = 30_000;
/** The latest time that a `Date` can hold, in ms. */
export const latestMs = 8.64e15;

/** The options of `setTimer`. */
export const timerRules: OptionRules<RepeatingSessionTimer<SessionMethods>> = {
  method: option.delegated,
  input: option.delegated,
  after: option.delegated,
  every: option.delegated,
  attempts: option.delegated,
};

/**
 * Returns a new timer's due time, and its policy if it repeats or has a limit on attempts.
 * @throws {TypeError} or `invalid_argument`, naming the option.
 */
export function scheduleOf(
  { after, every, attempts }: Partial<RepeatingSessionTimer<SessionMethods>>,
  time: number,
): { readonly due: number; readonly policy: TimerPolicy | undefined } {
  const everyMs = every === undefined ? undefined : parseDuration(every, "setTimer: every");
  if (everyMs !== undefined && everyMs < 1) {
    throw new TypeError(`setTimer: every is ${every}; it must be at least 1 ms`);
  }
  if (attempts !== undefined && !(Number.isSafeInteger(attempts) && attempts >= 1)) {
    throw new TypeError(`setTimer: attempts is ${attempts}; it must be an integer of at least 1`);
  }
  const first = after ?? everyMs;
  if (first === undefined) throw new TypeError("setTimer: pass after, every or both");
  const at = first instanceof Date ? first.getTime() : time + delayMs(first);
  if (!Number.isFinite(at)) throw new TypeError(`setTimer: after is ${after}, which is no time`);
  const due = Math.ceil(Math.max(-latestMs, Math.min(at, latestMs)));
  if (everyMs === undefined && attempts === undefined) return { due, policy: undefined };
  // In a policy, 0 means no interval, or no limit on attempts.
  return { due, policy: { everyMs: everyMs ?? 0, start: due, attempts: attempts ?? 0 } };
}

/** A delay may be negative, since it is often the difference to a date that has passed. */
function delayMs(delay: number | string): number {
  if (typeof delay === "number") return delay;
  const isPast = typeof delay === "string" && delay.startsWith("-");
  return isPast
    ? -parseDuration(delay.slice(1), "setTimer: after")
    : parseDuration(delay, "setTimer: after");
}

/** Returns the timer that is due first. */
export function firstTimer(record: SessionRecord | undefined): StoredTimer | undefined {
  return record?.timers.toSorted((a, b) => a.due - b.due)[0];
}

/** True if a timer is due at a wall-clock time. */
export function isDue({ due }: StoredTimer, time: number): boolean {
  return due <= time;
}

/** True for a timer that was set with `every`. */
export function isRepeating(timer: StoredTimer | undefined): boolean {
  return timer?.policy ? repeats(timer.policy) : false;
}

/** True if a policy has an interval, and not only a limit on attempts. */
export function repeats({ everyMs }: TimerPolicy): boolean {
  return everyMs > 0;
}

/** True for a due timer that has killed its host so often that it must not run. */
export function mustPark(timer: StoredTimer): boolean {
  const { count = 0, state } = lossesOf(timer) ?? {};
  return count >= lossLimits.setAside && isCulprit(count, state === "waiting");
}

/** Returns a repeating timer's first due time after `time`. Missed runs are skipped. */
function nextDue({ everyMs, start }: TimerPolicy, time: number): number {
  const pastIntervals = Math.floor((time - start) / everyMs);
  return Math.ceil(Math.min(latestMs, start + everyMs * (pastIntervals + 1)));
}

/** Returns the timer that remains after a successful run at `time`, if it repeats. */
export function afterSuccess(timer: StoredTimer, time: number): StoredTimer[] {
  return isRepeating(timer) ? [{ ...timer, due: nextDue(timer.policy!, time), failures: 0 }] : [];
}

/**
 * Returns the timer that retries a failed run, or nothing if it has used up its attempts.
 * @param usesAttempt false if the run could not start here, such as for lack of memory.
 */
export function afterFailure(
  timer: StoredTimer,
  time: number,
  delayMs: number,
  usesAttempt: boolean,
): StoredTimer[] {
  const { policy } = timer;
  const maxAttempts = policy?.attempts || Infinity; // 0 means no limit.
  // Without a limit, every failure is counted, since the count then only raises the backoff.
  const isCounted = usesAttempt || maxAttempts === Infinity;
  const failures = isCounted ? timer.failures + 1 : timer.failures;
  if (failures >= maxAttempts) return [];
  const retryAt = time + (isCounted ? delayMs : Math.max(delayMs, uncountedRetryMs));
  // The backoff does not postpone the next regular run of a repeating timer. But a timer that
  // cannot start here may back off up to `uncountedRetryMs`, however short its interval is.
  const nextRun = isRepeating(timer) ? nextDue(policy!, time) : Infinity;
  const latest = usesAttempt ? nextRun : Math.max(nextRun, time + uncountedRetryMs);
  return [{ ...timer, due: Math.min(retryAt, latest), failures }];
}
