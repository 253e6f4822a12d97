/**
 * Runs the jobs of each key in order, and applies the concurrency and rate limits per key.
 *
 * If all jobs waited in one line, a busy key would block the others (head-of-line blocking). So
 * each key has a line of its own, and only its first jobs, up to its concurrency, _hold_ the key
 * and wait in a _ready_ index for a worker. When one has finished, the key's next job joins the end
 * of the ready index. So keys take turns, however many jobs each has.
 *
 * Apart from all this, a handler may _pause_ its job's key until a time, which the row has as
 * `heldUntil`.
 *
 * For example, with a concurrency of 1, the jobs a1, a2 and b1 of the keys a and b are added. a1
 * and b1 hold their keys and are ready, and a2 is in a's line. When a1 finishes, a2 becomes ready
 * behind b1. A job holds its key from then until it has finished, also while it waits for a retry.
 */
import { priorities } from "../../shared/jobs.ts";
import { isSuspect, type Job, type Jobs, positionOf, unreadPrefix } from "./jobs.ts";
import {
  afterRefund,
  afterStart,
  endOf,
  fromStoredRow,
  limitedUntil,
  type RateWindow,
  type StoredWindowRow,
  toStoredRow,
} from "./rate.ts";
import { ordered } from "../../shards/engines/table.ts";

/**
 * The most jobs of a key that become ready at once. A raised limit takes effect in small changes.
 */
