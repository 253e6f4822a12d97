/**
 * The messaging methods of `Node`.
 *
 * Each takes either a name and bytes, or a definition and a value (core/kit/define_message.ts), which is validated
 * and encoded. Both forms are the same on the wire. Either is read before the method returns, so
 * the caller may change it at once. Only a `high` message keeps raw bytes until it settles.
 *
 * An editor shows the comments of a method's overloads, and the API reference shows that of its
 * implementation.
 */
import type { Priority } from "@mycnet/protocols/frame";
import type { Principal } from "@mycnet/protocols/identity";
import * as rules from "../option_rules.ts";
import type { Program } from "../program.ts";
import {
  bindAndCacheMethods,
  bindMethods,
  BoundedQueue,
  type BroadcastResult,
  broadcastTyped,
  type ByteSender,
  copyOf,
  defaultTimeoutMs,
  type Host,
  type MessageContext,
  type MessageDefinition,
  type MessageHandlerOf,
  type MessageValue,
  messenger,
  MycnetError,
  type NamedHandler,
  type QuorumOptions,
  quorumTyped,
  type ReaderOptions,
  type ReceivedReply,
  type Reply,
  type RequestDefinition,
  type RequestOptions,
  requestTyped,
  type ScatterOptions,
  scatterTyped,
  type SendOptions,
  sendTyped,
  type TypedReply,
  validateOptions,
} from "../../mod.ts";

/** The messaging methods of a node: send, request, broadcast and handle. */
export abstract class NodeMessages {
  static {
    bindAndCacheMethods(this);
  }

  readonly #program: Program;
  readonly #host: Host;
  readonly #readers = new MessageReaders();

  /** Internal. Use `createNode`. */
  constructor(program: Program, host: Host) {
    this.#host = host;
    this.#program = program;
  }

  /**
   * Registers a handler for a message name until disposed. The name is `custom.<anything>`, or a
   * predefined name with an optional `/<route>`.
   */
  handle(name: string, handler: NamedHandler): AsyncDisposable;
  /**
   * Registers a handler for a message type until disposed. Messages that fail validation are
   * counted and never reach the handler; such a request fails with `invalid_argument`.
   *
   * @example
   * ```ts
   * import { createNode, messages } from "@mycnet/runtime";
   *
   * await using node = await createNode({
   *   config: false,
   *   node: { id: "solo" },
   *   plugins: { identity: { insecure: true }, tls: false, admin: false, "http-gateway": false },
   * });
   * node.handle(messages.query, ({ id, sql, priority }, context) => {
   *   console.log(`${context.from.id} asks ${sql} (${priority})`);
   *   return { id, result: new Uint8Array(0) };
   * });
   * ```
   */
  handle<D extends MessageDefinition>(
    message: D,
    handler: NoInfer<MessageHandlerOf<D>>,
  ): AsyncDisposable;
  /**
   * Registers a handler until disposed: for a message type and its values, or for a name and bytes.
   *
   * @example
   * ```ts
   * import { defineMessage, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const quote = defineMessage("custom.quote", z.string(), z.number());
   *
   * function app(node: Node, prices: Map<string, number>) {
   *   node.handle(quote, (item) => prices.get(item) ?? 0);
   *   node.handle("custom.echo", (bytes) => bytes);
   * }
   * ```
   */
  handle(
    message: string | MessageDefinition,
    handler: NamedHandler | MessageHandlerOf<MessageDefinition>,
  ): AsyncDisposable {
    return this.#program.with(messenger, (it) => it.handle(message as never, handler as never));
  }

  /**
   * Streams incoming messages of a name. The stream is that name's handler until it ends.
   *
   * If the reader falls behind, best-effort messages are dropped, oldest first, and a `lagged`
   * value reports the loss. Acknowledged messages are dropped only when their `ttl` has passed. A
   * guaranteed message counts as handled when the next one is requested; after a `break` or an
   * error it is `redelivered`. Aborting `signal` ends the stream after the buffered messages.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function printLogs(node: Node) {
   *   for await (const message of node.messages("custom.log")) {
   *     if (message.type === "lagged") console.warn(`lost ${message.dropped} lines`);
   *     else console.log(message.from.id, new TextDecoder().decode(message.bytes));
   *   }
   * }
   * ```
   * @throws `duplicate_handler` if the name already has a handler.
   */
  messages(name: string, options?: ReaderOptions): AsyncIterableIterator<ReceivedMessage> {
    validateOptions("node.messages", options, rules.reader);
    return this.#readers.receive(this.#host, (handler) => this.handle(name, handler), options);
  }

