/**
 * Lets a gateway's clients add a queue's jobs and await them.
 *
 * A gateway reaches only services. So a worker with an `authorize` function _publishes_ its queue:
 * it serves a service of the queue's name, with the methods `add`, `result` and `watch`. Each call
 * is authorized on the worker, and then passed on to the queue's primary.
 */
import { z } from "zod";
import {
  type AddedJob,
  anySignal,
  approximateSchema,
  type CallContext,
  CallError,
  codeOf,
  currentRequestId,
  defineService,
  type DocumentedMethods,
  inputError,
  parseValue,
  type QueueClient,
  type QueueDefinition,
  type ReadinessProbe,
  type ServiceDefinition,
  type Services,
  textOf,
  type UntypedAuthorize,
} from "../../../../core/mod.ts";
import { callIdKey, claimsDigest, shortDigest } from "../../../shared/calls/gateway_client.ts";
import { requestMs } from "../../shards/requests/engine_client.ts";
import { type NewJob, newJob, settingsOf } from "../../shared/jobs.ts";
import { Adder } from "./adder.ts";
import type { Connection } from "../requests/connection.ts";
import type { AddAnswer } from "../state/adding.ts";
import { jobLabel } from "../state/place.ts";
import { arrivalMs, jobStates, noSuchJob } from "../requests/wire.ts";
import { parseResult } from "./client.ts";
import { valueSchema, withFields, withInput } from "../../shared/documented_schemas.ts";
import { findJob } from "./watch.ts";

/** The longest time for which a call of `result` waits before it answers `pending`, in ms. */
const longPollMs = 20_000;
/** The part of a request's time that is left for its answer, in ms. */
const answerMs = 1000;

/** A queue with the function that guards it. */
interface PublishedQueue {
  readonly definition: QueueDefinition;
  readonly client: QueueClient;
  readonly authorize: UntypedAuthorize;
}

/** Defines the service of a published queue. */
function serviceOf({ name, queue }: QueueDefinition) {
  // A custom schema has no JSON Schema, so these calls go only to the newest version. An older
  // version might strip fields from a job's result.
  const job = z.strictObject({ id: z.custom<string>((it) => typeof it === "string") });
  return defineService(name, {
    version: queue.version,
    ...queue.retiredFields && { retiredFields: queue.retiredFields },
    methods: {
      add: {
        // The queue checks the job's input. Without a JSON Schema, only the newest version gets it.
        input: z.strictObject({
          input: z.custom().optional(),
          id: z.string().optional(),
          key: z.string().optional(),
          delay: z.union([z.number(), z.string(), z.date()]).optional(),
          priority: z.enum(["critical", "high", "normal", "low"]).optional(),
        }),
        output: z.object({ id: z.string(), duplicate: z.boolean() }),
        timeout: "30s",
      },
      result: {
        input: job,
        output: z.object({
          state: z.enum(["pending", "completed", "failed", "cancelled"]),
          result: z.unknown().optional(),
        }),
        idempotent: true,
        timeout: longPollMs + 5000,
      },
      watch: {
        input: job,
        stream: z.object({
          state: z.enum(jobStates),
          progress: z.unknown().optional(),
          result: z.unknown().optional(),
        }),
        idempotent: true,
        endless: true,
        // For the first item: a job that is unknown may still be on its way.
        timeout: arrivalMs + 5000,
      },
    },
  });
}

type Methods = ReturnType<typeof serviceOf>["methods"];
type ResultAnswer = z.input<Methods["result"]["output"]>;
type WatchItem = z.input<Methods["watch"]["stream"]>;

type AccessRequest = Parameters<UntypedAuthorize>[0];
type Registration = AsyncDisposable & ReadinessProbe;

/** The queues of this node's workers, and the services of the published ones. */
export class PublishedQueues {
  readonly #services: Services;
  readonly #connection: Connection;
  readonly #clientOf: (definition: QueueDefinition) => QueueClient;
  /** Aborts when the node begins to drain. */
  readonly #draining: AbortSignal;
  /** The workers without an `authorize` function, with the names of their queues. */
  readonly #unpublished = new Map<Registration, string>();

