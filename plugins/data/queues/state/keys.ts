/**
 * Orders the jobs of each key, and applies the limits per key.
 *
 * Only a key's first jobs are among those that may start. When one of them has finished, the next
 * joins at the end, so keys take turns however many jobs each has.
 */
import { priorities } from "../../shared/jobs.ts";
import {
  type IndexEntry,
  isSuspect,
  type Job,
  type Jobs,
  positionOf,
  unreadPrefix,
} from "./jobs.ts";
import { afterRefund, afterStart, endOf, limitedUntil, type RateWindow } from "./rate.ts";
import { ordered } from "../../shards/engines/table.ts";

/** Ends the name of an index of suspects, which a worker without a slot for one skips. */
const suspectSuffix = "-suspect/";
/** The indexes of the jobs that may start, by falling priority. */
export const readyIndexes: readonly string[] = priorities
  .flatMap((_, at) => [`waiting/${at}${suspectSuffix}`, `waiting/${at}/`]);

/** True if an index holds suspects. */
export function isSuspectIndex(index: string): boolean {
  return index.endsWith(suspectSuffix);
}

/** The row of a key that has jobs or an open rate window. */
export interface Lane {
  /** The number of jobs that have `holdsKey`. */
  holders: number;
  /** The other jobs have positions from `head` to before `tail`. Cancelled ones leave gaps. */
  head: number;
  tail: number;
  window?: RateWindow | undefined;
  /** No job starts before this time, because a handler has asked so. */
  heldUntil?: number | undefined;
}

/** The keys of one queue. */
export class Keys {
  readonly #jobs: Jobs;

  constructor(jobs: Jobs) {
    this.#jobs = jobs;
  }

  /** Makes a job wait: for its key if it must, and otherwise for a worker. */
  enqueue(job: Job, since: number): void {
    const jobs = this.#jobs;
    const { key } = job;
    if (key === undefined || job.holdsKey) {
      return jobs.move(job, readyIndexOf(job) + jobs.next(), since);
    }
    const lane = this.#lane(key) ?? { holders: 0, head: 0, tail: 0 };
    jobs.move(job, indexOf(key) + ordered(lane.tail), since);
    lane.tail++;
    this.#admit(key, lane, since);
  }

  /** Makes a job that has had its key's turn wait at its earlier position. */
  putBack(job: Job, position: number, since: number): void {
    this.#jobs.move(job, readyIndexOf(job) + ordered(position), since);
  }

  /** Counts a start against the key's rate. Returns 0, or else the time until which it must wait. */
  start({ key }: Job, time: number): number {
    const { table, meta } = this.#jobs;
    const { perKey } = meta.settings;
    const mayBeHeld = time < (meta.keysHeldUntil ?? 0);
    if (key === undefined || (perKey.rate === undefined && !mayBeHeld)) return 0;
    const lane = this.#lane(key)!;
    const until = Math.max(limitedUntil(lane.window, perKey, time), holdEndOf(lane, time));
    if (until === 0 && perKey.rate !== undefined) {
      table.set(`key/${key}`, { ...lane, window: afterStart(lane.window, perKey, time) });
    }
    return until;
  }

  /** Takes back the start of a job whose handler has not run. */
  refund({ key }: Job, startedAt: number): void {
    const lane = key === undefined ? undefined : this.#lane(key);
    if (lane?.window === undefined) return;
    this.#jobs.table.set(`key/${key}`, { ...lane, window: afterRefund(lane.window, startedAt) });
  }

  /** Keeps the jobs of a running job's key from starting before a time. */
  hold({ key }: Job, until: number): void {
    if (key === undefined) return;
    const { table, meta } = this.#jobs;
    const lane = this.#lane(key)!;
    table.set(`key/${key}`, { ...lane, heldUntil: Math.max(until, lane.heldUntil ?? 0) });
    meta.keysHeldUntil = Math.max(until, meta.keysHeldUntil ?? 0);
  }

  /** Lets the jobs of a key start again. */
  liftHold({ key }: Job): void {
    const lane = key === undefined || !this.#jobs.meta.keysHeldUntil ? undefined : this.#lane(key);
    if (lane?.heldUntil === undefined) return;
    this.#jobs.table.set(`key/${key}`, { ...lane, heldUntil: undefined });
  }

