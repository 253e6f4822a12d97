/** Job queues. Full nodes store the jobs in replicated shards, and workers run them. */
import type { Priority } from "@mycnet/protocols/frame";
import { type Capability, capability } from "../kernel/plugin.ts";
import type { SchemaInput, SchemaOutput } from "../kernel/schema.ts";
import type { UntypedAuthorize } from "./gateway.ts";
import type { AnySchema, HandlerLog, ReadinessProbe } from "./services.ts";

/** The limits of queues. */
export const queueLimits = {
  /** The maximum size of a job's encoded input, and of its result, in bytes. */
  valueBytes: 256 * 1024,
  /** The maximum size of a job's encoded progress, in bytes. */
  progressBytes: 1024,
  /** The maximum length of a job's id or key, in bytes of UTF-8. */
  nameBytes: 256,
  /** The maximum number of jobs that are added together. */
  batchJobs: 1000,
  /** The maximum total size of their inputs, in bytes. */
  batchBytes: 512 * 1024,
  /** The maximum `concurrency` of one worker. */
  workerConcurrency: 1000,
  /** The maximum number of a queue's jobs that run at once. */
  running: 10_000,
} as const;

/** Limits on running jobs, which hold for the whole cluster. */
export interface JobLimits {
  /** How many jobs run at once. */
  readonly concurrency?: number;
  /** At most `limit` attempts start in each window of `per`: `"1m"` or milliseconds. */
  readonly rate?: { readonly limit: number; readonly per: number | string };
}

/** The second argument of `defineQueue`. Durations are `"1h"` or milliseconds. */
export interface QueueParts<I extends AnySchema, O extends AnySchema | undefined>
  extends JobLimits {
  /** A job runs only on workers with at least the version that added it. */
  readonly version: number;
  /** The schema of a job's input. It must be synchronous. */
  readonly input: I;
  /** The schema of a job's result. Without it, no result is stored. */
  readonly output?: O;
  /**
   * Fields of the input that are removed on purpose, such as `"bio"` or `"author.bio"`. A job with
   * any other field that its adder declares waits for a worker that has it.
   */
  readonly retiredFields?: readonly string[];
  /** How often a job is tried. Default 5. */
  readonly attempts?: number;
  /** The wait before the first retry. It doubles, up to an hour, with jitter. Default 1 s. */
  readonly backoff?: number | string;
  /** The time limit of one attempt. Default: none. */
  readonly timeout?: number | string;
  /** The limits for jobs with the same `key`. Default: one at a time. */
  readonly perKey?: JobLimits;
  /** How long after its `add` the id of a finished job still counts as known. Default 24 h. */
  readonly deduplicateFor?: number | string;
  /** How many completed and cancelled jobs are kept, each. Default: 10,000, for 7 days. */
  readonly keep?: { readonly count?: number; readonly age?: number | string };
  /** Limits on the failed jobs that are kept. Default: all, until they are retried or deleted. */
  readonly keepFailed?: { readonly count?: number; readonly age?: number | string };
  /** The number of waiting and delayed jobs at which `add` is refused. Default 10,000,000. */
  readonly maxWaiting?: number;
}

/** The contract shared by a queue's clients and workers. Created by `defineQueue`. */
export interface QueueDefinition<
  I extends AnySchema = AnySchema,
  O extends AnySchema | undefined = AnySchema | undefined,
> {
  /** The queue's cluster-wide name. */
  readonly name: string;
  /** Its schemas and settings. */
  readonly queue: QueueParts<I, O>;
}

/** The input that `add` takes for a queue. */
export type JobInput<D extends QueueDefinition> = SchemaInput<D["queue"]["input"]>;

/** The result of a queue's jobs. */
export type JobResult<D> = D extends QueueDefinition<AnySchema, infer O>
  ? O extends AnySchema ? SchemaOutput<O> : undefined
  : never;

/** The options of one job. */
export interface JobOptions {
  /** Adding a job with a known id changes nothing. It may not start with `@`. Default: a new id. */
  readonly id?: string | undefined;
  /** Jobs with the same key run in order, within the queue's `perKey` limits. */
  readonly key?: string | undefined;
  /** When it may start: after `"1h"` or milliseconds, or at a date. */
  readonly delay?: number | string | Date | undefined;
  /** Jobs of a higher priority start first. Default `normal`. */
  readonly priority?: Priority | undefined;
  /** Takes the place of the job with this `id`. If that one is running, it runs afterwards. */
  readonly replace?: boolean | undefined;
}

/** How long `add` and `addMany` try. */
export interface AddOptions {
  /** The time limit, with any wait for earlier adds and for a failover. Default 30 s. */
  readonly timeout?: number | string | undefined;
  /** Gives up when it aborts. */
  readonly signal?: AbortSignal | undefined;
}