  /** @param draining ends the waits for results, which would hold up a drain. */
  constructor(
    services: Services,
    connection: Connection,
    clientOf: (definition: QueueDefinition) => QueueClient,
    draining: AbortSignal,
  ) {
    this.#services = services;
    this.#connection = connection;
    this.#clientOf = clientOf;
    this.#draining = draining;
  }

  /** True if this node works a queue without publishing it. See `unpublishedQueues`. */
  isUnpublished(name: string): boolean {
    return this.#unpublished.values().some((it) => it === name);
  }

  /**
   * Returns a worker whose disposal also ends the service of its queue.
   * @throws as `Services.serve`, after it has stopped the worker.
   */
  add(
    definition: QueueDefinition,
    authorize: UntypedAuthorize | undefined,
    worker: Registration,
  ): Registration {
    const disposed = new AbortController();
    let served: Registration | undefined;
    try {
      if (authorize) {
        const client = this.#clientOf(definition);
        served = this.#serve({ definition, client, authorize }, disposed.signal);
      }
    } catch (error) {
      void worker[Symbol.asyncDispose]();
      throw error;
    }
    if (served === undefined) this.#unpublished.set(worker, definition.name);
    return {
      notReady: () => worker.notReady?.() ?? served?.notReady?.(),
      [Symbol.asyncDispose]: async () => {
        disposed.abort();
        this.#unpublished.delete(worker);
        await Promise.all([worker[Symbol.asyncDispose](), served?.[Symbol.asyncDispose]()]);
      },
    };
  }

  #serve(queue: PublishedQueue, disposed: AbortSignal): Registration {
    const stopping = anySignal(this.#draining, disposed);
    const { definition } = queue;
    const adder = new Adder(this.#connection, definition.name, settingsOf(definition));
    return this.#services.serve(withJobSchemas(serviceOf(definition), definition), {
      add: (request, context) =>
        this.#addJob(definition, adder, request, context).catch(rethrowToCaller),
      result: ({ id }, context) => outcomeOf(queue.client, id, context, stopping),
      watch: ({ id }, { signal }) => updatesOf(queue, id, signal),
    }, { authorize: authorizeJobs(queue) });
  }

  async #addJob(
    definition: QueueDefinition,
    adder: Adder,
    { input, ...options }: z.output<Methods["add"]["input"]>,
    context: CallContext,
  ): Promise<AddedJob> {
    const job = newJob(definition, input, options, this.#connection.trace, currentRequestId());
    const origin = originOf(job, input, context);
    const [added]: AddAnswer[] = await adder.add([{ ...job, origin }], requestMs);
    if (!added.isConflict) return added;
    const message = `${jobLabel(definition.name, added.id)} was added by someone else, ` +
      "with a different input or key";
    throw new CallError("conflict", message, {
      remedy: "Nothing was added. All clients share a queue's ids, so put the user into the id.",
    });
  }
}

/** Identifies the client and the call that add a job with an id. See state/origins.ts. */
function originOf(
  { id, key }: NewJob,
  input: unknown,
  { metadata }: CallContext,
): NewJob["origin"] {
  if (id === undefined || metadata.client === undefined) return undefined;
  const callId = metadata[callIdKey];
  // An anonymous client's name is its address, which may change between two attempts.
  const caller = metadata.client.replace(/^anonymous:.*/, "");
  return {
    client: shortDigest(metadata.client, claimsDigest(metadata, 0)),
    call: callId && shortDigest(caller, callId, id),
    input: shortDigest(key ?? null, input), // The job's own has defaults, which may be random.
  };
}

/** Gives the application's function the job's key and input, instead of the request's fields. */
function authorizeJobs(queue: PublishedQueue): UntypedAuthorize {
  return (request) =>
    request.method === "add" ? authorizeNewJob(queue, request) : authorizeStoredJob(queue, request);
}

