/**
 * The stored form of a queue. Its rows, each under `<queue>/`:
 *
 *     meta                            settings and counts
 *     job/<id>, input/<id>            a job, and its input if that is large
 *     next/<id>                       the job that replaces a running one when that ends
 *     waiting/<0 to 3>/<n>            index: may start, by priority
 *     waiting/key/<key>/<n>           index: behind other jobs of its key
 *     waiting/unread/<readers>/<n>    index: refused by these versions of the worker, by priority
 *     delayed/<due><n>                index
 *     running/<slot>                  index; slots are reused, so few of these rows reach the disk
 *     completed|failed|cancelled/<n>  index
 *     keyed/<n>                       the waiting jobs that have a key, by age
 *     key/<key>, id/<id>              a key's limits; a known id, or its origin (origins.ts)
 *     expiry/<due><n>                 when to look at one of those two again
 *     from/<sender>                   the last batch of an outbox
 *     outcome/<type>/<shard>/<n>      the end of a watched job, until that shard has it
 *     staged/<transaction>            committed jobs that are about to be added
 *
 * `<n>` is a position from a rising counter, and a job's place is the key of its index row. Apart
 * from `keyed/`, a job is in exactly one index. The indexes by priority and by readers each have a
 * twin for suspects.
 *
 * The entries of most indexes, and small jobs with generated ids, are stored in bundles
 * (plugins/data/shards/engines/bundles.ts).
 */
import { Buffer } from "node:buffer";
import type { Priority } from "@mycnet/protocols/frame";
import type { JobState } from "../../../../core/mod.ts";
import type { Bundling } from "../../shards/engines/engine.ts";
import type { QueueSettings } from "../../shared/jobs.ts";
import type { SentFields } from "../../../shared/fields/sent_fields.ts";
import { stateOf } from "./place.ts";
import { fromStoredRow, type RateWindow, type StoredWindowRow, toStoredRow } from "./rate.ts";
import type { JobStop, Watcher } from "../../shared/watched_jobs.ts";
import { RowLayout } from "../../shards/engines/row_layout.ts";
import { ordered, type Table, type TableRow } from "../../shards/engines/table.ts";
import { type Isolation, lossLimits } from "../../../shared/calls/suspects.ts";

/** The latest time that a `Date` can hold. */
export const latestMs = 8.64e15;
/** A larger input has a row of its own, so that a change of state does not copy it. */
const inlineBytes = 1024;
/** An upper bound of the size of a stored failure or refusal, without its texts. */
const failureBytes = 300;
/** The length of the number with which the key of an index row ends. */
const positionLength = 11;

/** One `node.work`, for as long as its process runs. */
export interface WorkerRef {
  readonly id: string;
  readonly node: string;
  /** The generation of its node's process. */
  readonly generation: number;
  /** The worker counts as lost after this long without a request. */
  readonly silenceMs: number;
}

/** A running attempt. */
export interface Attempt {
  /** A fencing token: the late outcome of another attempt has another one, and is ignored. */
  readonly token: string;
  readonly worker: WorkerRef;
  /** The number of the request whose answer has the job. */
  readonly request: number;
  /** The job's position and time in the index that it came from. Older rows have neither. */
  turn?: number | undefined;
  since?: number | undefined;
  /** The `EngineShard.history` in which it started. */
  history?: string | undefined;
  isCancelled?: true;
  /** True if it is only cancelled because an earlier attempt has completed its job. */
  isOvertaken?: true | undefined;
  /** True if the job has a row under `next/`. */
  isReplaced?: true | undefined;
  /** Set if the job is a suspect, and has one of its worker's slots for those. */
  isolation?: Isolation | undefined;
  /** True while the handler waits for other work, and has lent out that slot. */
  isWaiting?: true | undefined;
  /** True if its worker has begun to stop, so that its end is no sign of a crash. */
  isDraining?: true | undefined;
}

/** An attempt that was taken from a silent worker. See late_attempts.ts. */
export interface LostAttempt
  extends Pick<Attempt, "token" | "isolation" | "turn" | "since" | "history"> {
  readonly startedAt: number;
  /** The time of its failure. */
  readonly lostAt: number;
  /** The job's `losses` before this attempt was lost. */
  readonly earlierLosses?: number | undefined;
  /** True if an operator has given the job all its attempts again since. */
  readonly isBeforeRetry?: boolean;
}

