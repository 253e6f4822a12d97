/** New jobs, as clients, transactions and sessions' handlers pass them to a queue. */
import { Buffer } from "node:buffer";
import { decode, encode } from "@mycnet/protocols/codec";
import type { Priority } from "@mycnet/protocols/frame";
import {
  type AnySchema,
  CallError,
  checkQueue,
  encodingErrorCode,
  inputError,
  invalidOption,
  jobDelay,
  type JobLimits,
  type JobOptions,
  oneOf,
  option,
  type OptionRule,
  type OptionRules,
  parseDuration,
  parseValue,
  type QueueDefinition,
  queueLimits,
  textOf,
  type TransactionBodyContext,
  validateStrictly,
} from "../../../core/mod.ts";
import { type SentFields, sentFieldsOf } from "../../shared/fields/sent_fields.ts";
import { mayHaveDefaults } from "../../shared/records/state_defaults.ts";
import {
  type ParsedInput,
  pinDefaults,
  type PinnedForm,
} from "../../shared/records/stored_defaults.ts";
import { queuesTypeName } from "../../shared/shards/internal_types.ts";
import {
  type BatchNumber,
  outboxOf,
  type OutboxReceiver,
  receiverOf,
} from "../shards/outbox/receiver.ts";
import type { Watch } from "./watched_jobs.ts";

/** The number of completed and of cancelled jobs that a queue keeps by default. */
const usualKeepCount = 10_000;
/** The age of failed jobs that have no limit: 100 years, since a host takes only finite numbers. */
export const unlimitedAgeMs: number = 36_500 * 86_400_000;
/** From the highest to the lowest. */
export const priorities = ["critical", "high", "normal", "low"] as const;

/** {@linkcode JobLimits} with their defaults. */
export interface Limits {
  readonly concurrency: number;
  readonly rate?: readonly [limit: number, perMs: number] | undefined;
}

/** The part of a definition that a queue's host needs. It has none of the application's code. */
export interface QueueSettings extends Limits {
  readonly version: number;
  readonly attempts: number;
  readonly backoffMs: number;
  readonly perKey: Limits;
  readonly deduplicateMs: number;
  readonly keepCount: number;
  readonly keepMs: number;
  readonly maxWaiting: number;
  /** Older stored settings have none. */
  readonly keepFailed?: Retention | undefined;
}

/** How many finished jobs of one state are kept, and for how long. */
export interface Retention {
  readonly count?: number | undefined;
  readonly ms: number;
}

/** A validated job that is not in its queue yet. */
export interface NewJob {
  /** The user's id. */
  readonly id?: string | undefined;
  /** A random id, if the adder must know it before the queue has the job. */
  readonly randomId?: string | undefined;
  readonly key?: string | undefined;
  readonly priority?: Priority | undefined;
  /** Counted on the host's clock. */
  readonly delayMs?: number | undefined;
  readonly dueAt?: number | undefined;
  readonly version: number;
  readonly input: Uint8Array;
  readonly fields?: SentFields | undefined;
  /** A `traceparent`. */
  readonly trace?: string | undefined;
  /** The gateway's request that has added it. */
  readonly requestId?: string | undefined;
  /** Digests of the gateway client that has chosen its id, of that call, and of what it has sent. */
  readonly origin?: {
    readonly client: string;
    readonly call?: string | undefined;
    readonly input?: string | undefined;
  } | undefined;
  readonly replace?: true | undefined;
  readonly watch?: Watch | undefined;
}

/** Jobs that are added together. */
export interface JobBatch {
  readonly settings: QueueSettings;
  readonly jobs: readonly NewJob[];
  /** Set by an outbox. */
  readonly from?: BatchNumber | undefined;
}

/** The receiver that the queues plugin contributes. A destination's key is a queue's name. */
export interface JobReceiver extends OutboxReceiver<JobBatch> {
  /** Validates a job, and gives it an id and the current trace. */
  prepare(definition: QueueDefinition, input: unknown, options?: JobOptions): NewJob;
  /** Has a batch added if the transaction commits. */
  stage(queue: string, batch: JobBatch, tx: TransactionBodyContext): Promise<unknown>;
}

