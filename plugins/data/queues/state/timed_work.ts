/**
 * The work of a queue that is due at a time: delays, retention and the expiry of rows.
 *
 * Each function handles only the first entry of an index, and returns when that entry is or was due.
 * For an empty index it returns `Infinity`.
 */
import { type QueueSettings, type Retention, unlimitedAgeMs } from "../../shared/jobs.ts";
import type { FinishedState, Jobs } from "./jobs.ts";
import type { Keys } from "./keys.ts";

/** A finished job stays this long whatever the retention, so that `result` can fetch it. */
const minKeepMs = 5000;
/** A job that finished this far in the future got its time from a wrong clock. */
const maxSkewMs = 60_000;

/** Moves the first delayed job to the waiting jobs, if its delay has ended. */
export function promoteDelayedJob(jobs: Jobs, keys: Keys, time: number): number {
  const first = jobs.firstEntry("delayed/");
  if (first === undefined) return Infinity;
  const { id, at: dueAt } = first;
  if (dueAt <= time) keys.enqueue(jobs.get(id)!, time);
  return dueAt;
}

/** Deletes the oldest job of a state, if it is beyond the retention. */
export function deleteOldestJob(
  jobs: Jobs,
  state: FinishedState,
  time: number,
  deleted: (id: string, state: FinishedState) => void,
): number {
  const { counts, settings } = jobs.meta;
  if (counts[state] <= 0) return Infinity;
  const oldest = jobs.firstEntry(`${state}/`);
  if (oldest === undefined) return Infinity;
  const { place, id, at: finishedAt, hasInputRow } = oldest;
  const { count = Infinity, ms } = retentionOf(settings, state);
  const isOverCount = counts[state] > count;
  const keepMs = isOverCount ? minKeepMs : Math.max(minKeepMs, ms);
  // Jobs are deleted in order, so one from a clock that was ahead would keep all later ones.
  const isFromFuture = finishedAt > time + maxSkewMs;
  const dueAt = isOverCount && isFromFuture ? time : finishedAt + keepMs;
  if (dueAt > time) return dueAt;
  jobs.delete({ id, place, hasInputRow });
  deleted(id, state);
  return dueAt;
}

function retentionOf(settings: QueueSettings, state: FinishedState): Retention {
  const { keepCount: count, keepMs: ms, keepFailed } = settings;
  if (state !== "failed") return { count, ms };
  return keepFailed ?? { ms: unlimitedAgeMs };
}

/**
 * Deletes the next row that expires, unless it was renewed: an idle key's limits under `key/`, or
 * an id under `id/`, whose value is the time until which it counts as a duplicate.
 */
export function expireNextRow(jobs: Jobs, keys: Keys, time: number): number {
  const { table } = jobs;
  const first = table.first<[row: string, dueAt: number]>("expiry/");
  if (first === undefined) return Infinity;
  const [place, [row, dueAt]] = first;
  if (dueAt > time) return dueAt;
  table.remove(place);
  if (row.startsWith("key/")) {
    keys.expire(row.slice("key/".length), time);
    return dueAt;
  }
  const knownUntil = table.get<number>(row) ?? 0;
  if (knownUntil > time) jobs.expireAt(row, knownUntil);
  else table.set(row, undefined);
  return dueAt;
}
