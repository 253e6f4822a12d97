/**
 * The requests that a queue's primary answers: their types, their schemas and their errors.
 *
 * They are the methods of one internal session type, whose key is the queue's name. So routing,
 * retries and deduplication are those of session calls. {@linkcode Requests} lists them, except
 * for two that are not sent that way: `stage`, by which a transaction adds jobs, and the stream of
 * changes behind `watch`.
 */
import { z } from "zod";
import {
  type AddedJob,
  CallError,
  changesMethod,
  codeOf,
  defineSession,
  type JobState,
  partsOf,
  queueLimits,
  type QueueStatus,
  serviceName,
  withChangesMethod,
} from "../../../../core/mod.ts";
import { maxSentFieldsBytes } from "../../../shared/fields/sent_fields.ts";
import { queuesTypeName } from "../../../shared/shards/internal_types.ts";
import {
  BatchSize,
  type JobBatch,
  jobName,
  type NewJob,
  priorities,
  type QueueSettings,
  userId,
} from "../../shared/jobs.ts";
import type { Isolation } from "../../../shared/calls/suspects.ts";
import type { OutcomePage, OutcomeRequest, Watch } from "../../shared/watched_jobs.ts";
import { groupOf, type PlacedType } from "../../../shared/shards/placement.ts";
import type { BulkAction, BulkPage, BulkRequest, DestroyPage } from "../state/bulk.ts";
import type { Job, WorkerRef } from "../state/jobs.ts";
import type { Outcome } from "../state/outcome.ts";
import type { SuspectReport } from "../state/starting.ts";

/** All queues share these shards, so their background work does not grow with the queues. */
export const shardCount = 6;
/** The longest time for which a primary keeps a long poll open, in ms. */
export const longPollMs = 50_000;
/** The longest long poll of a worker that has jobs, in ms. Its requests are its heartbeats. */
export const heartbeatMs = 400;
/** A message takes no further job or result once it has this many bytes. */
export const messageBytes: number = 256 * 1024;
/** How much of an error a job records. Lengths are in characters. */
export const failureLimits = {
  reasonLength: 500,
  causes: 5,
  causeLength: 200,
  stackLength: 4000,
} as const;
/** How long an unknown job may take to arrive from a session's outbox or a transaction, in ms. */
export const arrivalMs = 10_000;
/** The number of results that one node may wait for in one queue. */
export const maxAwaited = 10_000;
/** The largest tag by which a workflow recognises the outcome of a job that it watches. */
const maxTagBytes = 512;
export const jobStates = [
  "waiting",
  "delayed",
  "running",
  "completed",
  "failed",
  "cancelled",
] as const;

/** The states to which each action applies. */
export const bulkStates: Readonly<Record<BulkAction, readonly JobState[]>> = {
  count: jobStates,
  retry: ["failed", "cancelled", "delayed"],
  cancel: ["waiting", "delayed", "running"],
  delete: jobStates.filter((it) => it !== "running"),
};

/** The `details` of the error for an unknown job. */
export interface MissingJob {
  /** How long the job may take to arrive from a session's outbox, in ms. */
  readonly arrivalMs: number;
}

/** The `details` of `permission_denied` for one part of a request. The others can be sent again. */
export interface RefusedPart {
  /** The position among the groups of `add`. */
  readonly group?: number;
  /** One of the ids of `wait`. */
  readonly id?: string;
}

/** Returns the part of a request that an error refuses, if it names one. */
export function refusedPart(error: unknown): RefusedPart {
  return codeOf(error) === "permission_denied" ? Object(partsOf(error, "details").details) : {};
}

/**
 * A worker's long poll for jobs, which is also its heartbeat and its report of outcomes. It lists
 * all attempts that the worker has, so a lost message or a new primary needs no further recovery.
 */
