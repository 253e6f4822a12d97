/**
 * The sending side of the messenger: named messages and requests between nodes.
 *
 * A name resolves to a frame type and, for `custom.` names, a route. Sending uses the best link to
 * the node, or dials one. While the link has no room, a message waits in order, so that backpressure
 * reaches the source. A request waits at the link's gate, and may be refused like a call.
 *
 * The caller may reuse its bytes as soon as a method returns, so a message that waits has a copy.
 * The exception is a `high` message, where a copy would cost over a tenth of the throughput.
 *
 * A request is an exchange with its own deadline, and is never sent twice. It ends with the first
 * of: a response, a failure, a reset, the loss of the link, the deadline, or the caller's signal.
 *
 * A one-way message is written to the link. If the sender or the link's profile asks for
 * acknowledgements, it goes to the delivery plugin instead.
 *
 * The receiver (handlers.ts) runs a handler once per message. An error with a known code is
 * returned with that code. Any other is returned as `internal`, and its details stay in the
 * receiver's log.
 */
import { Buffer } from "node:buffer";
import {
  type MessageFields,
  type ResetCode,
  type ResolvedType,
  resolveMessageType,
} from "@mycnet/protocols/frame";
import type { ReliabilityLevel } from "@mycnet/protocols/negotiation";
import {
  type AcknowledgedLevel,
  anySignal,
  bindAndCacheMethods,
  type ByteSender,
  codeOf,
  copyOf,
  type Deadline,
  Deadlines,
  decodeFailure,
  defaultTimeoutMs,
  type Delivery,
  type ErrorCode,
  errorCodes,
  type Exchange,
  type ExchangeHandlers,
  type ExchangeLoss,
  type Host,
  lossError,
  maxRouteLength,
  MycnetError,
  type NamedHandler,
  orAborted,
  ownedBytes,
  parseDuration,
  payloadSchema,
  type PeerLink,
  type Peers,
  raceTimeout,
  type Reply,
  type RequestOptions,
  type RunningWork,
  type SendOptions,
  type Span,
  textOf,
  type WithSchema,
} from "../../../../core/mod.ts";
import { usualDrainMs } from "../../../../core/node/drain.ts";
import { type FieldCheck, fieldMetadata, withDefaults } from "./message_fields.ts";
import type { QuiesceState } from "../../../shared/node/running_work.ts";
import { guardOwner, runningWork } from "../../../shared/node/owner_guard.ts";
import type { GuaranteedOptions } from "../../../shared/calls/guaranteed.ts";
import { checkIdempotencyKey, wireKey } from "../../../shared/calls/idempotency_key.ts";
import { KeyedRequests } from "../../../shared/calls/keyed.ts";
import { Tracing } from "../../../shared/calls/tracing.ts";
import { expiryFields } from "../../../shared/network/clocked_link.ts";
import { LinkFinder } from "../../../shared/network/link_finder.ts";
import { hasRoom, takesAtOnce } from "../../../shared/network/link_room.ts";
import { workRefused } from "../../../shared/node/refused_work.ts";
import { spreadCall } from "../../../shared/network/spreading_link.ts";
import { checkRelation, fitAffinity } from "../../../shared/calls/relation.ts";
import { AwaitedLinks } from "./awaited_links.ts";
import { gateOf, sendInTurn, takesRequest } from "./gated_request.ts";
import { Handlers } from "./handlers.ts";
import type { KnownServers } from "./known_servers.ts";
import { guaranteedRecipients } from "./recipients.ts";

/** The largest deadline that a frame can carry. */
const maxDeadlineMs = 2 ** 32 - 1;
/** Lower frame types belong to the link protocol. */
const firstMessageType = 0x0100;
/** The size limit of the cache of resolved names. */
const maxNames = 1000;
const noOptions: RequestOptions = Object.freeze({});
/** Returned for messages that were written to the link at once. */
const sent = Promise.resolve();