/** Has a job added if a session's running handler commits. */
export function addJobInHandler(
  context: object,
  definition: QueueDefinition,
  input: unknown,
  options: JobOptions | undefined,
): { id: string } {
  const outbox = outboxOf(context, "add");
  const receiver = jobReceiverOf(outbox.receivers);
  const job = receiver.prepare(definition, input, options);
  const batch: JobBatch = { settings: settingsOf(definition), jobs: [job] };
  outbox.send({ type: queuesTypeName, key: definition.name }, batch);
  return { id: job.id ?? job.randomId! };
}

/** Has a job added if a transaction commits. */
export async function addJobInTransaction(
  receivers: Iterable<OutboxReceiver>,
  tx: TransactionBodyContext,
  definition: QueueDefinition,
  input: unknown,
  options: JobOptions | undefined,
): Promise<{ id: string }> {
  const receiver = jobReceiverOf(receivers);
  const job = receiver.prepare(definition, input, options);
  await receiver.stage(definition.name, { settings: settingsOf(definition), jobs: [job] }, tx);
  return { id: job.id ?? job.randomId! };
}

function jobReceiverOf(receivers: Iterable<OutboxReceiver>): JobReceiver {
  return receiverOf(receivers, { type: queuesTypeName, key: "" }) as JobReceiver;
}

/** The rule for ids and keys. */
export const jobName: OptionRule = {
  expected: `a string of 1 to ${queueLimits.nameBytes} bytes`,
  accepts: (it) =>
    typeof it === "string" && it !== "" && it.isWellFormed() &&
    Buffer.byteLength(it) <= queueLimits.nameBytes,
};
/** Only the ids that a host generates start with `@`, so they need no check for duplicates. */
export const userId: OptionRule = {
  expected: `${jobName.expected} that does not start with @`,
  accepts: (it) => jobName.accepts(it) && !`${it}`.startsWith("@"),
};
const jobRules: OptionRules<JobOptions> = {
  id: userId,
  key: jobName,
  priority: oneOf(priorities),
  delay: jobDelay,
  replace: option.boolean,
};

/** Returns a definition's settings. */
export function settingsOf(
  { queue }: { queue: Omit<QueueDefinition["queue"], "input"> },
): QueueSettings {
  const limitsOf = ({ concurrency, rate }: JobLimits, usual: number): Limits => ({
    concurrency: concurrency ?? usual,
    rate: rate && [rate.limit, parseDuration(rate.per)],
  });
  const { count, age = unlimitedAgeMs } = queue.keepFailed ?? {};
  return {
    ...limitsOf(queue, queueLimits.running),
    version: queue.version,
    attempts: queue.attempts ?? 5,
    backoffMs: parseDuration(queue.backoff ?? "1s"),
    perKey: limitsOf(queue.perKey ?? {}, 1),
    deduplicateMs: parseDuration(queue.deduplicateFor ?? "24h"),
    keepCount: queue.keep?.count ?? usualKeepCount,
    keepMs: parseDuration(queue.keep?.age ?? "7d"),
    maxWaiting: queue.maxWaiting ?? 10_000_000,
    keepFailed: { count, ms: parseDuration(age) },
  };
}

/** Validates and encodes a job. @throws `invalid_argument`, `too_large`. */
export function newJob(
  definition: QueueDefinition,
  value: unknown,
  options: JobOptions | undefined,
  trace: string | undefined,
  requestId: string | undefined,
): NewJob {
  checkQueue("queue", definition);
  if (options !== undefined) validateStrictly("add", options, jobRules);
  const { name, queue: { version, input: schema } } = definition;
  const bytes = encodeValue(value, "input");
  // As the worker will see it. The schema's transforms apply there.
  const stored = decode(bytes);
  const fields = sentFieldsOf(schema, stored);
  const parsed = parseValue(schema, stored);
  if (parsed instanceof Promise) {
    parsed.catch(() => {});
    throw invalidOption("add", `the input schema of "${name}" must be synchronous`);
  }
  if (parsed.issues !== undefined) throw inputError(parsed.issues, `the input of "${name}"`);
  const input = withDefaults(schema, { bytes, input: stored, output: parsed.value });
  // Undefined fields would be a quarter of a small job on the wire.
  const isBare = options === undefined && trace === undefined && requestId === undefined;
  if (isBare) return fields === undefined ? { version, input } : { version, input, fields };
  const { id, key, priority, delay, replace } = options ?? {};
  if (replace && id === undefined) throw invalidOption("add", "replace needs the id of a job");
  let job: NewJob = { id, key, priority, version, input, trace, replace: replace || undefined };
  if (fields !== undefined) job = { ...job, fields };
  if (requestId !== undefined) job = { ...job, requestId };
  if (delay === undefined) return job;
  if (delay instanceof Date) return { ...job, dueAt: +delay };
  return { ...job, delayMs: typeof delay === "number" ? delay : parseDuration(delay) };
}