/** Selects jobs for `retryMany`, `cancelMany` or `deleteMany`. */
export interface BulkJobOptions<State extends JobState = JobState> {
  /** The jobs that are in this state when the operation begins. */
  readonly state: State;
  /** Only those with this key. */
  readonly key?: string | undefined;
  /** Only those whose {@linkcode JobInfo.at} is at or after this time. */
  readonly since?: Date | undefined;
  /** Only those whose {@linkcode JobInfo.at} is before this time. */
  readonly until?: Date | undefined;
  /** Stops the operation when it aborts. The jobs that it has changed stay so. */
  readonly signal?: AbortSignal | undefined;
  /** Gets the numbers of the selected jobs that were changed and that were left alone so far. */
  readonly onProgress?: ((changed: number, skipped: number) => void) | undefined;
}

/** The result of `add`. */
export interface AddedJob {
  /** The job's id. */
  readonly id: string;
  /** True if the id was known, so that nothing was added. */
  readonly duplicate: boolean;
}

/** The state of a job. A `delayed` one waits for its delay, its backoff or its key's rate limit. */
export type JobState = "waiting" | "delayed" | "running" | "completed" | "failed" | "cancelled";

/** A job, as `get` and `list` return it. Its values are not checked against any schema. */
export interface JobInfo {
  /** The job's id. */
  readonly id: string;
  /** Its key, if it has one. */
  readonly key: string | undefined;
  /** Its priority. */
  readonly priority: Priority;
  /** Its state. */
  readonly state: JobState;
  /** When it was added. */
  readonly addedAt: Date;
  /** When it entered its state or, if it is delayed, when it is due. */
  readonly at: Date;
  /** The node that runs it now. */
  readonly node: string | undefined;
  /** The number of attempts that have started. */
  readonly attempts: number;
  /** The last ten failed attempts. */
  readonly failures: readonly {
    readonly node: string;
    /** `fatal` is not retried. `lost` ended with its worker; like `timeout`, it may have taken effect. */
    readonly kind: "failed" | "fatal" | "lost" | "timeout";
    readonly reason: string;
    /** The messages of the error's causes, the nearest first. */
    readonly causes?: readonly string[] | undefined;
    /** The stacks of the error and its causes. Only the latest failure that has one keeps it. */
    readonly stack?: string | undefined;
    readonly at: Date;
  }[];
  /** Why it waits for another version of the worker. */
  readonly unreadable: string | undefined;
  /** Its input. */
  readonly input: unknown;
  /** The progress that its latest attempt has reported. */
  readonly progress: unknown;
  /** Its result, if it is completed. */
  readonly result: unknown;
}

/** The status of a queue. */
export interface QueueStatus {
  /** The queue's name. */
  readonly name: string;
  /** True if no job starts. */
  readonly paused: boolean;
  /** The number of stored jobs in each state. */
  readonly counts: Readonly<Record<JobState, number>>;
  /** The numbers of jobs that were ever added, completed and failed. */
  readonly totals: Readonly<Record<"added" | "completed" | "failed", number>>;
  /** How long the oldest waiting job has waited, or 0. */
  readonly oldestWaitingMs: number;
  /** The number of waiting jobs that need another version of the worker. */
  readonly unreadable: number;
  /** The ids of the nodes that work on it. */
  readonly workers: readonly string[];
  /** The number of failed jobs that the retention has ever deleted, if any. */
  readonly failedDeleted?: number | undefined;
  /** While a handler holds the queue back: when jobs start again, in ms since 1970. */
  readonly heldUntil?: number | undefined;
}