/** Timeouts for handlers, in ms. */
interface HandlingTimes {
  /** How long to wait for handlers when the node stops or reloads. */
  readonly drainTimeout?: number | undefined;
  /**
   * The limit for the handler of a guaranteed message, which blocks later messages. Default 30
   * minutes.
   */
  readonly handlerTimeout: number;
}

const defaultTimes: HandlingTimes = { handlerTimeout: 1_800_000 };

/** The time in which a node learns of the others. What is meant for all of them waits for its end. */
interface Start {
  /**
   * The nodes that get broadcasts at once. The set is fixed, or a later broadcast would overtake an
   * earlier one on its way to a node that has become known in between.
   */
  readonly known: ReadonlySet<string>;
  readonly ended: Promise<void>;
  /** True once a broadcast waits for it. */
  holdsBroadcast: boolean;
}

type Sender = (node: string, options: SendOptions) => Promise<void>;

/** The error for a quorum that was not reached. It carries the replies that arrived. */
export class NoQuorumError extends MycnetError {
  /** The successful and failed replies received before the quorum became impossible. */
  readonly replies: readonly Reply[];

  /** Creates the error with the code `no_quorum`. */
  constructor(message: string, replies: readonly Reply[]) {
    super("no_quorum", message);
    this.replies = replies;
  }
}

/** The messenger of one node. */
export class NodeMessenger implements ByteSender, Disposable {
  static {
    bindAndCacheMethods(this);
  }

  readonly #host: Host;
  readonly #peers: Peers;
  readonly #delivery: Delivery;
  readonly #tracing: Tracing;
  /** Caches the reliability level in force on each link. */
  readonly #levels = new WeakMap<PeerLink, ReliabilityLevel>();
  readonly #deadlines: Deadlines;
  readonly #finder: LinkFinder;
  readonly #awaitedLinks: AwaitedLinks;
  readonly #handlers: Handlers;
  readonly #times: () => HandlingTimes;
  readonly #knownServers: KnownServers | undefined;
  readonly #names = new Map<string, ResolvedType>();
  readonly #stop = new AbortController();
  #starting: Start | undefined;
  #failed = 0;
  /** The application's requests that await their response. */
  #openRequests = 0;
  readonly #requestSettled = (): void => void this.#openRequests--;
  readonly #countFailure = () => void this.#failed++;