export interface SyncRequest {
  readonly worker: Omit<WorkerRef, "node">;
  /**
   * A hash of the worker's version, input schema and retired fields. A job that one reader has
   * refused is still offered to others.
   */
  readonly reader: string;
  readonly settings: QueueSettings;
  /** The most attempts that the worker runs at once. It is 0 while the worker drains. */
  readonly concurrency: number;
  /**
   * False until the worker has had an answer. It gets no job before that, because it would stop
   * without reporting the job.
   */
  readonly isKnown: boolean;
  /** Counts the worker's requests. */
  readonly number: number;
  /**
   * All requests up to this number have ended on the worker. So a job that was assigned in answer
   * to one of them, and that this request does not list, has never arrived.
   */
  readonly settled: number;
  /** The tokens of its attempts that are not in `outcomes`. */
  readonly holding: readonly string[];
  /** How its finished attempts have ended. They are repeated until an answer confirms them. */
  readonly outcomes: readonly (readonly [token: string, outcome: Outcome])[];
  readonly progress: readonly (readonly [token: string, value: Uint8Array])[];
  /** The attempts that the primary may have given up, with the ids of their jobs. */
  readonly overdue?: readonly (readonly [token: string, id: string])[] | undefined;
  /** True if the primary should delay its answer until it has news. */
  readonly waits: boolean;
  /** The worker's slots for _suspects_, the jobs that may have crashed earlier workers. */
  readonly suspects: SuspectReport;
}

/** An attempt that a worker is to run. */
export interface Assignment
  extends Pick<Job, "id" | "key" | "version" | "trace" | "attempts" | "requestId" | "fields"> {
  /** Names this attempt in all later requests and answers. */
  readonly token: string;
  readonly input: Uint8Array;
  /**
   * Tells the job from earlier ones with its id. It is 0 for a workflow's job, whose id is unique,
   * and which a restored run adds again. Release 10 sends none.
   */
  readonly addedAt?: number | undefined;
  /** True if the job is a suspect, and takes the slot that the worker has offered. */
  readonly isSuspect?: true | undefined;
}

/** The primary's answer to a worker. */
export interface SyncResponse {
  readonly jobs: readonly Assignment[];
  /** The tokens of the attempts that were cancelled. */
  readonly cancelled: readonly string[];
  /** The tokens of the attempts that the primary no longer counts as this worker's. */
  readonly revoked: readonly string[];
  /**
   * The cancelled attempts that count as running until their handlers end, each with the reason.
   */
  readonly aborted?: readonly (readonly [token: string, reason: string])[] | undefined;
  /** How long the primary kept the request open. The lease starts that long after the send. */
  readonly heldMs: number;
  /** How the next suspect must run, if one is waiting. */
  readonly nextSuspect?: Isolation | undefined;
}

/** The end of a job. A job that does not exist has no `state`. */
export interface JobEnd {
  readonly id: string;
  readonly state?: JobState;
  readonly result?: Uint8Array | undefined;
  readonly reason?: string | undefined;
}

/** The requests that `Connection.request` sends, with their answers. */
export interface Requests {
  /** Each group is added whole, or is null if it does not fit. */
  add(
    input: { settings: QueueSettings; groups: readonly (readonly NewJob[])[] },
  ): (AddedJob[] | null)[];
  /** Adds an operator's job, with the version and settings that the queue has stored. */
  submit(job: Omit<NewJob, "version">): AddedJob;
  /** Adds the jobs of a session's outbox. A repeated batch is ignored. */
  deliver(input: JobBatch): null;
  sync(input: SyncRequest): SyncResponse;
  /** Answers as soon as one of the jobs has ended. Those in `fresh` may still be in an outbox. */
  wait(input: { ids: readonly string[]; fresh: readonly string[] }): JobEnd[];
  get(id: string): Job | null;
  list(
    input: { state: JobState; after: string; limit: number },
  ): { jobs: Job[]; next?: string | undefined };
  retry(id: string): boolean;
  cancel(id: string): boolean;
  /** Cancels a job unless it has had an attempt. */
  withdraw(id: string): boolean;
  delete(id: string): boolean;
  /** Returns the outcomes of the jobs that a workflow's shard watches. */
  outcomes(input: OutcomeRequest): OutcomePage;
  bulk(input: BulkRequest): BulkPage;
  /** Deletes one page of the queue's rows. The caller repeats it until `isDone`. */
  destroy(input: null): DestroyPage;
  pause(isPaused: boolean): null;
  status(input: null): QueueStatus;
  /** All queues of the key's shard. */
  queues(input: null): QueueStatus[];
}