  /** Gives a job its key's turn out of order, if that is free. Returns true if the job may run. */
  tryHold(job: Job): boolean {
    const { table, meta } = this.#jobs;
    if (job.key === undefined || job.holdsKey) return true;
    const lane = this.#lane(job.key) ?? { holders: 0, head: 0, tail: 0 };
    if (lane.holders >= meta.settings.perKey.concurrency) return false;
    job.holdsKey = true;
    table.set(`key/${job.key}`, { ...lane, holders: lane.holders + 1 });
    return true;
  }

  /** Returns a place behind the present jobs of a running job's key, for `takeReserved`. */
  reserve(key: string): string {
    const lane = this.#lane(key)!;
    this.#jobs.table.set(`key/${key}`, { ...lane, tail: lane.tail + 1 });
    return indexOf(key) + ordered(lane.tail);
  }

  /** Makes a job wait at a reserved place. The job that runs must release the key next. */
  takeReserved(job: Job, place: string): void {
    const lane = this.#lane(job.key!)!;
    const position = positionOf(place);
    const range = { head: Math.min(lane.head, position), tail: Math.max(lane.tail, position + 1) };
    this.#jobs.move(job, place, job.at);
    this.#jobs.table.set(`key/${job.key}`, { ...lane, ...range });
  }

  /** Passes a finished job's turn on. */
  release(job: Job, time: number): void {
    if (!job.holdsKey) return;
    job.holdsKey = undefined;
    const lane = this.#lane(job.key!)!;
    lane.holders--;
    this.#admit(job.key!, lane, time);
  }

  /** Deletes an idle key's row once its rate window has ended. */
  expire(key: string, time: number): void {
    const lane = this.#lane(key);
    if (lane?.holders === 0) this.#admit(key, lane, time);
  }

  /** Gives a key the row that a repair has derived from its jobs, and passes a lost job's turn on. */
  replaceLane(key: string, lane: Lane, time: number): void {
    const replaced = { ...this.#lane(key), ...lane };
    this.#admit(key, replaced, time);
  }

  #lane(key: string): Lane | undefined {
    return this.#jobs.table.get(`key/${key}`);
  }

  /** Admits at most two jobs, so that a raised limit takes effect in small changes. */
  #admit(key: string, lane: Lane, time: number): void {
    const jobs = this.#jobs;
    const { perKey } = jobs.meta.settings;
    const most = Math.min(perKey.concurrency, lane.holders + 2);
    while (lane.holders < most) {
      const job = this.#takeFirst(key, lane);
      if (job === undefined) break;
      job.holdsKey = true;
      this.enqueue(job, job.at);
      lane.holders++;
    }
    const row = `key/${key}`;
    if (lane.holders !== 0) return jobs.table.set(row, lane);
    // An idle key needs its row only until its rate window and its hold end.
    const neededUntil = Math.max(endOf(lane.window, perKey, time), holdEndOf(lane, time));
    if (neededUntil === 0) return jobs.table.set(row, undefined);
    jobs.table.set(row, lane);
    jobs.expireAt(row, neededUntil);
  }

  #takeFirst(key: string, lane: Lane): Job | undefined {
    if (lane.head === lane.tail) return undefined;
    const jobs = this.#jobs;
    const index = indexOf(key);
    const place = index + ordered(lane.head);
    const entry = jobs.table.get<IndexEntry>(place) ??
      jobs.table.scan<IndexEntry>(index, place, 1)[0]?.[1];
    const job = entry && jobs.get(entry[0]);
    lane.head = job ? parseInt(job.place.slice(index.length), 36) + 1 : lane.tail;
    return job;
  }
}

/** Returns when a key's hold ends, or 0 if it has none. */
function holdEndOf({ heldUntil = 0 }: Lane, time: number): number {
  return heldUntil > time ? heldUntil : 0;
}

/** Returns the index in which a job waits for a worker. */
function readyIndexOf(job: Job): string {
  const { priority = "normal", unreadable } = job;
  const rank = priorities.indexOf(priority);
  const name = unreadable
    ? `${unreadPrefix}${unreadable.readers.toSorted()}:${rank}`
    : `waiting/${rank}`;
  return name + (isSuspect(job) ? suspectSuffix : "/");
}

/** With the length, so that no key's index is a prefix of another's. */
function indexOf(key: string): string {
  return `waiting/key/${key.length}:${key}/`;
}
