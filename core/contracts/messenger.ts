/**
 * Named messages between nodes: a byte-level API below services. A name is either predefined
 * (protocols/frame) or `custom.<anything>`. Groups that use the same protocol add a route to its
 * name, `consensus.message/<group>`, and each route has its own handler.
 *
 * The delivery layer below the messenger provides acknowledgements, retries and persistence.
 */
import type { MessageFields, Priority } from "@mycnet/protocols/frame";
import type { NodeDescription, Principal } from "@mycnet/protocols/identity";
import type { ReliabilityLevel } from "@mycnet/protocols/negotiation";
import { type Capability, capability } from "../kernel/plugin.ts";
import type { SqlDatabase } from "./store.ts";
import type {
  MessageDefinition,
  MessageValue,
  ReceivedReply,
  ReceivedValue,
  ReplyValue,
  RequestDefinition,
} from "./typed_messages.ts";

/** The context passed to a message handler. */
export interface MessageContext {
  /** The sending node, as identified by the handshake. */
  readonly from: Principal;
  /** The message name. */
  readonly name: string;
  /** The priority that the message was sent with. */
  readonly priority: Priority;
  /** The sender's affinity key, which groups related messages. */
  readonly affinity: string | undefined;
  /** The sender's fencing token, if any. A message with a stale one reaches no handler. */
  readonly fencingEpoch: number | undefined;
  /** Aborts when the sender cancels, the deadline passes or this node stops. */
  readonly signal: AbortSignal;
  /** The time left until the deadline on arrival, in ms. Undefined without a deadline. */
  readonly timeLeftMs: number | undefined;
  /** The delivery guarantee. `best-effort` for requests, where the reply acknowledges receipt. */
  readonly reliability: ReliabilityLevel;
  /** True for a retransmission, which may already have been handled. Never for `best-effort`. */
  readonly redelivered: boolean;
  /**
   * Runs `work` in the delivery database transaction that marks a `guaranteed` message as handled.
   * Its writes therefore happen exactly once, despite redelivery and crashes. `work` must be
   * synchronous, and this may be called once per message. The database passed to `work` throws
   * `closed` after `work` returns.
   * @throws `invalid_argument` if the message is not `guaranteed`. If `work` throws, the
   * transaction rolls back and the message is retried later.
   */
  transaction<T>(work: (database: SqlDatabase) => T): T;
}

/**
 * Handles a message. The return value is the reply to a request, and is ignored otherwise. The
 * handler may keep the bytes. Small payloads share a buffer, so copy them before transferring.
 */
export type NamedHandler = (
  bytes: Uint8Array<ArrayBuffer>,
  context: MessageContext,
) => Uint8Array | void | Promise<Uint8Array | void>;

/** Options of a send. */
export interface SendOptions {
  /**
   * The delivery guarantee. Default: the one negotiated for the link.
   *
   * - `best-effort`: at most once. Resolves when the link has accepted the message.
   * - `high`: acknowledged, retried up to 3 times, and handled once per incarnation of the
   * receiver. Resolves when the handler has been called; do not modify raw bytes until then.
   * Rejects with `unhandled` if there is no handler; `invalid_argument` if validation fails or the
   * handler throws that code synchronously; `undelivered` if it was not acknowledged, though it may
   * have been handled. Other handler errors go to the receiver's log.
   * - `guaranteed`: resolves once stored on the local disk (`plugins.delivery`, `node.stateDir`),
   * and is retried until handled, across restarts of both nodes. At most 1 MiB. On an ephemeral
   * node it resolves only once handled, except in a guaranteed message's handler, and rejects with
   * `mayHaveRun` after 30 s or at the stop.
   *
   * `high` and `guaranteed` messages are delivered in order for each level, priority and receiver.
   * Guaranteed messages are handled one at a time. One whose handler fails is retried with backoff
   * and blocks those behind it, so use another priority for independent work. A name without a
   * handler blocks other names for at most 5 s. After that, order holds within each name.
   *
   * The receiver dead-letters a guaranteed message, unblocking the queue, at once on a validation
   * error, `invalid_argument`, a refusal or a stale fencing token, and otherwise after 20 attempts
   * (`plugins.delivery.attempts`). A timeout counts, and an outage such as `unavailable` does not.
   * `mycnet outbox` lists and retries dead letters.
   * Those that lacked a handler are retried automatically when one is registered.
   */
  readonly reliability?: ReliabilityLevel;
  /**
   * The message's time to live, above 0: `"30s"` or milliseconds. After it, it is not handled: a
   * guaranteed one is counted as expired, and a send that is still pending rejects with
   * `deadline_exceeded`. Default: the sender dead-letters a guaranteed message that is not
   * delivered within 7 days (`plugins.delivery.maxAge`). Downtime of this node counts as at most
   * one day, because the clock may have been changed.
   */
  readonly ttl?: number | string;
  /**
   * Queues a guaranteed message even for an unknown node. Default false: to catch typos, the send
   * fails with `unknown_peer` after a few seconds, unless this node has no links to peers that
   * could know the id.
   */
  readonly toUnknown?: boolean;
  /** The message's priority. Default `"normal"`. */
  readonly priority?: Priority;
  /** A key that groups related messages, visible to the handler. 1 to 256 characters. */
  readonly affinity?: string;
  /**
   * A fencing token, e.g. a leader's term: 0 to 2^53 - 1. A receiver that has seen a higher one
   * with the same affinity rejects the message with `lease_lost`.
   */
  readonly fencingEpoch?: number;
  /** Cancels the operation. */
  readonly signal?: AbortSignal;
  /** Whether to wait when the queue is full, or else fail with `overloaded`. Default true. */
  readonly wait?: boolean;
}