/** Adds and manages the jobs of one queue. Each request is retried for 30 s across failovers. */
export interface QueueClient<Input = unknown, Result = unknown> {
  /**
   * Adds a job, and resolves once all its copies are on disk.
   * @throws `invalid_argument`; `too_large`; `overloaded` if the queue is full;
   * `deadline_exceeded`; `aborted`.
   */
  add(input: Input, options?: JobOptions & AddOptions): Promise<AddedJob>;
  /** Adds up to 1,000 jobs: all of them, or none. @throws as `add`. */
  addMany(
    jobs: readonly (JobOptions & { readonly input: Input })[],
    options?: AddOptions,
  ): Promise<AddedJob[]>;
  /**
   * Waits until a job has finished, by default without a time limit.
   * @throws `job_failed`; `cancelled`; `not_found`; `deadline_exceeded`; `aborted`.
   */
  result(
    id: string,
    options?: { readonly timeout?: number | string; readonly signal?: AbortSignal },
  ): Promise<Result>;
  /** Returns a job, if it is stored. */
  get(id: string): Promise<JobInfo | undefined>;
  /**
   * Yields a job as it is, and again after each change of its state or progress. It ends once the
   * job has finished. A slow reader skips to the latest.
   * @throws `not_found`; `aborted`.
   */
  watch(id: string, options?: { readonly signal?: AbortSignal }): AsyncIterableIterator<JobInfo>;
  /** Streams the jobs of one state. A job that changes meanwhile may be missed. */
  list(state: JobState): AsyncIterableIterator<JobInfo>;
  /** Returns the queue's counts and workers. */
  status(): Promise<QueueStatus>;
  /**
   * Runs a failed or cancelled job again with all its attempts, or a delayed or unreadable one now.
   * @returns false for any other job.
   * @throws `not_found`; `conflict` if it has ended as the step of a run, which retries it.
   */
  retry(id: string): Promise<boolean>;
  /**
   * Cancels a job. A running one has its signal aborted, and counts as cancelled when it ends.
   * With `unlessStarted`, a job that has had an attempt is left alone. A job that was set aside for
   * killing its workers can be cancelled too, so that health no longer reports it.
   * @returns false if it has already finished, or is left alone. @throws `not_found`.
   */
  cancel(id: string, options?: { readonly unlessStarted?: boolean }): Promise<boolean>;
  /**
   * Deletes a job, and forgets its id.
   * @returns false if it is running. @throws `not_found`.
   */
  delete(id: string): Promise<boolean>;
  /** Retries the selected jobs, except those that have ended as steps of runs. Returns how many. */
  retryMany(options: BulkJobOptions<"failed" | "cancelled" | "delayed">): Promise<number>;
  /** Cancels the selected jobs, and returns their number. */
  cancelMany(options: BulkJobOptions<"waiting" | "delayed" | "running">): Promise<number>;
  /** Deletes the selected jobs, and returns their number. */
  deleteMany(options: BulkJobOptions<Exclude<JobState, "running">>): Promise<number>;
  /**
   * Deletes the queue with its settings and all its jobs, and returns their number. Running jobs are
   * cancelled first. If it is interrupted, the queue stays paused.
   */
  destroy(options?: { readonly signal?: AbortSignal }): Promise<number>;
  /** Keeps jobs from starting. Running ones finish, and `add` still works. */
  pause(): Promise<void>;
  /** Lets jobs start again, also if a handler holds the queue back. */
  resume(): Promise<void>;
}

/** The context of one attempt of a job. */
export interface JobContext extends HandlerLog {
  /** The job's id. It is the same in every attempt, so it serves as an idempotency key. */
  readonly id: string;
  /** The job's key, if it has one. */
  readonly key: string | undefined;
  /** The attempt's number, from 1. */
  readonly attempt: number;
  /**
   * Aborts at a cancellation, the time limit, the end of a drain or the loss of the cluster. Once a
   * handler has read it, returning after the abort does not complete the job.
   */
  readonly signal: AbortSignal;
  /** Reports progress. The latest value is stored within about half a second. */
  progress(value: unknown): void;
}

/**
 * Runs a job. Returning completes it, and throwing fails the attempt.
 * `Extra` has the members that a wrapper of yours adds to the context.
 */
export type JobHandler<D, Extra = unknown> = D extends QueueDefinition<infer I, infer O> ? (
    input: SchemaOutput<I>,
    job: JobContext & Extra,
  ) => O extends AnySchema ? SchemaInput<O> | Promise<SchemaInput<O>> : unknown
  : never;

/** Options of `node.work`. */
export interface WorkOptions {
  /** How many jobs this node runs at once. Default 1. */
  readonly concurrency?: number;
  /** How long this node may be silent or blocked before others get its jobs. Default 4.5 s. */
  readonly silenceTimeout?: number | string;
  /** Lets gateways that list the queue add jobs and await them, if this function returns `true`. */
  readonly authorize?: UntypedAuthorize | undefined;
}

/** Adds and runs jobs. */
export interface Queues {
  /** Returns the client of a queue. */
  queue<D extends QueueDefinition>(definition: D): QueueClient<JobInput<D>, JobResult<D>>;
  /** Runs a queue's jobs until disposed. Disposal lets running jobs finish, as a drain does. */
  work<D extends QueueDefinition>(
    definition: D,
    handler: NoInfer<JobHandler<D>>,
    options?: WorkOptions,
  ): AsyncDisposable & ReadinessProbe;
}

/** The capability token of {@linkcode Queues}. */
export const queues: Capability<Queues> = capability("mycnet.queues");