  /** Sends a one-way message to a node. See {@linkcode Messenger.send}. */
  send(node: string, name: string, bytes: Uint8Array, options?: SendOptions): Promise<void>;
  /** Sends a typed message. @throws `invalid_argument`, naming the invalid field. */
  send<D extends MessageDefinition>(
    node: string,
    message: D,
    value: MessageValue<D>,
    options?: SendOptions,
  ): Promise<void>;
  /**
   * Sends a one-way message to a node: a message type and a value, or a name and bytes.
   *
   * @example
   * ```ts
   * import { defineMessage, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const invalidate = defineMessage("custom.invalidate", z.string());
   *
   * async function evict(node: Node, key: string) {
   *   await node.send("cache-1", invalidate, key, { reliability: "guaranteed" });
   * }
   * ```
   */
  send(
    node: string,
    message: string | MessageDefinition,
    value: unknown,
    options?: SendOptions,
  ): Promise<void> {
    try {
      validateOptions("node.send", options, rules.send);
    } catch (error) {
      return Promise.reject(error);
    }
    return typeof message === "string"
      ? this.#sendBytes(node, message, value as Uint8Array, options)
      : sendTyped(this.#sendBytes, node, message, value, options);
  }

  readonly #sendBytes: ByteSender["send"] = (node, name, bytes, options) => {
    // Not async: an extra promise is measurable on this hot path.
    const { running } = this.#program;
    if (running !== undefined) return running.messenger.send(node, name, bytes, options);
    return this.#sendAfterReload(node, name, snapshot(bytes), options);
  };

  /** Sends a request to a node and waits for the reply. See {@linkcode Messenger.request}. */
  request(
    node: string,
    name: string,
    bytes: Uint8Array,
    options?: RequestOptions,
  ): Promise<Uint8Array<ArrayBuffer>>;
  /** Sends a typed request. @throws `invalid_argument`, naming the invalid field. */
  request<D extends RequestDefinition>(
    node: string,
    message: D,
    value: MessageValue<D>,
    options?: RequestOptions,
  ): Promise<ReceivedReply<D>>;
  /**
   * Sends a request to a node and waits for the reply: a message type and a value, or a name and
   * bytes.
   *
   * @example
   * ```ts
   * import { defineMessage, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const quote = defineMessage("custom.quote", z.string(), z.number());
   *
   * async function printPrice(node: Node) {
   *   const price = await node.request("shop-1", quote, "tea", { timeout: "2s" });
   *   console.log(price.toFixed(2));
   * }
   * ```
   */
  request(
    node: string,
    message: string | RequestDefinition,
    value: unknown,
    options?: RequestOptions,
  ): Promise<unknown> {
    if (typeof message !== "string") return requestTyped(this, node, message, value, options);
    if (options !== undefined) {
      try {
        validateOptions("node.request", options, rules.request);
      } catch (error) {
        return Promise.reject(error);
      }
    }
    // Not async: an extra promise is measurable on this hot path.
    const { running } = this.#program;
    if (running !== undefined) {
      return running.messenger.request(node, message, value as Uint8Array, options);
    }
    return this.#askAfterReload(node, message, snapshot(value), options);
  }