/** Options of a request. */
export interface RequestOptions extends SendOptions {
  /** The timeout: `"5s"`, `"100ms"` or milliseconds. Default 5 s. */
  readonly timeout?: number | string;
  /**
   * A deduplication key of 1 to 256 bytes of UTF-8. A repeated request (same caller, name, key and
   * bytes) gets the first reply without running the handler again, so it is safe to retry after
   * `link_lost`. This holds until the receiver restarts, within the limits of `plugins.messenger`.
   * Reusing a key with different bytes fails with `invalid_argument`. If the handler has
   * failed or its reply was not retained, a repeat fails with `answer_gone`. Only a `CallError` that
   * the handler creates with `mayHaveRun: false` frees the key. The handler gets at least a minute,
   * and goes on if its caller gives up.
   */
  readonly idempotencyKey?: string;
}

/** One node's reply or error in a scatter request. */
export type Reply =
  | { readonly node: string; readonly ok: true; readonly bytes: Uint8Array<ArrayBuffer> }
  | {
    readonly node: string;
    readonly ok: false;
    readonly error: Error & { readonly code: string };
  };

/** One node's parsed reply, or its error, in a typed `scatter` or `quorum`. */
export type TypedReply<D extends RequestDefinition> =
  | { readonly node: string; readonly ok: true; readonly value: ReceivedReply<D> }
  | Extract<Reply, { readonly ok: false }>;

/** The handler of a message type. */
export type MessageHandlerOf<D extends MessageDefinition> = (
  value: ReceivedValue<D>,
  context: MessageContext,
) => ReplyValue<D> | Promise<ReplyValue<D>>;

/** The result of a broadcast: how many nodes it reached, and which ones failed. */
export interface BroadcastResult {
  /** The number of nodes that it reached. */
  readonly sent: number;
  /** The other nodes, each with its error. */
  readonly failed: readonly Reply[];
}

/** The options of `scatter`. */
export type ScatterOptions = RequestOptions & { readonly nodes?: readonly string[] };

/** The options of `quorum`. */
export type QuorumOptions = RequestOptions & {
  readonly nodes: readonly string[];
  readonly need: number;
};

/** Sends the values of message types. Each method works like that of {@linkcode ByteSender}. */
export interface TypedSender {
  /** Sends a one-way message. */
  send<D extends MessageDefinition>(
    node: string,
    message: D,
    value: MessageValue<D>,
    options?: SendOptions,
  ): Promise<void>;
  /** Sends a request, and waits for the reply. */
  request<D extends RequestDefinition>(
    node: string,
    message: D,
    value: MessageValue<D>,
    options?: RequestOptions,
  ): Promise<ReceivedReply<D>>;
  /** Sends to every other node that is up. */
  broadcast<D extends MessageDefinition>(
    message: D,
    value: MessageValue<D>,
    options?: SendOptions,
  ): Promise<BroadcastResult>;
  /** Sends a request to several nodes, and yields their replies. */
  scatter<D extends RequestDefinition>(
    message: D,
    value: MessageValue<D>,
    options?: ScatterOptions,
  ): AsyncIterable<TypedReply<D>>;
  /** Sends a request to several nodes, and resolves with the first `need` valid replies. */
  quorum<D extends RequestDefinition>(
    message: D,
    value: MessageValue<D>,
    options: QuorumOptions,
  ): Promise<readonly Extract<TypedReply<D>, { readonly ok: true }>[]>;
}