  constructor(
    host: Host,
    peers: Peers,
    delivery: Delivery,
    tracing: Tracing = new Tracing(),
    keyed: KeyedRequests = new KeyedRequests(host),
    times: () => HandlingTimes = () => defaultTimes,
    knownServers?: KnownServers,
    self?: string,
  ) {
    this.#knownServers = knownServers;
    this.#times = times;
    this.#host = host;
    this.#peers = peers;
    this.#delivery = delivery;
    this.#tracing = tracing;
    this.#deadlines = new Deadlines(host);
    this.#finder = new LinkFinder(peers, this.#stop.signal);
    this.#awaitedLinks = new AwaitedLinks(peers, this.#stop.signal);
    const longestMs = () => times().handlerTimeout;
    this.#handlers = new Handlers(
      peers,
      delivery,
      host,
      this.#deadlines,
      tracing,
      keyed,
      longestMs,
      self,
    );
  }

  send(
    node: string,
    name: string,
    bytes: Uint8Array,
    options: SendOptions = noOptions,
  ): Promise<void> {
    try {
      const resolved = this.#resolve(name);
      checkBytes(bytes);
      checkRelation(options);
      this.#finder.check(options.signal);
      if (options.reliability === "guaranteed") options = this.#withoutDeadlock(node, options);
      const start = this.#starting;
      if (start?.holdsBroadcast && !start.known.has(node)) {
        return this.#sendAfterStart(start, node, name, copyOf(bytes), options);
      }
      const link = this.#peers.link(node);
      const level = options.reliability ?? (link === undefined ? undefined : this.#levelOf(link));
      // The link's profile can make a message guaranteed too.
      if (options.reliability === undefined && (level === undefined || level === "guaranteed")) {
        options = this.#withoutDeadlock(node, options);
      }
      if (level === undefined || level === "high" && this.#awaitedLinks.has(node)) {
        return this.#sendWhenLinked(node, resolved, copyOf(bytes), options);
      }
      const mayPass = options.wait === false ? takesAtOnce : hasRoom;
      const isFull = link !== undefined && !mayPass(link, options.priority);
      if (level === "best-effort" && (link === undefined || isFull)) {
        const isRefused = isFull && options.wait === false;
        return this.#sendLater(node, resolved, isRefused ? bytes : copyOf(bytes), options);
      }
      if (level !== "best-effort") return this.#deliver(node, level, resolved, bytes, options);
      this.#post(link!, resolved, bytes, options);
      return sent;
    } catch (error) {
      this.#failed++;
      return Promise.reject(error);
    }
  }

  // Not async, so that the common path allocates only the response's promise.
  request(
    node: string,
    name: string,
    bytes: Uint8Array,
    options: RequestOptions = noOptions,
  ): Promise<Uint8Array<ArrayBuffer>> {
    try {
      const resolved = this.#resolve(name);
      checkBytes(bytes);
      const timeoutMs = options.timeout === undefined
        ? defaultTimeoutMs
        : parseDuration(options.timeout, "timeout");
      checkRelation(options);
      if (options.idempotencyKey !== undefined) checkIdempotencyKey(options.idempotencyKey);
      this.#finder.check(options.signal);
      this.#handlers.noteRequest(resolved, node);
      const found = this.#peers.link(node, "spread");
      const link = found && spreadCall(found);
      return link !== undefined && takesRequest(link, options.priority)
        ? this.#ask(link, resolved, name, bytes, timeoutMs, options)
        : this.#askLater(node, resolved, name, copyOf(bytes), timeoutMs, options);
    } catch (error) {
      this.#failed++;
      return Promise.reject(error);
    }
  }

  async broadcast(
    name: string,
    bytes: Uint8Array,
    options: SendOptions = {},
  ): Promise<{ readonly sent: number; readonly failed: readonly Reply[] }> {
    this.#resolve(name);
    const start = this.#start();
    const failed: Reply[] = [];
    const sends = new Map<string, Promise<void>>();
    const sendTo = (recipients: Iterable<[string, SendOptions]>, send: Sender): void => {
      for (const [id, ownOptions] of recipients) {
        if (sends.has(id)) continue;
        const sending = send(id, ownOptions).catch((error) => {
          failed.push({ node: id, ok: false, error: withCode(error) });
        });
        sends.set(id, sending);
      }
    };
    const first = [...this.#recipients(options)].filter(([id]) => start?.known.has(id) ?? true);
    sendTo(first, (id, ownOptions) => this.send(id, name, bytes, ownOptions));
    if (start !== undefined && bytes instanceof Uint8Array) {
      const copy = copyOf(bytes);
      const sinceMs = this.#host.now();
      start.holdsBroadcast = true;
      await start.ended;
      const waitedMs = this.#host.now() - sinceMs;
      sendTo(
        this.#recipients(options),
        async (id, ownOptions) =>
          await this.send(id, name, copy, afterWaiting(ownOptions, waitedMs)),
      );
    }
    const hasNotJoined = sends.size === 0 && this.#knownServers?.needsOthers;
    if (hasNotJoined && options.reliability === "guaranteed") throw notJoinedError(name);
    await Promise.all(sends.values());
    return { sent: sends.size - failed.length, failed };
  }

  async *scatter(
    name: string,
    bytes: Uint8Array,
    options: RequestOptions & { readonly nodes?: readonly string[] } = {},
  ): AsyncIterable<Reply> {
    this.#resolve(name);
    const start = options.nodes === undefined ? this.#start() : undefined;
    if (start !== undefined) {
      checkBytes(bytes);
      bytes = copyOf(bytes);
      options = await this.#afterStart(start, options);
    }
    const nodes = new Set(options.nodes ?? this.#peers.ids());
    const rest = new AbortController();
    const signal = anySignal(rest.signal, options.signal);
    try {
      yield* this.#requestAll(nodes, name, bytes, { ...options, signal });
    } finally {
      // Cancel the remaining requests if the caller leaves the loop early.
      rest.abort();
    }
  }

  async quorum(
    name: string,
    bytes: Uint8Array,
    options: RequestOptions & { readonly nodes: readonly string[]; readonly need: number },
    validate?: (reply: Uint8Array) => unknown,
  ): Promise<readonly Reply[]> {
    const { need } = options;
    if (!Number.isInteger(need) || need < 0) {
      throw new MycnetError(
        "invalid_argument",
        `need is ${need}; it must be a non-negative integer`,
      );
    }
    this.#resolve(name);
    const nodes = new Set(options.nodes);
    const all = nodes.size;
    const replies: Reply[] = [];
    const good: Reply[] = [];
    const outOfReach = () => all - replies.length + good.length < need;
    if (need === 0) return good;
    if (!outOfReach()) {
      // The slower nodes' requests go on, or a write would reach only the fastest replicas.
      for await (const reply of this.#requestAll(nodes, name, bytes, options, validate)) {
        replies.push(reply);
        if (reply.ok) good.push(reply);
        if (good.length >= need) return good;
        if (outOfReach()) break;
      }
    }
    throw new NoQuorumError(
      `cannot get ${need} successful responses to "${name}": ${good.length} of ${all} nodes ` +
        `answered, ${replies.length - good.length} failed`,
      replies,
    );
  }

  handle(name: string, handler: NamedHandler, checkFields?: FieldCheck): Disposable {
    const { gate, ...handling } = this.#handlers.handle(this.#resolve(name), handler, checkFields);
    const isBusy = () => isApplicationMessage(name) && this.#handlers.runningNames.includes(name);
    return guardOwner(
      handling,
      runningWork(() => isBusy() ? `running handlers of "${name}"` : undefined),
      gate?.addOwner,
    );
  }

  pause(limitMs: number = this.drainTimeoutMs ?? usualDrainMs): Promise<void> {
    return this.#handlers.pause(limitMs);
  }

  /** See `Pausable`. */
  get quiescing(): QuiesceState {
    return this.#handlers.quiescing;
  }

  /** See `Pausable`. */
  get drainTimeoutMs(): number | undefined {
    return this.#times().drainTimeout;
  }

  /** See `Pausable`. */
  runningWork(): ReadonlyMap<object, RunningWork> {
    const running = this.#handlers.running.filter((it) => isApplicationMessage(it.name));
    return new Map(running.map((it) => [it, { kind: "message", name: it.name }]));
  }

  resume(): void {
    this.#handlers.resume();
  }

  /**
   * Returns the counts of failed sends and requests, and of messages that were dropped or failed.
   */
  metrics(): Readonly<Record<string, number>> {
    const { dropped, lost, failedRequests } = this.#handlers;
    return {
      failed_sends: this.#failed,
      messages_dropped: dropped,
      messages_failed: lost,
      requests_failed: failedRequests,
    };
  }

  /** True while the application awaits a response, or one of its handlers runs. */
  get hasOpenRequests(): boolean {
    return this.#openRequests > 0 || this.#handlers.runningNames.some(isApplicationMessage);
  }

  /** Fails waiting senders, aborts running handlers and unregisters them. */
  [Symbol.dispose](): void {
    this.#stop.abort(new MycnetError("closed", "this node is stopping or reloading"));
    this.#handlers[Symbol.dispose]();
    this.#deadlines[Symbol.dispose]();
  }

  /** Returns the options of a guaranteed message. Call it in the sender's async context. */
  #withoutDeadlock(node: string, options: SendOptions): GuaranteedOptions {
    const cause = this.#handlers.causeOfSend(node);
    return cause === undefined ? options : { ...options, cause };
  }

  /** Returns the start of this node, while it is still learning which others there are. */
  #start(): Start | undefined {
    if (this.#starting !== undefined) return this.#starting;
    const learning = this.#knownServers?.learning();
    if (learning === undefined) return undefined;
    const ended = orAborted(learning, this.#stop.signal).catch(() => {}).then(() => {
      this.#starting = undefined;
    });
    this.#starting = { known: new Set(this.#peers.ids()), ended, holdsBroadcast: false };
    return this.#starting;
  }

  /** Keeps a message behind an earlier broadcast. */
  async #sendAfterStart(
    { ended }: Start,
    node: string,
    name: string,
    bytes: Uint8Array,
    options: SendOptions,
  ): Promise<void> {
    const sinceMs = this.#host.now();
    await ended;
    await this.send(node, name, bytes, afterWaiting(options, this.#host.now() - sinceMs));
  }

  /** Waits for the start, but for at most half of a request's time. Returns what is left of it. */
  async #afterStart({ ended }: Start, options: RequestOptions): Promise<RequestOptions> {
    const timeoutMs = parseDuration(options.timeout ?? defaultTimeoutMs, "timeout");
    const sinceMs = this.#host.now();
    const waiting = options.signal ? orAborted(ended, options.signal).catch(() => {}) : ended;
    await raceTimeout(this.#host, timeoutMs / 2, waiting, () => {});
    return { ...options, timeout: Math.max(1, timeoutMs - (this.#host.now() - sinceMs)) };
  }

  /** Returns the nodes that get a broadcast, each with the options of its message. */
  #recipients(options: SendOptions): Map<string, SendOptions> {
    if (options.reliability !== "guaranteed") {
      return new Map(this.#peers.ids().map((id) => [id, options]));
    }
    const known = this.#knownServers?.list() ?? new Map();
    const { servers, clients } = guaranteedRecipients(this.#peers, this.#delivery, known);
    // A node that is away may stay so for days, and its full outbox must not hold up the caller.
    const stored = { ...options, wait: options.wait ?? false, toUnknown: true };
    const toServer: GuaranteedOptions = { ...stored, broadcastTo: "server" };
    const toClient: GuaranteedOptions = { ...stored, broadcastTo: "client" };
    const recipients = new Map<string, SendOptions>();
    for (const id of servers) recipients.set(id, toServer);
    for (const id of clients) recipients.set(id, toClient);
    return recipients;
  }

  /** Sends a request to each node, and yields the replies as they arrive. */
  #requestAll(
    nodes: Iterable<string>,
    name: string,
    bytes: Uint8Array,
    options: RequestOptions,
    validate?: (reply: Uint8Array) => unknown,
  ): AsyncIterable<Reply> {
    return completions(Array.from(nodes, async (node): Promise<Reply> => {
      try {
        const reply = await this.request(node, name, bytes, options);
        if (validate !== undefined) await validate(reply);
        return { node, ok: true, bytes: reply };
      } catch (error) {
        return { node, ok: false, error: withCode(error) };
      }
    }));
  }

  /** Waits for the link whose profile sets the default reliability, then sends. */
  #sendWhenLinked(
    node: string,
    resolved: ResolvedType,
    bytes: Uint8Array,
    options: SendOptions,
  ): Promise<void> {
    const sinceMs = this.#host.now();
    return this.#awaitedLinks.whenLinked(node, options.signal, (link) => {
      const level = options.reliability ?? this.#levelOf(link);
      const left = afterWaiting(options, this.#host.now() - sinceMs);
      return level === "best-effort"
        ? this.#sendLater(node, resolved, bytes, left)
        : this.#deliver(node, level, resolved, bytes, left);
    }, this.#countFailure);
  }

  /** Waits for a link with buffer space, then sends a best-effort message. */
  async #sendLater(
    node: string,
    resolved: ResolvedType,
    bytes: Uint8Array,
    options: SendOptions,
  ): Promise<void> {
    const sinceMs = this.#host.now();
    try {
      const link = await this.#finder.find(node, options);
      this.#post(link, resolved, bytes, afterWaiting(options, this.#host.now() - sinceMs));
    } catch (error) {
      this.#failed++;
      throw error;
    }
  }

  /** Writes a best-effort message to the link. */
  #post(
    link: PeerLink,
    { type, route }: ResolvedType,
    bytes: Uint8Array,
    { priority, affinity: affinityKey, fencingEpoch, ttl }: SendOptions,
  ): void {
    const fields = { route, priority, affinityKey, fencingEpoch, trace: this.#tracing.outgoing() };
    if (ttl === undefined || ttl === Infinity) {
      return void link.send(type, fitAffinity(fields), bytes);
    }
    const expiry = expiryFields(link, this.#host.now(), parseDuration(ttl, "ttl"), affinityKey);
    link.send(type, fitAffinity({ ...fields, ...expiry }), bytes);
  }

  #deliver(
    node: string,
    level: AcknowledgedLevel,
    { type, route }: ResolvedType,
    bytes: Uint8Array,
    options: SendOptions & WithSchema,
  ): Promise<void> {
    const { affinity: affinityKey, fencingEpoch } = options;
    const schema = level === "guaranteed" ? options[payloadSchema] : undefined;
    const metadata = schema && fieldMetadata(schema, bytes);
    const fields = { route, metadata, affinityKey, fencingEpoch, trace: this.#tracing.outgoing() };
    const body = schema === undefined ? bytes : withDefaults(schema, bytes);
    const sending = this.#delivery.send(node, level, type, fitAffinity(fields), body, options);
    // Delivery catches a guaranteed message's error to count it. If nobody awaits a typed one, the
    // error must still be an unhandled rejection.
    return schema === undefined ? sending : sending.then();
  }

  #levelOf(link: PeerLink): ReliabilityLevel {
    let level = this.#levels.get(link);
    if (level === undefined) {
      level = link.info.profile.inForce.reliability;
      this.#levels.set(link, level);
    }
    return level;
  }

  async #askLater(
    node: string,
    resolved: ResolvedType,
    name: string,
    bytes: Uint8Array,
    timeoutMs: number,
    options: RequestOptions,
  ): Promise<Uint8Array<ArrayBuffer>> {
    const startMs = this.#host.now();
    const late = new AbortController();
    const deadline = this.#deadlines.add(timeoutMs, () => {
      const message = `timed out waiting for a link to node "${node}" with free capacity`;
      late.abort(new MycnetError("deadline_exceeded", message));
    });
    let link: PeerLink;
    try {
      link = await this.#finder.find(node, options, "spread", late.signal, timeoutMs);
    } catch (error) {
      this.#failed++;
      throw error;
    } finally {
      deadline.cancel();
    }
    const leftMs = () => timeoutMs - (this.#host.now() - startMs);
    const ask = () => this.#ask(link, resolved, name, bytes, leftMs(), options);
    const gate = gateOf(link, options.priority);
    if (gate === undefined || gate.isOpen) return await ask();
    return await sendInTurn(gate, node, {
      leftMs: leftMs(),
      signal: options.signal,
      send: () =>
        link.usable ? ask() : this.#askLater(node, resolved, name, bytes, leftMs(), options),
      failed: (isRefused) => {
        this.#failed++;
        if (isRefused) this.#host.emit(workRefused, `requests of ${name}`);
      },
    });
  }

  #ask(
    link: PeerLink,
    { type, route }: ResolvedType,
    name: string,
    bytes: Uint8Array,
    leftMs: number,
    options: RequestOptions & WithSchema,
  ): Promise<Uint8Array<ArrayBuffer>> {
    const { priority, signal, affinity: affinityKey, fencingEpoch } = options;
    // The runtime's own requests may have optional fields that an older release ignores.
    const schema = isApplicationMessage(name) ? options[payloadSchema] : undefined;
    const idempotencyKey = options.idempotencyKey && wireKey(options.idempotencyKey);
    const peer = link.peer.id;
    const tracing = this.#tracing;
    const span = tracing.active
      ? tracing.begin({ kind: "client", service: "messenger", method: name, peer })
      : undefined;
    const trace = tracing.outgoingCall(span);
    const pending = new PendingRequest(name, peer, this.#countFailure, span);
    const deadlineMs = Math.min(maxDeadlineMs, Math.max(1, Math.ceil(leftMs)));
    try {
      const exchange = link.open(
        type,
        fitAffinity({
          route,
          metadata: schema && fieldMetadata(schema, bytes),
          priority,
          deadlineMs,
          trace,
          idempotencyKey,
          affinityKey,
          fencingEpoch,
        }),
        bytes,
        false,
        pending,
      );
      gateOf(link, priority)?.sent(bytes.length);
      pending.opened(exchange, this.#deadlines.add(leftMs, pending.expire.bind(pending)));
      if (signal) pending.heed(signal);
      if (isApplicationMessage(name)) {
        this.#openRequests++;
        pending.onSettled(this.#requestSettled);
      }
      return pending.answer;
    } catch (error) {
      this.#failed++;
      span?.end(withCode(error));
      return Promise.reject(error);
    }
  }

  /** Returns the frame type and route of a name. Cached, because programs use few names. */
  #resolve(name: string): ResolvedType {
    const known = this.#names.get(name);
    if (known !== undefined) return known;
    const resolved = resolveMessageType(name);
    if (resolved === undefined || resolved.type < firstMessageType) {
      throw new MycnetError(
        "invalid_argument",
        `"${name}" is not a valid message name; use "custom.${name}" or a registered name`,
      );
    }
    const nameBytes = Buffer.byteLength(resolved.route ?? "");
    if (nameBytes > maxRouteLength) {
      const message = `the message's name has ${nameBytes} bytes; the limit is ${maxRouteLength}`;
      throw new MycnetError("invalid_argument", message);
    }
    if (this.#names.size < maxNames) this.#names.set(name, resolved);
    return resolved;
  }
}

/** Returns the error if it has a known code, and otherwise wraps it as `internal`. */
function withCode(error: unknown): Error & { readonly code: ErrorCode } {
  const code = codeOf(error);
  if (code !== undefined && Object.hasOwn(errorCodes, code) && error instanceof Error) {
    return error as Error & { readonly code: ErrorCode };
  }
  return new MycnetError("internal", textOf(error), { cause: error });
}

/** Returns the options with the `ttl` that is left. @throws `deadline_exceeded` if none is. */
function afterWaiting(options: SendOptions, waitedMs: number): SendOptions {
  if (options.ttl === undefined || options.ttl === Infinity) return options;
  const ttl = Math.floor(parseDuration(options.ttl, "ttl") - waitedMs);
  if (ttl > 0) return { ...options, ttl };
  throw new MycnetError("deadline_exceeded", "the message's ttl passed while it waited for a link");
}

function notJoinedError(name: string): MycnetError {
  const message = `cannot broadcast "${name}": this node has not reached any other node yet`;
  return new MycnetError("unavailable", message, {
    remedy: "Try again. If it lasts, `mycnet status` shows which seeds cannot be reached.",
  });
}

function isApplicationMessage(name: string): boolean {
  return name.startsWith("custom.") && !name.startsWith("custom.mycnet.");
}

function checkBytes(bytes: Uint8Array): void {
  if (bytes instanceof Uint8Array) return;
  throw new MycnetError("invalid_argument", `bytes: must be a Uint8Array, got ${typeof bytes}`);
}

const handlerErrorRemedy = "The remote handler returned this error; see its message for the cause.";

/** An in-flight request. Settles its promise exactly once. */
class PendingRequest implements ExchangeHandlers {
  readonly answer: Promise<Uint8Array<ArrayBuffer>>;
  /** For error messages, which are built only on failure. */
  readonly #name: string;
  readonly #node: string;
  #resolve!: (bytes: Uint8Array<ArrayBuffer>) => void;
  #reject!: (error: unknown) => void;
  readonly #failed: () => void;
  readonly #span: Span | undefined;
  #signal: AbortSignal | undefined;
  #deadline: Deadline | undefined;
  #exchange: Exchange | undefined;
  #settled = false;
  #onSettled: (() => void) | undefined;
  #aborted: (() => void) | undefined;

  /**
   * @param failed Runs once on failure, before `answer` rejects.
   * @param span Ends when the request does.
   */
  constructor(
    name: string,
    node: string,
    failed: () => void,
    span?: Span,
  ) {
    this.#name = name;
    this.#node = node;
    this.#failed = failed;
    this.#span = span;
    this.answer = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
  }

  get #what(): string {
    return `"${this.#name}" to node "${this.#node}"`;
  }

  /** Sets the open exchange and its deadline. */
  opened(exchange: Exchange, deadline: Deadline): void {
    this.#exchange = exchange;
    this.#deadline = deadline;
  }

  /** Cancels the request when the signal aborts. */
  heed(signal: AbortSignal): void {
    this.#signal = signal;
    this.#aborted = () => {
      const message = `${this.#what} was aborted`;
      this.#giveUp("cancelled", new MycnetError("aborted", message, { cause: signal.reason }));
    };
    signal.addEventListener("abort", this.#aborted, { once: true });
  }

  expire(): void {
    this.#giveUp(
      "deadline_exceeded",
      new MycnetError("deadline_exceeded", `${this.#what} timed out`),
    );
  }

  item(): void {}
  end(): void {}
  writable(): void {}

  response(_fields: MessageFields, body: Uint8Array): void {
    if (!this.#settle()) return;
    this.#span?.end();
    this.#resolve(ownedBytes(body));
  }

  failure(_fields: MessageFields, body: Uint8Array): void {
    if (!this.#settle()) return;
    const { code, message, details, remedy: own } = decodeFailure(body);
    // A code's default remedy is about the runtime, and does not apply to a handler's own error.
    const remedy = own ?? (code === "internal" ? undefined : handlerErrorRemedy);
    this.#fail(new MycnetError(code, `${this.#what} failed: ${message}`, { remedy, details }));
  }

  closed(loss: ExchangeLoss): void {
    if (this.#settle()) this.#fail(lossError(loss, this.#what));
  }

  #giveUp(code: ResetCode, error: MycnetError): void {
    if (!this.#settle()) return;
    this.#exchange?.reset(code);
    this.#fail(error);
  }

  #fail(error: MycnetError): void {
    this.#failed();
    this.#span?.end(error);
    this.#reject(error);
  }

  /** Unlike `answer.finally`, this allocates nothing and hides no unhandled rejection. */
  onSettled(callback: () => void): void {
    if (this.#settled) callback();
    else this.#onSettled = callback;
  }

  #settle(): boolean {
    if (this.#settled) return false;
    this.#settled = true;
    this.#onSettled?.();
    this.#deadline?.cancel();
    if (this.#aborted !== undefined) this.#signal?.removeEventListener("abort", this.#aborted);
    return true;
  }
}

/**
 * Yields the values of promises in the order in which they resolve. No promise may reject. Leaving
 * the loop early does not cancel the rest.
 */
async function* completions<T>(promises: readonly Promise<T>[]): AsyncIterable<T> {
  const arrived: T[] = [];
  let wake = Promise.withResolvers<void>();
  for (const promise of promises) {
    promise.then((value) => {
      arrived.push(value);
      wake.resolve();
    });
  }
  for (let yielded = 0; yielded < promises.length;) {
    if (arrived.length === 0) {
      await wake.promise;
      wake = Promise.withResolvers<void>();
    }
    // Values that arrive while the consumer is busy are yielded in the next pass.
    for (const value of arrived.splice(0)) {
      yielded++;
      yield value;
    }
  }
}