  /** Sends a message to every other node. See {@linkcode Messenger.broadcast}. */
  broadcast(name: string, bytes: Uint8Array, options?: SendOptions): Promise<BroadcastResult>;
  /** Broadcasts a typed message. @throws `invalid_argument`, naming the invalid field. */
  broadcast<D extends MessageDefinition>(
    message: D,
    value: MessageValue<D>,
    options?: SendOptions,
  ): Promise<BroadcastResult>;
  /**
   * Sends a message to every other node: a message type and a value, or a name and bytes.
   *
   * @example
   * ```ts
   * import { defineMessage, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const invalidate = defineMessage("custom.invalidate", z.string());
   *
   * async function evictEverywhere(node: Node, key: string) {
   *   const { sent, failed } = await node.broadcast(invalidate, key);
   *   console.log(`reached ${sent} nodes, missed ${failed.length}`);
   * }
   * ```
   */
  async broadcast(
    message: string | MessageDefinition,
    value: unknown,
    options?: SendOptions,
  ): Promise<BroadcastResult> {
    validateOptions("node.broadcast", options, rules.send);
    if (typeof message !== "string") return await broadcastTyped(this, message, value, options);
    const bytes = snapshot(value);
    if (this.#program.running === undefined) await this.#program.reloaded(options ?? {});
    return await this.#program.layers.messenger.broadcast(message, bytes, options);
  }

  /** Sends a typed request to several nodes. An invalid reply is yielded as that node's error. */
  scatter<D extends RequestDefinition>(
    message: D,
    value: MessageValue<D>,
    options?: ScatterOptions,
  ): AsyncIterable<TypedReply<D>>;
  /** Sends a request to several nodes and yields the replies. See {@linkcode Messenger.scatter}. */
  scatter(...args: Parameters<ByteSender["scatter"]>): AsyncIterable<Reply>;
  /**
   * Sends a request to several nodes and yields the replies: for a message type and a value, or for
   * a name and bytes.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function search(node: Node, query: Uint8Array) {
   *   for await (const reply of node.scatter("custom.search", query)) {
   *     if (reply.ok) console.log(reply.node, new TextDecoder().decode(reply.bytes));
   *     else console.warn(reply.node, reply.error.code);
   *   }
   * }
   * ```
   */
  scatter(
    message: string | RequestDefinition,
    value: unknown,
    options: ScatterOptions = {},
  ): AsyncIterable<Reply | TypedReply<RequestDefinition>> {
    if (typeof message !== "string") return scatterTyped(this, message, value, options);
    // A generator's body starts only with its loop, when the value may have changed.
    return this.#scatter(message, snapshot(value), options);
  }

  /** Sends a typed request and waits for a quorum, toward which an invalid reply does not count. */
  quorum<D extends RequestDefinition>(
    message: D,
    value: MessageValue<D>,
    options: QuorumOptions,
  ): Promise<readonly Extract<TypedReply<D>, { readonly ok: true }>[]>;
  /** Sends a request to several nodes and waits for a quorum. See {@linkcode Messenger.quorum}. */
  quorum(
    ...args: [name: string, bytes: Uint8Array, options: QuorumOptions]
  ): Promise<readonly Reply[]>;
  /**
   * Sends a request to several nodes and waits for a quorum: for a message type and a value, or for
   * a name and bytes.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function save(node: Node, record: Uint8Array) {
   *   const nodes = ["store-1", "store-2", "store-3"];
   *   const replies = await node.quorum("custom.save", record, { nodes, need: 2 });
   *   console.log(`saved on ${replies.map((reply) => reply.node).join(" and ")}`);
   * }
   * ```
   */
  async quorum(
    message: string | RequestDefinition,
    value: unknown,
    options: QuorumOptions,
  ): Promise<readonly (Reply | TypedReply<RequestDefinition>)[]> {
    validateOptions("node.quorum", options, rules.quorum);
    if (typeof message === "string") return await this.#quorum(message, snapshot(value), options);
    return await quorumTyped(
      { quorum: (...args) => this.#quorum(...args) },
      message,
      value,
      options,
    );
  }

  /** Ends all message streams. Buffered messages can still be read. */
  protected endMessages(): void {
    this.#readers[Symbol.dispose]();
  }

  async #sendAfterReload(
    node: string,
    name: string,
    bytes: Uint8Array,
    options: SendOptions | undefined,
  ): Promise<void> {
    await this.#program.reloaded(options ?? {});
    await this.#sendBytes(node, name, bytes, options);
  }

  async #askAfterReload(
    node: string,
    name: string,
    bytes: Uint8Array,
    options: RequestOptions | undefined,
  ): Promise<unknown> {
    const timeout = options?.timeout ?? defaultTimeoutMs;
    const left = await this.#program.reloaded({ ...options, timeout });
    return await this.request(node, name, bytes, left);
  }

  async *#scatter(name: string, bytes: Uint8Array, options: ScatterOptions): AsyncIterable<Reply> {
    validateOptions("node.scatter", options, rules.scatter);
    const left = this.#program.running === undefined
      ? await this.#program.reloaded(options)
      : options;
    yield* this.#program.layers.messenger.scatter(name, bytes, left);
  }

  async #quorum(
    ...[name, bytes, options, validate]: Parameters<ByteSender["quorum"]>
  ): Promise<readonly Reply[]> {
    const left = this.#program.running === undefined
      ? await this.#program.reloaded(options)
      : options;
    return await this.#program.layers.messenger.quorum(name, bytes, left, validate);
  }
}

/** Copies bytes. Any other value is left for the messenger to refuse. */
function snapshot(value: unknown): Uint8Array {
  return value instanceof Uint8Array ? copyOf(value) : value as Uint8Array;
}

// `node.messages()`: messages as an async iterator.
//
// The stream is its name's handler until it ends. Best-effort messages are buffered up to a limit,
// and the oldest are dropped. An acknowledged message counts as being handled until it is read, so
// the messenger's limits apply backpressure. A guaranteed one is handled only when the reader asks
// for the next: a reader that leaves the loop may have failed on it.
//
// A request to a stream gets an empty reply.