/** Sends bytes under a message name. */
export interface ByteSender {
  /** Sends a one-way message with the delivery guarantee in `options.reliability`. */
  send(node: string, name: string, bytes: Uint8Array, options?: SendOptions): Promise<void>;
  /** Sends a request and waits for the reply. Never retried automatically; see `idempotencyKey`. */
  request(
    node: string,
    name: string,
    bytes: Uint8Array,
    options?: RequestOptions,
  ): Promise<Uint8Array<ArrayBuffer>>;
  /**
   * Sends to every other node that is up, linked or not. Reports how many were reached, and each
   * failure.
   *
   * A `guaranteed` broadcast is also stored for the full nodes and workers that are away but have
   * not left. It is dropped for a client node that has had no link for 5 minutes. A node whose share
   * of the outbox is full is listed as failed, unless `wait` is true.
   */
  broadcast(
    name: string,
    bytes: Uint8Array,
    options?: SendOptions,
  ): Promise<BroadcastResult>;
  /** Sends a request to `nodes` (default: all others) and yields one reply each, as they arrive. */
  scatter(
    name: string,
    bytes: Uint8Array,
    options?: ScatterOptions,
  ): AsyncIterable<Reply>;
  /**
   * Sends a request to `nodes` and resolves with the first `need` successful replies. The
   * other requests go on until their timeout or `signal`.
   * @param validate is awaited for each reply. If it throws, that node has failed.
   * @throws `no_quorum` as soon as that many can no longer succeed.
   */
  quorum(
    name: string,
    bytes: Uint8Array,
    options: QuorumOptions,
    validate?: (reply: Uint8Array) => unknown,
  ): Promise<readonly Reply[]>;
}

/** Sends messages and requests. Errors have a `code`, as those of service calls do. */
export type Messenger = TypedSender & ByteSender & MessageReceiver;

/** The receiving side of a {@linkcode Messenger}. */
export interface MessageReceiver {
  /** Registers the handler of a message type. An invalid message is counted, and never reaches it. */
  handle<D extends MessageDefinition>(
    message: D,
    handler: NoInfer<MessageHandlerOf<D>>,
  ): Disposable;
  /** Registers the handler for a message name. Each name can have one handler. */
  handle(name: string, handler: NamedHandler): Disposable;
  /**
   * Stops starting handlers, and resolves when the running ones finish or after `limitMs` (default:
   * `plugins.messenger.drainTimeout`). While paused, acknowledged messages stay queued at their
   * senders and requests are rejected. Used before a stop or reload.
   */
  pause(limitMs?: number): Promise<void>;
  /** Resumes handling messages. */
  resume(): void;
}

/** The capability token of {@linkcode Messenger}. */
export const messenger: Capability<Messenger> = capability("messenger");

// Delivery: acknowledged messages. This layer numbers and retransmits messages, and passes each up
// once and in order. The messenger provides names and handlers.
//
// Order is kept for each sender, receiver, priority and level. A `guaranteed` message whose handler
// keeps failing blocks those behind it until it is dead-lettered. A `high` message blocks none.

/** The delivery guarantees that use acknowledgements. */
export type AcknowledgedLevel = "high" | "guaranteed";

/** The message fields set by the sender rather than by delivery. Trace context is not persisted. */
export type DeliveredFields = Pick<
  MessageFields,
  "route" | "metadata" | "trace" | "affinityKey" | "fencingEpoch"
>;

/** The maximum size of a guaranteed message, in bytes. */
export const maxGuaranteedBytes: number = 1024 * 1024;

/** A received message that is ready to be handled. */
export interface ArrivedMessage {
  /** The sending node, as identified by the handshake. */
  readonly from: NodeDescription;
  /** The frame type in the message header. */
  readonly type: number;
  /** The message's header fields. */
  readonly fields: MessageFields;
  /** The payload. `high`: valid only during the call. `guaranteed`: the receiver may keep it. */
  readonly body: Uint8Array;
  /** The delivery guarantee. */
  readonly level: AcknowledgedLevel;
  /** True if the message was retransmitted, or a handler has failed on it before. */
  readonly redelivered: boolean;
  /** See `MessageContext.transaction`; undefined for `high`. */
  readonly transaction: (<T>(work: (database: SqlDatabase) => T) => T) | undefined;
}