/** See `JobInfo.failures`. */
export interface FailureRecord {
  readonly node: string;
  readonly kind: "failed" | "fatal" | "lost" | "timeout";
  reason: string;
  readonly causes?: readonly string[] | undefined;
  stack?: string | undefined;
  /** True if the error leaves open whether the attempt has taken effect. */
  readonly isUncertain?: true | undefined;
  readonly at: number;
}

/** A stored job. Undefined fields take no space. */
export interface Job {
  readonly id: string;
  readonly key: string | undefined;
  readonly priority: Priority | undefined;
  /** The version of the queue's definition with which the job was added. */
  readonly version: number;
  readonly trace: string | undefined;
  /** See `NewJob.requestId`. */
  requestId?: string | undefined;
  /** The client of `NewJob.origin`. */
  addedBy?: string | undefined;
  readonly addedAt: number;
  /** Undefined if the input is large, and so has a row of its own. Read it with `Jobs.inputOf`. */
  input: Uint8Array | undefined;
  /** Which fields of the input its adder declares. Absent if release 9 has written the row. */
  fields?: SentFields | undefined;
  /** The key of its index row, which starts with its state. */
  place: string;
  /** See `JobInfo.at`. */
  at: number;
  attempts: number;
  /** Set while the job runs. */
  attempt?: Attempt | undefined;
  failures?: FailureRecord[] | undefined;
  /** The lost attempts whose late success would still complete the job. */
  lostAttempts?: LostAttempt[] | undefined;
  /** The token of the latest lost attempt, until the job starts again. */
  latestLost?: string | undefined;
  /** How many of its latest attempts in a row have lost their worker. */
  losses?: number | undefined;
  /** True while it counts against its key's concurrency: from its turn until it has finished. */
  holdsKey?: true | undefined;
  /** The key of its row under `keyed/`. */
  agePlace?: string | undefined;
  /**
   * The versions of the worker (`SyncRequest.reader`) that have refused it, and the latest reason.
   */
  unreadable?: { readers: string[]; reason: string } | undefined;
  progress?: Uint8Array | undefined;
  result?: Uint8Array | undefined;
  /** The workflow's shard that waits for its outcome. */
  watcher?: Watcher | undefined;
  /** The workflow that was told of its failure or cancellation, and alone may run it again. */
  reportedTo?: string | undefined;
  /** Set once its watcher wants no further attempt. */
  stop?: JobStop | undefined;
  /** True if its handler has run, and has asked for a later run. */
  wasPostponed?: true | undefined;
  /** True if an attempt that was cancelled or handed back may have taken effect. */
  wasInterrupted?: true | undefined;
  /** True if `input` only stands in for one that was lost. The job must not run again. */
  isInputLost?: true | undefined;
}

/** The position of each field in a stored job. */
export const jobLayout: RowLayout<Job> = new RowLayout<Job>("job/", {
  id: 0,
  version: 1,
  addedAt: 2,
  input: 3,
  place: 4,
  at: 5,
  attempts: 6,
  attempt: 7,
  key: 8,
  priority: 9,
  trace: 10,
  failures: 11,
  losses: 12,
  holdsKey: 13,
  agePlace: 14,
  unreadable: 15,
  progress: 16,
  result: 17,
  isInputLost: 18,
  lostAttempts: 19,
  watcher: 20,
  stop: 21,
  wasInterrupted: 22,
  latestLost: 23,
  wasPostponed: 24,
  requestId: 25,
  addedBy: 26,
  fields: 27,
  reportedTo: 28,
});

/**
 * The indexes that are filled in order. In any other, a bundle would cost a read and hold one
 * entry.
 */
const denseIndexes = "waiting/\\d|running|completed|failed|cancelled|keyed";

/**
 * Bundles the jobs of a group (job_ids.ts), and the entries that differ only in their last digit. A
 * position has 11 digits, so `\w{10}` is all but the last, and `\w{21}` the same for a time and a
 * position.
 */
export const queueBundling: Bundling = {
  stem: new RegExp(`^[^/]+/(?:job/@\\w+-\\w+\\.|(?:${denseIndexes})/\\w{10}|expiry/\\w{21})`),
  first: /\.0$/,
};