/** The public methods behind the requests that have another name. */
const operations: Readonly<Record<string, string>> = {
  deliver: "add",
  stage: "add",
  submit: "add",
  sync: "work",
  wait: "result",
  withdraw: "cancel",
  outcomes: "result",
  [changesMethod]: "watch",
};

let defined: PlacedType | undefined;

/** Returns the type. Its schemas are built on first use, because most nodes have no queue. */
export function queuesType(): PlacedType {
  defined ??= buildType();
  return defined;
}

function buildType(): PlacedType {
  const count = z.int().min(0);
  const token = z.string().max(64);
  const name = z.string().refine(jobName.accepts, jobName.expected);
  const id = z.string().refine(userId.accepts, userId.expected);
  const settings = settingsSchema();
  const owner = z.object({ type: z.string().regex(serviceName), shard: count });
  const optional = { id, randomId: id, key: name, priority: z.enum(priorities), trace: token };
  const jobs = z.array(
    z.object({
      ...optional,
      fields: z.string().max(maxSentFieldsBytes),
      requestId: token,
      origin: z.object({ client: token, call: token.optional(), input: token.optional() }),
      delayMs: z.number(),
      dueAt: z.number(),
      replace: z.literal(true),
      watch: watchSchema(owner),
    })
      .partial()
      .extend({ version: count, input: bytes(queueLimits.valueBytes) }),
  );
  const fits = (it: NewJob[]) => new BatchSize().tryAdd(it);
  const groups = z.array(jobs).max(queueLimits.batchJobs).refine((it) => fits(it.flat()));
  const batch = z.object({ settings, jobs: jobs.refine(fits) });
  const ids = z.array(name).max(maxAwaited);
  const ordered = (input: z.ZodType) => ({ input, output: z.unknown() });
  // A `readOnly` call waits behind no other call and is not deduplicated. Those of them that change
  // the queue (`deliver`, `sync` and `outcomes`) are idempotent.
  const unordered = (input: z.ZodType) => ({ ...ordered(input), readOnly: true });
  const methods = {
    stage: ordered(batch),
    add: ordered(z.object({ settings, groups })),
    submit: ordered(jobs.element.omit({ version: true })),
    // `from` is the sending outbox and the number of its batch, by which a repeat is recognised.
    deliver: unordered(batch.extend({ from: z.tuple([z.hex().max(64), count]) })),
    sync: unordered(syncSchema(settings)),
    wait: unordered(z.object({ ids, fresh: ids })),
    get: unordered(name),
    list: unordered(
      z.object({ state: z.enum(jobStates), after: z.string(), limit: count.min(1).max(1000) }),
    ),
    retry: ordered(name),
    cancel: ordered(name),
    withdraw: ordered(name),
    delete: ordered(name),
    outcomes: unordered(
      owner.extend({
        acknowledged: z.array(z.string().regex(/^[0-9a-z]{22}$/)).max(1000),
        waitsIn: z.string().max(100).optional(),
      }),
    ),
    bulk: ordered(bulkSchema(name)),
    destroy: ordered(z.null()),
    pause: ordered(z.boolean()),
    status: unordered(z.null()),
    queues: unordered(z.null()),
  };
  const type = defineSession(queuesTypeName, {
    version: 1,
    shards: shardCount,
    state: z.unknown(),
    methods,
  });
  // All rows and transactions of a queue are in its shard.
  return { ...withChangesMethod(type), placement: "group", labelCall: labelRequest };
}

/** Names a request in an error, by the public method behind it. */
export function labelRequest(key: string, request: string, input: unknown): string {
  if (request === "queues") return "listing the queues";
  const queue = request === "stage" ? groupOf(key) : key;
  return `${operationOf(request, input)}() of the queue "${queue}"`;
}

/** Returns the public method behind a request. */
export function operationOf(request: string, input: unknown): string {
  if (request === "pause" && !input) return "resume";
  if (request === "bulk") return `${(input as BulkRequest).action}Many`;
  return operations[request] ?? request;
}

