/** The service through which a gateway's clients add a queue's jobs and await them. */
import { z } from "zod";
import {
  type AddedJob,
  anySignal,
  type CallContext,
  CallError,
  codeOf,
  currentRequestId,
  defineService,
  inputError,
  type JobInfo,
  parseValue,
  type QueueClient,
  type QueueDefinition,
  type ReadinessProbe,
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
import { arrivalMs, noSuchJob } from "../requests/wire.ts";

/** The longest time for which a request for a result is held, in ms. */
const longPollMs = 20_000;
/** The part of a request's time that is left for its answer, in ms. */
const answerMs = 1000;

/** A queue with the function that guards it. */
interface PublishedQueue {
  readonly definition: QueueDefinition;
  readonly client: QueueClient;
  readonly authorize: UntypedAuthorize;
}

function serviceOf({ name, queue }: QueueDefinition) {
  return defineService(name, {
    version: queue.version,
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
        // Likewise, since an older version might not know all of a job's result.
        input: z.strictObject({ id: z.custom<string>((it) => typeof it === "string") }),
        output: z.object({
          state: z.enum(["pending", "completed", "failed", "cancelled"]),
          result: z.unknown().optional(),
        }),
        idempotent: true,
        timeout: longPollMs + 5000,
      },
    },
  });
}

type Methods = ReturnType<typeof serviceOf>["methods"];
type Outcome = z.input<Methods["result"]["output"]>;

type Registration = AsyncDisposable & ReadinessProbe;

/** The queues that this node works. Those with an `authorize` function are served by their names. */
export class PublishedQueues {
  readonly #services: Services;
  readonly #connection: Connection;
  readonly #clientOf: (definition: QueueDefinition) => QueueClient;
  readonly #draining: AbortSignal;
  /** The workers without such a function, with the names of their queues. */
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

  /** See `unpublishedQueues`. */
  lacks(name: string): boolean {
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
      served = authorize &&
        this.#serve({ definition, client: this.#clientOf(definition), authorize }, disposed.signal);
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
    return this.#services.serve(serviceOf(queue.definition), {
      add: (request, context) => this.#addJob(definition, adder, request, context).catch(toCaller),
      result: ({ id }, context) => outcomeOf(queue.client, id, context, stopping),
    }, { authorize: authorizeJobs(queue) });
  }

  async #addJob(
    definition: QueueDefinition,
    adder: Adder,
    { input, ...options }: z.output<Methods["add"]["input"]>,
    context: CallContext,
  ): Promise<AddedJob> {
    const job = newJob(definition, input, options, this.#connection.trace, currentRequestId());
    const origin = originOf(job, context);
    const [added]: AddAnswer[] = await adder.add([{ ...job, origin }], requestMs);
    if (!added.isConflict) return added;
    const message = `${jobLabel(definition.name, added.id)} was added by someone else, ` +
      "with a different input or key";
    throw new CallError("conflict", message, {
      remedy: "Nothing was added. All clients share a queue's ids, so put the user into the id.",
    });
  }
}

function originOf({ id }: NewJob, { metadata }: CallContext): NewJob["origin"] {
  if (id === undefined || metadata.client === undefined) return undefined;
  const callId = metadata[callIdKey];
  // An anonymous client's name is its address, which may change between two attempts.
  const caller = metadata.client.replace(/^anonymous:.*/, "");
  return {
    client: shortDigest(metadata.client, claimsDigest(metadata, 0)),
    call: callId && shortDigest(caller, callId, id),
  };
}

/** Gives the application's function the job's key and input, instead of the request's fields. */
function authorizeJobs({ definition, client, authorize }: PublishedQueue): UntypedAuthorize {
  const schema = definition.queue.input;
  return async (request) => {
    if (request.method === "add") {
      const { input, key, ...options } = request.input as z.output<Methods["add"]["input"]>;
      const parsed = await parseValue(schema, input);
      if (parsed.issues !== undefined) throw inputError(parsed.issues);
      const job = { key, input: parsed.value, options };
      return await authorize({ ...request, ...job });
    }
    const { id } = request.input as z.output<Methods["result"]["input"]>;
    const job = await findJob(client, id).catch(toCaller);
    if (job === undefined) throw noSuchJob(definition.name, id);
    const parsed = await parseValue(schema, job.input);
    // A job of an earlier version may not match the schema any more.
    const input = parsed.issues === undefined ? parsed.value : job.input;
    return await authorize({ ...request, key: job.key, input });
  };
}

/** Returns a job, also one that a commit has added and that is still on its way to the queue. */
async function findJob(client: QueueClient, id: string): Promise<JobInfo | undefined> {
  const job = await client.get(id);
  if (job !== undefined) return job;
  // Only a wait for the result knows whether a job may still arrive.
  await client.result(id, { timeout: arrivalMs }).catch(() => {});
  return await client.get(id);
}

/** Waits for a job for a while. The reason of a failure is left out: it may be confidential. */
async function outcomeOf(
  client: QueueClient,
  id: string,
  context: CallContext,
  stopping: AbortSignal,
): Promise<Outcome> {
  const leftMs = context.deadline();
  const timeout = Math.min(longPollMs, Math.max(leftMs / 2, leftMs - answerMs));
  const signal = anySignal(context.signal, stopping);
  try {
    return { state: "completed", result: await client.result(id, { timeout, signal }) };
  } catch (error) {
    const code = codeOf(error);
    if (code === "job_failed") return { state: "failed" };
    if (code === "cancelled" && !signal.aborted) return { state: "cancelled" };
    if (code === "deadline_exceeded" || signal.aborted) return { state: "pending" };
    return toCaller(error);
  }
}

/** Passes on the errors that are about the request, which a nested call's would not be. */
function toCaller(error: unknown): never {
  const code = codeOf(error);
  const isCallers = code === "invalid_argument" || code === "too_large" || code === "not_found";
  throw isCallers ? new CallError(code, textOf(error)) : error;
}