const maxAdmitted = 2;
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
export interface KeyState {
  /** The number of jobs that have `holdsKey`. */
  holders: number;
  /**
   * The key's other jobs have positions from `head` to before `tail`. Cancelled jobs leave gaps.
   */
  head: number;
  tail: number;
  /** The recent starts, for the key's rate limit. */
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
    const state = this.#stateOf(key) ?? { holders: 0, head: 0, tail: 0 };
    jobs.move(job, lineOf(key) + ordered(state.tail), since);
    state.tail++;
    // Even a key's only job goes through its line, and is made ready here.
    this.#admit(key, state, since);
  }

  /** Returns a job that holds its key, or has none, to its earlier position in a ready index. */
  putBack(job: Job, position: number, since: number): void {
    this.#jobs.move(job, readyIndexOf(job) + ordered(position), since);
  }

  /**
   * Counts a start against the key's rate. Returns 0, or else the time until which it must wait.
   */
  tryStart({ key }: Job, time: number): number {
    const { meta } = this.#jobs;
    const { perKey } = meta.settings;
    const mayBePaused = time < (meta.keysHeldUntil ?? 0);
    if (key === undefined || (perKey.rate === undefined && !mayBePaused)) return 0;
    const state = this.#stateOf(key)!;
    const until = Math.max(limitedUntil(state.window, perKey, time), pauseEndOf(state, time));
    if (until === 0 && perKey.rate !== undefined) {
      this.#save(key, { ...state, window: afterStart(state.window, perKey, time) });
    }
    return until;
  }

  /** Takes back the start of a job whose handler has not run. */
  refund({ key }: Job, startedAt: number): void {
    const state = key === undefined ? undefined : this.#stateOf(key);
    if (state?.window === undefined) return;
    this.#save(key!, { ...state, window: afterRefund(state.window, startedAt) });
  }

  /** Keeps the jobs of a running job's key from starting before a time. */
  pause({ key }: Job, until: number): void {
    if (key === undefined) return;
    const { meta } = this.#jobs;
    const state = this.#stateOf(key)!;
    this.#save(key, { ...state, heldUntil: Math.max(until, state.heldUntil ?? 0) });
    meta.keysHeldUntil = Math.max(until, meta.keysHeldUntil ?? 0);
  }

  /** Lets the jobs of a key start again. */
  resume({ key }: Job): void {
    if (key === undefined || !this.#jobs.meta.keysHeldUntil) return;
    const state = this.#stateOf(key);
    if (state?.heldUntil === undefined) return;
    this.#save(key, { ...state, heldUntil: undefined });
  }

  /**
   * Lets a job hold its key out of order, if the concurrency allows. Returns true if the job may
   * run.
   */
  tryHold(job: Job): boolean {
    const { meta } = this.#jobs;
    if (job.key === undefined || job.holdsKey) return true;
    const state = this.#stateOf(job.key) ?? { holders: 0, head: 0, tail: 0 };
    if (state.holders >= meta.settings.perKey.concurrency) return false;
    job.holdsKey = true;
    this.#save(job.key, { ...state, holders: state.holders + 1 });
    return true;
  }

  /** Reserves the end of a key's line for the job that will replace one of its running jobs. */
  reserve(key: string): string {
    const state = this.#stateOf(key)!;
    this.#save(key, { ...state, tail: state.tail + 1 });
    return lineOf(key) + ordered(state.tail);
  }

  /** Makes a job wait at a reserved place. The job that runs must release the key next. */
  takeReserved(job: Job, place: string): void {
    const state = this.#stateOf(job.key!)!;
    const position = positionOf(place);
    // The line may have moved past the empty place meanwhile.
    const range = {
      head: Math.min(state.head, position),
      tail: Math.max(state.tail, position + 1),
    };
    this.#jobs.move(job, place, job.at);
    this.#save(job.key!, { ...state, ...range });
  }

  /** Passes the key of a finished job on to the next job. */
  release(job: Job, time: number): void {
    if (!job.holdsKey) return;
    job.holdsKey = undefined;
    const state = this.#stateOf(job.key!)!;
    state.holders--;
    this.#admit(job.key!, state, time);
  }

  /** Deletes an idle key's row once its rate window has ended. */
  expire(key: string, time: number): void {
    const state = this.#stateOf(key);
    if (state?.holders === 0) this.#admit(key, state, time);
  }

  /**
   * Gives a key the row that a repair has derived from its jobs, and passes a lost job's turn on.
   */
  replaceState(key: string, state: KeyState, time: number): void {
    const replaced = { ...this.#stateOf(key), ...state };
    this.#admit(key, replaced, time);
  }

  #stateOf(key: string): KeyState | undefined {
    const stored = this.#jobs.table.get<StoredWindowRow<KeyState>>(`key/${key}`);
    return stored && fromStoredRow(stored);
  }

  #save(key: string, state: KeyState): void {
    this.#jobs.table.set(`key/${key}`, toStoredRow(state));
  }

  /** Moves a key's next jobs to the ready index, and stores or deletes the key's row. */
  #admit(key: string, state: KeyState, time: number): void {
    const jobs = this.#jobs;
    const { perKey } = jobs.meta.settings;
    const most = Math.min(perKey.concurrency, state.holders + maxAdmitted);
    while (state.holders < most) {
      const job = this.#takeFirst(key, state);
      if (job === undefined) break;
      job.holdsKey = true;
      this.enqueue(job, job.at);
      state.holders++;
    }
    const row = `key/${key}`;
    if (state.holders !== 0) return this.#save(key, state);
    // An idle key needs its row only until its rate window and its pause end.
    const neededUntil = Math.max(endOf(state.window, perKey, time), pauseEndOf(state, time));
    if (neededUntil === 0) return jobs.table.set(row, undefined);
    this.#save(key, state);
    jobs.expireAt(row, neededUntil);
  }

  /** Returns the first job of a key's line, and advances `state.head` past it. */
  #takeFirst(key: string, state: KeyState): Job | undefined {
    if (state.head === state.tail) return undefined;
    const jobs = this.#jobs;
    const index = lineOf(key);
    const place = index + ordered(state.head);
    let entry = jobs.entryAt(place);
    if (entry === undefined) {
      // A cancelled job has left a gap.
      entry = jobs.entries(index, place, 1).at(0);
    }
    const job = entry && jobs.get(entry.id);
    state.head = job ? positionOf(job.place) + 1 : state.tail;
    return job;
  }
}

/** Returns when a key's pause ends, or 0 if it has none. */
function pauseEndOf({ heldUntil = 0 }: KeyState, time: number): number {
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

/** Returns the index of a key's line. With the length in it, no index is a prefix of another. */
function lineOf(key: string): string {
  return `waiting/key/${key.length}:${key}/`;
}