/** A row of an index. */
export interface IndexEntry {
  /** The row's key. */
  readonly place: string;
  /** The id of the job that it lists. */
  readonly id: string;
  /** The job's `at`. */
  readonly at: number;
  /** True if the job's input has a row of its own. */
  readonly hasInputRow: boolean;
}

/** The stored value of an index row. */
export type IndexTuple = readonly [id: string, at: number, hasInputRow: boolean];

/** Returns the value to store in the index rows of a job. */
export function indexTupleOf({ id, at, input }: Job): IndexTuple {
  return [id, at, input === undefined];
}

/** Returns the entry that a stored index row holds. */
export function entryOfRow([place, [id, at, hasInputRow]]: TableRow<IndexTuple>): IndexEntry {
  return { place, id, at, hasInputRow };
}

/** The row `meta`. */
export interface Meta {
  settings: QueueSettings;
  /** Once a worker has given its settings, those of adders are ignored. */
  hasWorkerSettings: boolean;
  /** Checksums of the latest settings that deploys have replaced. */
  earlierSettings?: number[] | undefined;
  paused: boolean;
  /** No job starts before this time, because a handler has asked so. */
  heldUntil?: number | undefined;
  /** The end of the latest hold of a key. After it, a start need not read its key's row. */
  keysHeldUntil?: number | undefined;
  /** The number of failed jobs that the retention has deleted. */
  failedDeleted?: number | undefined;
  /** The latest position. */
  sequence: number;
  window?: RateWindow | undefined;
  /** How many jobs are in each state now. */
  readonly counts: Record<JobState, number>;
  /** How many jobs have ever been added, completed and failed. */
  readonly totals: Record<"added" | "completed" | "failed", number>;
  /** The sizes of the indexes under `waiting/unread/`. */
  readonly unread: Record<string, number>;
  /** The ids of the latest failed jobs that have killed their workers. */
  setAside?: string[] | undefined;
}

/** Returns the row `meta` of a queue without jobs. */
export function newMeta(settings: QueueSettings): Meta {
  return {
    settings,
    hasWorkerSettings: false,
    paused: false,
    sequence: 0,
    counts: { waiting: 0, delayed: 0, running: 0, completed: 0, failed: 0, cancelled: 0 },
    totals: { added: 0, completed: 0, failed: 0 },
    unread: {},
  };
}

/** The states in which a job has ended. */
export const finishedStates = ["completed", "failed", "cancelled"] as const;
export type FinishedState = typeof finishedStates[number];
export const unreadPrefix = "waiting/unread/";
/** Starts the id of a job that only stands in for an overtaken attempt. */
export const placeholderPrefix = "@overtaken:";

/** Returns the number with which the key of an index row ends. */
export function positionOf(place: string): number {
  return parseInt(place.slice(-positionLength), 36);
}

/** True if a job has ended. */
export function isFinished(job: Job): boolean {
  return (finishedStates as readonly string[]).includes(stateOf(job));
}

/** True if a job has lost so many workers in a row that it may be what kills them. */
export function isSuspect({ losses = 0 }: Job): boolean {
  return losses >= lossLimits.suspect;
}

/** Returns an upper bound of the size of a job's variable fields. */
export function bytesOf(job: Job): number {
  const { input, fields, result, progress, failures, unreadable, watcher } = job;
  let bytes = (input?.length ?? 0) + (result?.length ?? 0) + (progress?.length ?? 0);
  bytes += (fields?.length ?? 0) + (watcher?.tag.length ?? 0);
  if (unreadable !== undefined) bytes += failureBytes + Buffer.byteLength(unreadable.reason);
  for (const { reason, causes = [], stack = "" } of failures ?? []) {
    bytes += failureBytes + Buffer.byteLength(reason + stack + causes.join());
  }
  return bytes;
}

/** Reads the row `meta`, if the queue has one. */
export function readMeta(table: Table): Meta | undefined {
  const stored = table.get<StoredWindowRow<Meta>>("meta");
  return stored && fromStoredRow(stored);
}

/** Reads and writes jobs, and keeps their index rows and the counts consistent with them. */
export class Jobs {
  readonly table: Table;
  readonly meta: Meta;
  /** Called when a job is saved or deleted, before that is committed. */
  onChange: ((id: string) => void) | undefined;

  constructor(table: Table, meta: Meta) {
    this.table = table;
    this.meta = meta;
  }