async function authorizeNewJob({ definition, authorize }: PublishedQueue, request: AccessRequest) {
  const { input, key, ...options } = request.input as z.output<Methods["add"]["input"]>;
  const parsed = await parseValue(definition.queue.input, input);
  if (parsed.issues !== undefined) throw inputError(parsed.issues);
  const job = { key, input: parsed.value, options };
  return await authorize({ ...request, ...job });
}

/** `watch` shows the result too, so it is authorized as `result`, and one rule guards both. */
async function authorizeStoredJob(queue: PublishedQueue, request: AccessRequest) {
  const { definition, client, authorize } = queue;
  const { id } = request.input as z.output<Methods["result"]["input"]>;
  const job = await findJob(client, id).catch(rethrowToCaller);
  if (job === undefined) throw noSuchJob(definition.name, id);
  const parsed = await parseValue(definition.queue.input, job.input);
  // A job of an earlier version may not match the schema any more.
  const input = parsed.issues === undefined ? parsed.value : job.input;
  return await authorize({ ...request, method: "result", key: job.key, input });
}

/** Streams a job's state and progress. As for `result`, the reasons of failures are left out. */
async function* updatesOf(
  { definition, client }: PublishedQueue,
  id: string,
  signal: AbortSignal,
): AsyncGenerator<WatchItem> {
  let firstAddedAt: number | undefined;
  try {
    for await (const { state, progress, result, addedAt } of client.watch(id, { signal })) {
      firstAddedAt ??= addedAt.getTime();
      // `authorize` has not seen the replacement. It runs when the client opens the stream again.
      if (addedAt.getTime() !== firstAddedAt) {
        throw new CallError("unavailable", "the job was replaced");
      }
      if (state !== "completed") yield { state, progress };
      else yield { state, progress, result: await parseResult(definition, id, result) };
    }
  } catch (error) {
    // This node is reloading. The client opens the stream again after `unavailable`.
    if (codeOf(error) === "closed") throw new CallError("unavailable", textOf(error));
    rethrowToCaller(error);
  }
}

/** One long poll for a job's end. The reason of a failure is left out: it may be confidential. */
async function outcomeOf(
  client: QueueClient,
  id: string,
  context: CallContext,
  stopping: AbortSignal,
): Promise<ResultAnswer> {
  const leftMs = context.deadline();
  // It ends `answerMs` before the call's deadline, but gets at least half of the time that is left.
  const timeout = Math.min(longPollMs, Math.max(leftMs / 2, leftMs - answerMs));
  const signal = anySignal(context.signal, stopping);
  try {
    return { state: "completed", result: await client.result(id, { timeout, signal }) };
  } catch (error) {
    const code = codeOf(error);
    if (code === "job_failed") return { state: "failed" };
    // After an abort, `cancelled` may be about this wait instead of the job.
    if (code === "cancelled" && !signal.aborted) return { state: "cancelled" };
    if (code === "deadline_exceeded" || signal.aborted) return { state: "pending" };
    return rethrowToCaller(error);
  }
}

/**
 * Rethrows an error. One that the client's request has caused becomes this call's own error, so
 * that it does not reach the client as the failure of a nested call.
 */
function rethrowToCaller(error: unknown): never {
  const code = codeOf(error);
  const isCallersFault = code === "invalid_argument" || code === "too_large" ||
    code === "not_found";
  throw isCallersFault ? new CallError(code, textOf(error)) : error;
}

/** Returns a queue's service with the schemas that gateways publish for it. */
function withJobSchemas<D extends ServiceDefinition>(
  service: D,
  { queue }: QueueDefinition,
): D {
  const { add, result, watch } = service.methods;
  const job = withFields(approximateSchema(result.input, "input"), { id: { type: "string" } });
  const outcome = { result: valueSchema(queue.output, "output") };
  const documented: DocumentedMethods = {
    add: { input: withInput(approximateSchema(add.input, "input"), "input", queue.input) },
    result: { input: job, output: withFields(approximateSchema(result.output, "output"), outcome) },
    watch: {
      input: job,
      streamItem: withFields(approximateSchema(watch.stream, "output"), outcome),
    },
  };
  return { ...service, documented };
}