function settingsSchema(): z.ZodType {
  const count = z.int().min(0);
  const ms = z.number().min(0);
  const limits = z.object({
    concurrency: z.int().min(1).max(queueLimits.running),
    rate: z.tuple([count, ms]).optional(),
  });
  const counts = { version: count, attempts: count, keepCount: count, maxWaiting: count };
  return limits.extend({
    ...counts,
    perKey: limits,
    backoffMs: ms,
    deduplicateMs: ms,
    keepMs: ms,
    keepFailed: z.object({ count: count.optional(), ms }).optional(),
  });
}

function watchSchema(owner: z.ZodObject<{ type: z.ZodString; shard: z.ZodInt }>): z.ZodType<Watch> {
  return z.object({
    watcher: owner.extend({ tag: bytes(maxTagBytes) }),
    wasAdded: z.boolean().optional(),
    retries: z.boolean().optional(),
    stop: z.object({ aborts: z.boolean(), needsCertainty: z.boolean() }).optional(),
  });
}

function bulkSchema(key: z.ZodType<string>): z.ZodType {
  return z.object({
    action: z.enum(["count", "retry", "cancel", "delete"]),
    state: z.enum(jobStates),
    key: key.optional(),
    since: z.number().optional(),
    until: z.number().optional(),
    after: z.string().max(1000),
  }).refine(({ action, state }) => bulkStates[action].includes(state), {
    path: ["state"],
    message: "the action does not apply to jobs in this state",
  });
}

function syncSchema(settings: z.ZodType): z.ZodType {
  const count = z.int().min(0);
  const token = z.string().max(64);
  const reason = z.string().max(failureLimits.reasonLength);
  const reader = z.string().regex(/^[0-9a-f]{12}$/);
  const outcome = z.discriminatedUnion("kind", [
    z.object({ kind: z.literal("completed"), result: bytes(queueLimits.valueBytes).optional() }),
    z.object({
      kind: z.enum(["failed", "fatal", "lost", "timeout"]),
      reason,
      causes: z.array(z.string().max(failureLimits.causeLength)).max(failureLimits.causes)
        .optional(),
      stack: z.string().max(failureLimits.stackLength).optional(),
      isUncertain: z.literal(true).optional(),
      later: z.object({ delayMs: z.number().min(0), hold: z.enum(["key", "queue"]).optional() })
        .optional(),
    }),
    z.object({ kind: z.literal("unreadable"), reason, reader }),
    z.object({
      kind: z.literal("released"),
      isUnstarted: z.literal(true).optional(),
      isUncertain: z.literal(true).optional(),
    }),
  ]);
  const isolation = z.enum(["limited", "alone"]).optional();
  const waiting = z.array(token).optional();
  return z.object({
    worker: z.object({ id: token, generation: z.number(), silenceMs: z.number() }),
    reader,
    settings,
    concurrency: count.max(queueLimits.workerConcurrency),
    isKnown: z.boolean(),
    number: count,
    settled: count,
    holding: z.array(token),
    outcomes: z.array(z.tuple([token, outcome])),
    progress: z.array(z.tuple([token, bytes(queueLimits.progressBytes)])),
    overdue: z.array(z.tuple([token, z.string().max(queueLimits.nameBytes)])).optional(),
    waits: z.boolean(),
    suspects: z.object({ held: count, offered: isolation, expected: isolation, waiting }),
  });
}

function bytes(most: number): z.ZodType<Uint8Array> {
  return z.custom<Uint8Array>((it) => it instanceof Uint8Array && it.length <= most);
}

/** Returns the error for a queue that has reached `maxWaiting`. */
export function queueFull(queue: string): CallError {
  return new CallError("overloaded", `the queue "${queue}" is full, so nothing was added`, {
    remedy: "Start more workers, or raise maxWaiting in their defineQueue.",
  });
}

/** Returns the error for an unknown id. */
export function noSuchJob(queue: string, id: string, details?: MissingJob): CallError {
  return new CallError("not_found", `the queue "${queue}" has no job ${JSON.stringify(id)}`, {
    remedy: "Check the id. Finished jobs are deleted as `keep` in defineQueue says.",
    details,
  });
}
