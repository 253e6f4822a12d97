/**
 * The requests that a workflow's hosts answer: their types and their schemas.
 *
 * They are the methods of a session type with the workflow's name, and a call's key is a run's id.
 * So routing, retries and deduplication are those of session calls. {@linkcode Requests} lists all
 * but `commit` and `stage`, which exist only inside a transaction (host/hosted_workflow.ts).
 */
import { z } from "zod";
import {
  CallError,
  defineSession,
  type RunState,
  serviceName,
  sessionLimits,
  workflowLimits,
  type WorkflowStatus,
} from "../../../../core/mod.ts";
import { maxSentFieldsBytes } from "../../../shared/fields/sent_fields.ts";
import type { PlacedType } from "../../../shared/shards/placement.ts";
import type { RunBatch } from "../../shared/run_messages.ts";
import { type BulkPage, type BulkRequest, bulkRequest } from "./bulk_wire.ts";
import type { EncodedRun } from "../state/encoded_run.ts";
import {
  type Outcome,
  type Parent,
  runLabel,
  type RunRecord,
  runStates,
  type StepRecord,
} from "../state/records.ts";
import { defaultShards } from "../state/shard_keys.ts";

/** The longest time for which a host keeps a long poll open, in ms. */
export const longPollMs = 20_000;
/** The most starts and signals of one commit or delivery, and their size. */
export const batchLimits = { messages: 500, bytes: 512 * 1024 } as const;

/** A signal, as the host handles it. */
export interface SignalRequest {
  readonly name: string;
  readonly value?: unknown;
  /** Starts the run if it does not exist. */
  readonly start?: { readonly input?: unknown; readonly version: number } | undefined;
  readonly wantsReply?: boolean | undefined;
}

/** The state of a signal's reply. It is `unanswered` if the run has ended or continued as new. */
export interface ReplyAnswer {
  readonly state: "pending" | "replied" | "refused" | "unanswered";
  readonly value?: unknown;
  readonly reason?: string;
}

/** A run without its values. */
export type RunHeader = Pick<
  RunRecord,
  "id" | "version" | "state" | "startedAt" | "changedAt" | "wakesAt" | "reason"
>;

/** The requests, with their answers. See host/gateway_methods.ts for those of gateways. */
export interface Requests {
  start(request: { input?: unknown; version?: number }): { duplicate: boolean };
  signal(request: { name: string; value?: unknown }): null;
  /** Like `wait`, but without the reason of a failure, which may be confidential. */
  result(request: unknown): { state: RunState; result?: unknown };
  /** Like `signal`, for a sender that fetches the reply with the ticket. */
  request(request: { name: string; value?: unknown }): { ticket: string };
  /** Answers when the signal has its reply or will get none, or after a while. */
  reply(request: { ticket: string }): ReplyAnswer;
  getStatus(request: unknown): { status?: unknown };
  /** Like `signal`, but first starts the run if it does not exist. */
  signalOrStart(request: SignalRequest): { ticket: string };
  /** Applies the starts and signals that a session's outbox has sent to the key's shard. */
  deliver(batch: RunBatch): null;
  /** Answers when the run has finished or is stuck, or after a while. */
  wait(request: null): Outcome & Pick<RunRecord, "state" | "reason">;
  /** Like `start` followed by a `wait`. */
  execute(
    request: { input?: unknown; version: number },
  ): ReturnType<Requests["wait"]>;
  /** Returns the run with a page of its steps, and in `next` the first step of the next page. */
  get(
    firstStep: number,
  ): {
    run: EncodedRun;
    steps: StepRecord[];
    status?: Uint8Array | undefined;
    next?: number | undefined;
  } | null;
  cancel(force: boolean): boolean;
  retry(request: null): boolean;
  skip(request: null): boolean;
  delete(request: null): boolean;
  startChild(
    request: {
      input?: unknown;
      version: number;
      parent: Parent;
      isCancelled: boolean;
      /**
       * True if the child was started before. If it does not exist then, a restore has removed it.
       */
      isRepeat?: boolean;
      requestId?: string;
    },
  ): null;
  childEnded(request: { parent: Parent; outcome: Outcome }): null;
  // The remaining requests are about the key's whole shard.
  list(
    request: { state: RunState; after: string; limit: number },
  ): [position: string, run: RunHeader][];
  /**
   * Returns the shard's counts. `bound` is the last number that it has given to a run, so that a
   * bulk request can skip later runs. `history` is an id that changes when the shard is restored.
   * It is sent, without counts, only for the keys that ask for it (state/shard_keys.ts).
   */
  status(request: null): Omit<WorkflowStatus, "name"> & { bound: number; history?: string };
  /** Counts, cancels, retries, skips or deletes one page of the shard's runs. */
  bulk(request: BulkRequest): BulkPage;
}