/**
 * The outcome of dispatching a received message.
 * - `taken`: the handler was called (`high`) or has finished (`guaranteed`).
 * - `unhandled`: its name has no handler. `busy`: too many messages are being handled.
 * - `refused`: the policy does not allow the sender to send it.
 * - `invalid` (`high` only): the schema or the handler rejected it synchronously and permanently.
 * - `stale` (`high` only): its fencing token is stale.
 * - A promise: settles with the handler's outcome (`guaranteed`), or with the check of the fencing
 *   token (`high`).
 */
export type MessageVerdict =
  | "taken"
  | "unhandled"
  | "refused"
  | "invalid"
  | "stale"
  | "busy"
  | Promise<void>;

/**
 * Why a message was dead-lettered. `invalid`: its schema or handler rejected it permanently.
 * `failed`: too many attempts failed. `unhandled`: it has no handler yet, and is retried when one
 * is registered. `expired`: it waited too long for its receiver. `refused`: the receiver's policy
 * does not allow it.
 */
export type DeadReason = "invalid" | "failed" | "unhandled" | "expired" | "refused";

/** A guaranteed message that was dead-lettered. */
export interface DeadLetter {
  /** The dead letter's id on this node. */
  readonly id: number;
  /** The other node. */
  readonly node: string;
  /** Whether the other node is the sender (`from`) or the recipient (`to`). */
  readonly direction: "from" | "to";
  /** The message name. */
  readonly name: string;
  /** The message's priority. */
  readonly priority: Priority;
  /** The payload size in bytes. */
  readonly bytes: number;
  /** Why the message was dead-lettered. */
  readonly reason: DeadReason;
  /** The last error message. */
  readonly error: string;
  /** The number of attempts. */
  readonly attempts: number;
  /** When the message was dead-lettered, in wall-clock ms. */
  readonly since: number;
}

/** The result of retrying a dead letter. */
export interface RetriedLetter {
  /** The dead letter's id. */
  readonly id: number;
  /** True if the message was handled or queued for sending again. */
  readonly ok: boolean;
  /** The error message, if the retry failed. */
  readonly error?: string;
}

/** The backlog of unacknowledged messages for one node. */
export interface WaitingMessages {
  /** The recipient's id. */
  readonly node: string;
  /** The delivery guarantee. */
  readonly level: AcknowledgedLevel;
  /** The message's priority. */
  readonly priority: Priority;
  /** The number of unacknowledged messages. */
  readonly messages: number;
  /** When the oldest message was queued, in wall-clock ms. Only for guaranteed messages. */
  readonly since?: number;
}

/** A node's reliable delivery layer: acknowledgements, retries and dead letters. */
export interface Delivery {
  /** Sends a message; see `SendOptions.reliability`. `high` keeps the bytes until it settles. */
  send(
    node: string,
    level: AcknowledgedLevel,
    type: number,
    fields: DeliveredFields,
    body: Uint8Array,
    options: SendOptions,
  ): Promise<void>;
  /** Registers the single receiver, which must not throw. Messages wait while there is none. */
  receive(receiver: (message: ArrivedMessage) => MessageVerdict): Disposable;
  /** Retries guaranteed messages that had no handler. Call it after registering a handler. */
  retryUnhandled(): void;
  /** Lists the backlogs of unacknowledged messages. */
  waiting(): readonly WaitingMessages[];
  /** Resolves when no messages are queued for linked nodes, or after `limitMs`. */
  delivered(limitMs: number): Promise<void>;
  /** Discards a node's queued guaranteed messages and counts them. Sent ones may still arrive. */
  drop(node: string): Promise<number>;
  /** Returns up to `limit` dead letters, oldest first, and their total count. */
  deadLetters(limit: number): { readonly count: number; readonly letters: readonly DeadLetter[] };
  /** Retries dead letters one at a time. Default: all of them. */
  retryDead(ids?: readonly number[]): Promise<readonly RetriedLetter[]>;
  /** Deletes dead letters (default: all) and returns how many. */
  deleteDead(ids?: readonly number[]): Promise<number>;
}

/** The capability token of {@linkcode Delivery}. */
export const delivery: Capability<Delivery> = capability("delivery");