/** Returns an input with its defaults, so that every attempt gets the same. @throws `too_large`. */
function withDefaults(schema: AnySchema, parsed: ParsedInput): Uint8Array {
  if (!mayHaveDefaults(schema)) return parsed.bytes;
  const { bytes } = pinDefaults(schema, parsed) as PinnedForm; // The schema is synchronous.
  return checkedSize(bytes, "input", queueLimits.valueBytes);
}

/** Encodes a job's input, result or progress. @throws `invalid_argument`, `too_large`. */
export function encodeValue(
  value: unknown,
  what: string,
  limit: number = queueLimits.valueBytes,
): Uint8Array {
  let bytes: Uint8Array;
  try {
    bytes = encode(value, what);
  } catch (cause) {
    const message = `the job's ${what} cannot be stored: ${textOf(cause)}`;
    throw new CallError(encodingErrorCode(cause), message, { cause });
  }
  return checkedSize(bytes, what, limit);
}

function checkedSize(bytes: Uint8Array, what: string, limit: number): Uint8Array {
  if (bytes.length <= limit) return bytes;
  throw new CallError(
    "too_large",
    `the job's ${what} has ${bytes.length} bytes; the limit is ${limit}`,
    {
      remedy: "Keep large values elsewhere, and pass a reference to them.",
    },
  );
}

/** The length of an id or key for which the log entry of a full batch has room, in bytes. */
const reservedNameBytes = 128;

/**
 * Returns what an id or key takes beyond that room. It is in several rows, and their keys escape
 * control characters.
 */
function excessBytes(name: string | undefined): number {
  if (name === undefined) return 0;
  const escaped = name.match(/\p{Cc}/gu)?.length ?? 0;
  return 6 * (escaped + Math.max(0, Buffer.byteLength(name) - reservedNameBytes));
}

/** The names of the fields do not count as input, so they have a limit of their own. */
const maxFieldBytes = 2 * queueLimits.batchBytes;

/** Counts jobs against the limits of one batch. */
export class BatchSize {
  #jobs = 0;
  #bytes = 0;
  #fieldBytes = 0;

  /** Adds jobs, or returns false if they do not fit. */
  tryAdd(jobs: readonly NewJob[]): boolean {
    const bytes = jobs.reduce(
      (sum, it) =>
        sum + it.input.length + (it.watch?.watcher.tag.length ?? 0) +
        excessBytes(it.id) + excessBytes(it.key),
      this.#bytes,
    );
    if (this.#jobs + jobs.length > queueLimits.batchJobs || bytes > queueLimits.batchBytes) {
      return false;
    }
    const fieldBytes = jobs.reduce((sum, it) => sum + (it.fields?.length ?? 0), this.#fieldBytes);
    if (fieldBytes > maxFieldBytes) return false;
    this.#fieldBytes = fieldBytes;
    this.#jobs += jobs.length;
    this.#bytes = bytes;
    return true;
  }

  /** @throws `too_large`. */
  add(jobs: readonly NewJob[]): void {
    if (this.tryAdd(jobs)) return;
    const { batchJobs, batchBytes } = queueLimits;
    const message =
      `at most ${batchJobs} jobs with ${batchBytes} bytes of input can be added together`;
    throw new CallError("too_large", message, { remedy: "Add them in several steps." });
  }
}