/** Returns a workflow's type. It is the same for all versions, so the host checks the values. */
export function workflowType(name: string): PlacedType {
  const version = z.int().min(1);
  const value = z.unknown().optional();
  const signal = z.strictObject({ name: z.string().max(63), value });
  const ticket = z.strictObject({ ticket: z.string().max(64) });
  const longPoll = { readOnly: true, timeout: longPollMs + 5000 };
  const type = defineSession(name, {
    version: 1,
    shards: defaultShards,
    state: z.unknown(),
    events: z.unknown(),
    methods: {
      start: {
        input: z.strictObject({ input: value, version: version.optional() }),
        output: z.object({ duplicate: z.boolean() }),
      },
      signal: { input: signal, output: z.null() },
      result: {
        ...longPoll,
        input: z.unknown(),
        output: z.object({ state: z.enum(runStates), result: value }),
      },
      request: { input: signal, output: ticket },
      reply: {
        ...longPoll,
        input: ticket,
        output: z.object({
          state: z.enum(["pending", "replied", "refused", "unanswered"]),
          value,
          reason: z.string().optional(),
        }),
      },
      getStatus: { input: z.unknown(), output: z.object({ status: value }), readOnly: true },
    },
  });
  const methods = { ...type.methods, ...internalMethods() };
  const workflowMethods = Object.keys(type.methods);
  // An id may contain slashes.
  return { ...type, methods, workflowMethods, placement: "key" } as PlacedType;
}

/** Returns the methods that only nodes call. */
function internalMethods(): PlacedType["methods"] {
  const count = z.int().min(0);
  const version = z.int().min(1);
  const value = z.unknown().optional();
  const state = z.enum(runStates);
  const text = z.string().max(2000);
  const someBytes = z.instanceof(Uint8Array).refine((it) => it.length <= workflowLimits.valueBytes);
  const bytes = someBytes.optional();
  const cause = z.lazy(() => error);
  const error: z.ZodType = z.object({ name: text, message: text, fields: bytes, cause }).optional();
  const outcome = z.object({ value: bytes, error, isUncertain: z.boolean().optional() });
  const workflow = z.string().regex(serviceName);
  const parent = z.object({ name: workflow, id: text, key: text, step: count, retries: count });
  const signalName = z.string().max(63);
  const trace = z.string().max(64).optional();
  const requestId = z.string().max(64).optional();
  const source = z.string().max(64).optional();
  const fields = z.string().max(maxSentFieldsBytes).optional();
  const message = z.object({
    id: z.string().min(1).max(sessionLimits.keyBytes),
    start: z.object({ input: someBytes, fields, version, trace, requestId, source }).optional(),
    signal: z.object({ name: signalName, value: someBytes, fields, at: count.optional() })
      .optional(),
  });
  const deduplicated = (input: z.ZodType) => ({ input, output: z.unknown() });
  // `readOnly` only means that a call waits behind no other and is not deduplicated. So it also
  // suits the requests that change a run but are idempotent, such as `execute` and `deliver`.
  const repeatable = (input: z.ZodType) => ({
    ...deduplicated(input),
    readOnly: true,
    idempotent: true,
  });
  return {
    wait: repeatable(z.null()),
    execute: repeatable(z.object({ input: value, version })),
    get: repeatable(count),
    cancel: deduplicated(z.boolean()),
    retry: deduplicated(z.null()),
    skip: deduplicated(z.null()),
    delete: deduplicated(z.null()),
    bulk: deduplicated(bulkRequest()),
    signalOrStart: deduplicated(z.object({
      name: signalName,
      value,
      start: z.object({ input: value, version }),
      wantsReply: z.boolean().optional(),
    })),
    deliver: repeatable(z.object({
      messages: z.array(message).max(batchLimits.messages),
      // The sending outbox and its number for the batch, by which a repeat is ignored.
      from: z.tuple([z.hex().max(64), count]),
    })),
    startChild: repeatable(
      z.object({
        input: value,
        version,
        parent,
        isCancelled: z.boolean(),
        isRepeat: z.boolean().optional(),
        requestId,
      }),
    ),
    childEnded: repeatable(z.object({ parent, outcome })),
    list: repeatable(z.object({ state, after: text, limit: count.min(1).max(1000) })),
    status: repeatable(z.null()),
    // These run in a transaction: the commit of a transaction step, and a start or a signal.
    commit: deduplicated(z.object({ token: text, row: value })),
    stage: deduplicated(message),
  };
}

export function noSuchRun(workflow: string, id: string): CallError {
  return new CallError("not_found", `${runLabel(workflow, id)} does not exist`, {
    remedy: "Start it first. Finished runs are deleted as `keep` in defineWorkflow says.",
  });
}