/** A received message, or the number of messages dropped because the reader fell behind. */
export type ReceivedMessage =
  | {
    readonly type: "message";
    /** The message name. */
    readonly name: string;
    readonly bytes: Uint8Array<ArrayBuffer>;
    /** The sending node, as identified by the handshake. */
    readonly from: Principal;
    readonly priority: Priority;
    /** True for a retransmission, which may already have been read. */
    readonly redelivered: boolean;
  }
  | { readonly type: "lagged"; readonly dropped: number };

/**
 * How long a message still counts as being handled after its reader has left the loop. An uncaught
 * error ends the process within that time, so the crash counts against the message.
 */
const unwindMs = 50;

/** An acknowledged message that is being handled. */
interface Acknowledgement extends PromiseWithResolvers<void> {
  readonly context: MessageContext;
}

/** The reader of one stream. It settles acknowledged messages as they are read. */
class Reader implements AsyncIterableIterator<ReceivedMessage> {
  static {
    bindMethods(this);
  }

  readonly #queue: BoundedQueue<ReceivedMessage>;
  readonly #values: AsyncIterableIterator<ReceivedMessage>;
  readonly #unread = new Map<ReceivedMessage, Acknowledgement>();
  /** Guaranteed messages that were read, but are not yet acknowledged. */
  readonly #unacknowledged: Acknowledgement[] = [];
  /** When the messages with a `ttl` expire, on the host's clock. */
  readonly #expiries = new WeakMap<ReceivedMessage, number>();
  readonly #host: Host;

  constructor(queue: BoundedQueue<ReceivedMessage>, host: Host) {
    this.#host = host;
    this.#queue = queue;
    this.#values = queue.read();
  }

  /** Handles a message. */
  readonly take: NamedHandler = (bytes, context): void | Promise<void> => {
    const { name, from, priority, redelivered, reliability, timeLeftMs } = context;
    const message = { type: "message", name, bytes, from, priority, redelivered } as const;
    if (timeLeftMs !== undefined) this.#expiries.set(message, this.#host.now() + timeLeftMs);
    if (reliability === "best-effort") return this.#queue.push(message);
    if ("isReadByLoop" in context) context.isReadByLoop = true;
    const handling = { ...Promise.withResolvers<void>(), context };
    if (this.#queue.keep(message)) this.#unread.set(message, handling);
    else handling.reject(gone());
    return handling.promise;
  };

  async next(): Promise<IteratorResult<ReceivedMessage>> {
    for (const { resolve } of this.#unacknowledged.splice(0)) resolve();
    for (;;) {
      const result = await this.#values.next();
      const handling = this.#unread.get(result.value);
      this.#unread.delete(result.value);
      if (this.#hasExpired(result.value)) {
        handling?.resolve();
        continue;
      }
      if (handling === undefined) return result;
      if (handling.context.reliability !== "guaranteed") handling.resolve();
      // The node stopped or the message timed out, so it will be redelivered.
      else if (handling.context.signal.aborted) continue;
      else this.#unacknowledged.push(handling);
      return result;
    }
  }

  async return(): Promise<IteratorResult<ReceivedMessage>> {
    const result = await this.#values.return!();
    this.#rejectPending();
    return result;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #hasExpired(message: ReceivedMessage): boolean {
    const expiryMs = this.#expiries.get(message);
    return expiryMs !== undefined && expiryMs <= this.#host.now();
  }

  #rejectPending(): void {
    for (const { reject, context } of this.#unacknowledged.splice(0)) {
      const fail = () => reject(new Error("the reader left its loop while it handled the message"));
      this.#host.sleep(unwindMs, context.signal).then(fail, fail);
    }
    for (const { reject } of this.#unread.values()) reject(gone());
    this.#unread.clear();
  }
}

function gone(): MycnetError {
  return new MycnetError("unavailable", "the reader closed the message stream");
}

/** The streams of one node. */
class MessageReaders implements Disposable {
  readonly #open = new Set<BoundedQueue<ReceivedMessage>>();

  /** Opens a stream. @param handle registers the stream's handler. */
  receive(
    host: Host,
    handle: (handler: NamedHandler) => AsyncDisposable,
    options: ReaderOptions = {},
  ): AsyncIterableIterator<ReceivedMessage> {
    const undo = new AsyncDisposableStack();
    const queue = new BoundedQueue<ReceivedMessage>(
      options,
      (dropped) => ({ type: "lagged", dropped }),
      () => {
        this.#open.delete(queue);
        void undo.disposeAsync(); // Unregistering a handler neither waits nor fails.
      },
    );
    const reader = new Reader(queue, host);
    if (queue.ended) return reader;
    undo.use(handle(reader.take));
    this.#open.add(queue);
    return reader;
  }

  /** Ends all streams. Buffered messages can still be read. */
  [Symbol.dispose](): void {
    for (const queue of [...this.#open]) queue.end();
  }
}