  /** Writes the row `meta`. Call it again after a further change. */
  saveMeta(): void {
    this.table.set("meta", toStoredRow(this.meta));
  }

  /** Returns a position that follows all earlier ones. */
  next(): string {
    this.meta.sequence++;
    return ordered(this.meta.sequence);
  }

  get(id: string): Job | undefined {
    return this.table.get(`job/${id}`);
  }

  /** Returns the first job of an index. */
  first(index: string): Job | undefined {
    const entry = this.firstEntry(index);
    return entry && this.get(entry.id);
  }

  /** Returns the first entry of an index, mostly from memory. */
  firstEntry(index: string): IndexEntry | undefined {
    const row = this.table.first<IndexTuple>(index);
    return row && entryOfRow(row);
  }

  /** Returns the entry at a place, if there is one. */
  entryAt(place: string): IndexEntry | undefined {
    const tuple = this.table.get<IndexTuple>(place);
    return tuple && entryOfRow([place, tuple]);
  }

  /** Reads up to `limit` entries of an index after a key. See `Table.scan`. */
  entries(index: string, after: string, limit: number): IndexEntry[] {
    return this.table.scan<IndexTuple>(index, after, limit).map(entryOfRow);
  }

  inputOf(job: Job): Uint8Array {
    return job.input ?? this.table.get(`input/${job.id}`)!;
  }

  /** Creates the row of a job whose id is unused. The caller must `move` it to an index next. */
  create(job: Job): void {
    this.table.create(`job/${job.id}`, job);
  }

  /** Writes a job. A large input moves to its own row, which clears `job.input`. */
  save(job: Job): void {
    if (job.input !== undefined && job.input.length > inlineBytes) {
      this.table.set(`input/${job.id}`, job.input, job.input.length);
      job.input = undefined;
    }
    this.table.set(`job/${job.id}`, job, bytesOf(job));
    this.onChange?.(job.id);
  }

  /** Saves a job in another index. A new job has the empty string as its place. */
  move(job: Job, place: string, at: number): void {
    const { table } = this;
    if (job.place !== "") this.#unlist(job.place, job.id);
    job.place = place;
    job.at = at;
    this.save(job);
    const tuple = indexTupleOf(job);
    table.insert(place, tuple);
    this.count(place, 1);
    if (job.key !== undefined) this.#updateAgeIndex(job, tuple);
  }

  /** Deletes a finished job. Its index row has these fields, so the job need not be read. */
  delete({ id, place, hasInputRow }: { id: string; place: string; hasInputRow: boolean }): void {
    this.#unlist(place, id);
    this.table.set(`job/${id}`, undefined);
    if (hasInputRow) this.table.set(`input/${id}`, undefined);
    this.onChange?.(id);
  }

  /** Deletes a job in any state. */
  remove(job: Job): void {
    if (job.agePlace !== undefined) this.table.remove(job.agePlace);
    this.delete({ id: job.id, place: job.place, hasInputRow: job.input === undefined });
  }

  /** Schedules the check of whether a row under `id/` or `key/` has expired. See timed_work.ts. */
  expireAt(row: string, time: number): void {
    this.table.insert(`expiry/${ordered(time)}${this.next()}`, [row, time]);
  }

  /** Lists a job under `keyed/` for as long as it is waiting. */
  #updateAgeIndex(job: Job, tuple: IndexTuple): void {
    const isWaiting = stateOf(job) === "waiting";
    if (isWaiting && job.agePlace === undefined) {
      job.agePlace = `keyed/${this.next()}`;
      this.table.insert(job.agePlace, tuple);
    } else if (!isWaiting && job.agePlace !== undefined) {
      this.table.remove(job.agePlace);
      job.agePlace = undefined;
    }
  }

  #unlist(place: string, id: string): void {
    const { meta } = this;
    if (meta.setAside?.includes(id)) meta.setAside = meta.setAside.filter((it) => it !== id);
    this.table.remove(place);
    this.count(place, -1);
  }

  /** Adds to the counts of the index that has this row. */
  count(place: string, change: number): void {
    const { counts, unread } = this.meta;
    counts[stateOf({ place })] += change;
    if (!place.startsWith(unreadPrefix)) return;
    const index = place.slice(0, place.lastIndexOf("/") + 1);
    unread[index] = (unread[index] ?? 0) + change;
    if (unread[index] === 0) delete unread[index];
  }
}
