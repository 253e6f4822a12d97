/**
 * The receiving side of the messenger: the registered handlers and their running invocations.
 *
 * Handlers are looked up by frame type and route, so no name is built per message. Invocations are
 * bounded (handler_quota.ts). Each counts until its handler returns, because a cancelled one still holds
 * its bytes.
 *
 * `pause` drains the invocations before the embedding program stops or registers its handlers
 * again. Guaranteed messages are refused from the start, and wait on their senders' disks. Other
 * messages are still accepted, because running handlers may depend on them. That ends when those
 * handlers are done or half of the time has passed, so that every handler that starts has time to
 * finish.
 *
 * While a user's plugin restarts, the messages that need it wait: guaranteed ones in their channels,
 * and the others here. Their handler is looked up afterwards, since it may be that plugin's.
 */
import { type MessageFields, messageTypeName, type ResolvedType } from "@mycnet/protocols/frame";
import {
  type ArrivedMessage,
  CannotFenceError,
  codeOf,
  type Deadlines,
  type Delivery,
  encodeFailure,
  type Host,
  type IncomingExchange,
  type IncomingHandlers,
  isInHandler,
  type MessageContext,
  type MessageVerdict,
  MycnetError,
  type NamedHandler,
  ownedBytes,
  type PeerLink,
  type Peers,
  RateLimitedLogger,
} from "../../../../core/mod.ts";
import { IntrusiveSet } from "../../../shared/collections/intrusive_set.ts";
import { runAwaited } from "../../../shared/calls/awaited_work.ts";
import { LostFieldError, NameFullError } from "../../../shared/calls/guaranteed.ts";
import type { FieldCheck } from "./message_fields.ts";
import type { KeyedRequests } from "../../../shared/calls/keyed.ts";
import type { Tracing } from "../../../shared/calls/tracing.ts";
import { mayBeLate } from "../../../shared/calls/late_request.ts";
import { expiryOf, hasExpired } from "../../../shared/network/clocked_link.ts";
import { HeldMessages } from "./held_messages.ts";
import { HandlerQuota } from "./handler_quota.ts";
import { holdRequest } from "./held_request.ts";
import { guaranteedInvocation, Invocation, type InvocationSetup, stopping } from "./invocation.ts";
import { runKeyed, withKeyedDeadline } from "./keyed_request.ts";
import { usualDrainMs } from "../../../../core/node/drain.ts";
import { QuiesceState } from "../../../shared/node/running_work.ts";
import { isRuntimeMessage } from "../../../shared/network/runtime_traffic.ts";
import {
  isInRestart,
  pluginRestarting,
  type ReloadGate,
  ReloadGates,
} from "../../../shared/node/reload_gate.ts";

/**
 * A message takes one slot of the quota per this many bytes, because a small compressed frame can
 * expand to a large body.
 */
const slotBytes = 32 * 1024;

/** Raft goes on during a pause: a draining voter still counts for the quorum, and hands over. */
function isRaft(entry: HandlerEntry | undefined): boolean {
  return entry !== undefined && /^consensus\.message\/coordination(\/|$)/.test(entry.name);
}

interface HandlerEntry {
  readonly name: string;
  readonly handler: NamedHandler;
  /** Set for the handler of a message type. */
  readonly checkFields?: FieldCheck | undefined;
}

/** The handlers of one frame type, by route. Messages without a route use "". */
interface TypeHandlers {
  readonly byRoute: Map<string, HandlerEntry>;
  readonly registration: Disposable;
}

/** The handlers of one node. */
export class Handlers implements Disposable {
  /** One-way messages that had no handler, exceeded the quota or had expired. */
  dropped = 0;
  /** One-way messages whose handler failed, and that will not be redelivered. */
  lost = 0;
  /** Requests whose handler failed with an error that has no known code. */
  failedRequests = 0;
  /** See `Pausable`. */
  readonly quiescing: QuiesceState = new QuiesceState();
  readonly #peers: Peers;
  readonly #self: string | undefined;
  readonly #host: Pick<Host, "now">;
  readonly #types = new Map<number, TypeHandlers>();
  readonly #invocations = new IntrusiveSet<Invocation>();
  /** The guaranteed ones among them. Each holds up its sender's later messages. */
  readonly #guaranteed = new Set<Invocation>();
  readonly #setup: InvocationSetup;
  readonly #delivery: Delivery;
  readonly #keyed: KeyedRequests;
  readonly #receiving: Disposable;
  /**
   * The slots taken by running handlers. Without a slot, a request is refused, a best-effort message
   * is dropped and counted, and an acknowledged message is left for its sender to retransmit.
   */
  readonly #handled = new HandlerQuota();
  readonly #held = new HeldMessages();
  readonly #gates: ReloadGates;
  /** Counts the requests of this node that a reload waits for, and that so pass their gate. */
  readonly #passes = new WeakMap<ReloadGate, number>();
  /** The closed gates that have turned a guaranteed message away. */
  readonly #retried = new Set<ReloadGate>();
  /** The invocations that wait at the gate. */
  readonly #waiting = new Set<MessageContext>();
  #disposed = false;
  /** Which messages may start: all, all except guaranteed ones, or none. */
  #begins: "all" | "unkept" | "nothing" = "all";

  constructor(
    peers: Peers,
    delivery: Delivery,
    host: Pick<Host, "now" | "log" | "after" | "emit">,
    deadlines: Deadlines,
    tracing: Tracing,
    keyed: KeyedRequests,
    longestMs: () => number,
    self: string | undefined,
  ) {
    this.#self = self;
    this.#peers = peers;
    this.#host = host;
    this.#keyed = keyed;
    this.#delivery = delivery;
    this.#setup = {
      log: host.log,
      rareLog: new RateLimitedLogger(host),
      deadlines,
      tracing,
      longestMs,
      done: (invocation) => {
        this.#invocations.delete(invocation);
        if (invocation.reliability === "guaranteed") this.#guaranteed.delete(invocation);
      },
      handled: ({ from, name, places }) => this.#handled.give(from.id, name, places),
      lost: () => void this.lost++,
      failedRequest: () => void this.failedRequests++,
    };
    this.#gates = new ReloadGates(host, "requests");
    this.#receiving = delivery.receive((message) => this.#acknowledged(message));
  }

  /** Registers the handler of a type and route. @throws `duplicate_handler`. */
  handle(
    { type, route }: ResolvedType,
    handler: NamedHandler,
    checkFields?: FieldCheck,
  ): Disposable & { readonly gate: ReloadGate | undefined } {
    const name = messageTypeName(type, route);
    const key = route ?? "";
    if (this.#types.get(type)?.byRoute.has(key)) {
      throw new MycnetError("duplicate_handler", `a handler for "${name}" is already registered`);
    }
    const handlers = this.#types.get(type) ?? this.#register(type);
    const gate = isRuntimeMessage(name) ? undefined : this.#gates.add(name);
    handlers.byRoute.set(key, {
      name,
      handler: gate ? observed(gate, handler) : handler,
      checkFields,
    });
    this.#delivery.retryUnhandled();
    let registered = true;
    return {
      gate,
      [Symbol.dispose]: () => {
        if (!registered) return;
        registered = false;
        handlers.byRoute.delete(key);
        this.#gates.delete(name);
        const { pause } = this.#gates.reloads;
        if (pause === undefined) this.#unregisterIfUnused(type);
        else void pause.ended.then(() => this.#unregisterIfUnused(type));
      },
    };
  }

  #unregisterIfUnused(type: number): void {
    const handlers = this.#types.get(type);
    if (handlers === undefined || handlers.byRoute.size > 0) return;
    this.#types.delete(type);
    handlers.registration[Symbol.dispose]();
  }

  /** Notes a request that this node sends, since a reload may be waiting for its sender. */
  noteRequest({ type, route }: ResolvedType, to: string): void {
    const { pause } = this.#gates.reloads;
    if (pause === undefined) return;
    this.#gates.noteSentWork();
    const isAwaited = pause.phase === "restarting" ? isInRestart() : isInHandler();
    const gate = this.#closedGate(type, route);
    if (gate === undefined || to !== this.#self || !isAwaited) return;
    this.#passes.set(gate, (this.#passes.get(gate) ?? 0) + 1);
  }

  /** Returns the gate at which a message must wait for a plugin to restart, if any. */
  #closedGate(type: number, route: string | undefined): ReloadGate | undefined {
    if (this.#gates.reloads.pause === undefined) return undefined;
    const gate = this.#gates.get(messageTypeName(type, route));
    return gate?.isClosed ? gate : undefined;
  }

  /** True if a handler gets no more long work, because a restart's wait is closing. */
  #keepsOut(entry: HandlerEntry | undefined): boolean {
    return this.quiescing.isClosing && entry !== undefined && !isRuntimeMessage(entry.name);
  }

  #takePass(gate: ReloadGate): boolean {
    const passes = this.#passes.get(gate) ?? 0;
    if (passes > 0) this.#passes.set(gate, passes - 1);
    return passes > 0;
  }

  /** Has the guaranteed messages that wait for a gate delivered again when it opens. */
  async #retryWhenOpen(gate: ReloadGate): Promise<void> {
    if (this.#retried.has(gate)) return;
    this.#retried.add(gate);
    await gate.opened();
    if (gate.isMissingPlugin) await this.#gates.reloads.pause?.ended;
    this.#retried.delete(gate);
    if (!this.#disposed) this.#delivery.retryUnhandled();
  }

  /** Returns a handler that waits for the reload, and then calls the one that is registered. */
  #afterReload(
    gate: ReloadGate,
    type: number,
    route: string | undefined,
    isRequest: boolean,
  ): HandlerEntry {
    const name = messageTypeName(type, route);
    const handler: NamedHandler = async (bytes, context) => {
      const { timeLeftMs = Infinity, signal } = context;
      this.#waiting.add(context);
      await gate.opened({ leftMs: timeLeftMs, signal });
      this.#waiting.delete(context);
      if (signal.aborted) return;
      if (isRequest && gate.isMissingPlugin) throw pluginRestarting(`"${name}"`);
      const known = this.#types.get(type)?.byRoute.get(route ?? "");
      if (known !== undefined) return await known.handler(bytes, context);
      if (!isRequest) return void this.dropped++;
      throw new MycnetError("unhandled", `this node has no handler for "${name}"`);
    };
    return {
      name,
      handler,
      checkFields: this.#types.get(type)?.byRoute.get(route ?? "")?.checkFields,
    };
  }

  /**
   * Resolves when the running handlers are done, or after `drainMs`. No handler starts afterwards.
   */
  async pause(drainMs: number): Promise<void> {
    if (this.#begins === "nothing") return;
    const after = (ms: number) => {
      const { promise, resolve } = Promise.withResolvers<void>();
      return { promise, deadline: this.#setup.deadlines.add(ms, resolve) };
    };
    const steps = [["unkept", after(drainMs / 2)], ["nothing", after(drainMs)]] as const;
    for (const [begins, { promise: late, deadline }] of steps) {
      this.#begins = begins;
      const finished = [...this.#invocations].map((it) => it.finished());
      await Promise.race([late, Promise.allSettled(finished)]);
      deadline.cancel();
    }
  }

  /** Accepts all messages again after `pause`. */
  resume(): void {
    if (this.#begins === "all") return;
    this.#begins = "all";
    this.#delivery.retryUnhandled();
  }

  /**
   * Returns the guaranteed message that the running code may be handling, and that `node` may wait
   * for. To wait for that node's handlers in turn would deadlock.
   */
  causeOfSend(node: string): ArrivedMessage | undefined {
    const own = guaranteedInvocation.getStore();
    if (own?.over === false) return own.arrived;
    return this.#guaranteed.values().find((it) => it.isReadByLoop && it.from.id === node)?.arrived;
  }

  /** The message names of the running handlers. */
  get runningNames(): string[] {
    return this.running.map((it) => it.name);
  }

  /** The invocations whose handlers run. */
  get running(): readonly { readonly name: string }[] {
    return [...this.#invocations].filter((it) => !this.#waiting.has(it));
  }

  /** Aborts the running invocations and unregisters all handlers. */
  [Symbol.dispose](): void {
    this.#disposed = true;
    this.#receiving[Symbol.dispose]();
    for (const invocation of this.#invocations) invocation.stop();
    for (const { registration } of this.#types.values()) registration[Symbol.dispose]();
    this.#types.clear();
  }

  #register(type: number): TypeHandlers {
    const byRoute = new Map<string, HandlerEntry>();
    const find = (
      { route }: MessageFields,
      isRequest: boolean,
      link: PeerLink,
    ): HandlerEntry | undefined => {
      const gate = this.#closedGate(type, route);
      if (gate === undefined) return byRoute.get(route ?? "");
      const mayPass = isRequest && link.peer.id === this.#self && this.#takePass(gate);
      return mayPass ? byRoute.get(route ?? "") : this.#afterReload(gate, type, route, isRequest);
    };
    const registration = this.#peers.handle(type, {
      message: (link, fields, body) => this.#message(find(fields, false, link), link, fields, body),
      request: (exchange, fields, body, upload) => {
        const known = find(fields, true, exchange.link);
        const isTooLong = this.#keepsOut(known) && (fields.deadlineMs ?? Infinity) > usualDrainMs;
        if (isTooLong || (this.#begins === "nothing" && !isRaft(known))) {
          return void exchange.reset("shutting_down", stopping);
        }
        if (known !== undefined && !upload) return this.#request(known, exchange, fields, body);
        const name = messageTypeName(type, fields.route);
        const why = known === undefined
          ? `this node has no handler for "${name}"`
          : `"${name}" does not accept uploaded items`;
        exchange.reset("unhandled", why);
      },
    });
    const handlers = { byRoute, registration };
    this.#types.set(type, handlers);
    return handlers;
  }

  #message(
    known: HandlerEntry | undefined,
    link: PeerLink,
    fields: MessageFields,
    body: Uint8Array,
  ): void {
    const places = slotsOf(body);
    if (
      known === undefined || (this.#begins === "nothing" && !isRaft(known)) ||
      (fields.deadlineMs !== undefined && hasExpired(link, expiryOf(fields))) ||
      !this.#handled.take(link.peer.id, known.name, places)
    ) {
      this.dropped++;
      return;
    }
    const invocation = new Invocation(this.#setup, link.peer, known.name, fields, undefined);
    invocation.places = places;
    if (this.#held.mustWait(link, fields.deadlineMs) && !isRaft(known)) {
      return this.#runLater(link, invocation, known, ownedBytes(body), expiryOf(fields));
    }
    invocation.run(known.handler, ownedBytes(body));
    if (!invocation.over) this.#keep(invocation);
  }

  /** Runs a best-effort message once its link has caught up, unless it has expired by then. */
  #runLater(
    link: PeerLink,
    invocation: Invocation,
    { handler }: HandlerEntry,
    body: Uint8Array<ArrayBuffer>,
    expiryMs: number,
  ): void {
    this.#held.hold(link, () => {
      if (hasExpired(link, expiryMs) || this.#disposed || this.#begins === "nothing") {
        this.dropped++;
        return this.#setup.handled(invocation);
      }
      invocation.run(handler, body);
      if (!invocation.over) this.#keep(invocation);
    });
  }

  /** Tracks an invocation whose handler is still running. Synchronous handlers skip this. */
  #keep(invocation: Invocation): void {
    if (this.#disposed) return invocation.stop();
    this.#invocations.add(invocation);
    if (invocation.reliability === "guaranteed") this.#guaranteed.add(invocation);
    invocation.kept();
  }

  /** Handles a `high` or guaranteed message. */
  #acknowledged(message: ArrivedMessage): MessageVerdict {
    const { type, fields, from, level } = message;
    if (this.#begins === "nothing") return "busy";
    if (this.#begins === "unkept" && level === "guaranteed") return "busy";
    const gate = this.#closedGate(type, fields.route);
    if (gate !== undefined && level === "guaranteed") {
      void this.#retryWhenOpen(gate);
      return "busy";
    }
    const known = gate !== undefined
      ? this.#afterReload(gate, type, fields.route, false)
      : this.#types.get(type)?.byRoute.get(fields.route ?? "");
    if (known === undefined) {
      this.dropped++;
      return "unhandled";
    }
    if (level === "guaranteed" && this.#keepsOut(known)) return "busy";
    const body = checkedBody(known, fields, message.body);
    if (LostFieldError.is(body)) return Promise.reject(body);
    const places = slotsOf(body);
    if (!this.#handled.take(from.id, known.name, places)) {
      return level === "high" ? "busy" : Promise.reject(new NameFullError());
    }
    const invocation = new Invocation(this.#setup, from, known.name, fields, undefined, message);
    invocation.places = places;
    const isAwaited = level === "guaranteed" && from.ephemeral === true;
    const handler = isAwaited ? awaitedBy(invocation, known.handler) : known.handler;
    invocation.run(handler, ownedBytes(body));
    if (!invocation.over) this.#keep(invocation);
    // The sender of a fenced message waits for the check, which follows the reload.
    if (gate !== undefined && fields.fencingEpoch !== undefined) {
      return invocation.finished().catch(throwIfFenced);
    }
    if (level === "high") return highVerdict(invocation);
    if (!invocation.over) return invocation.finished();
    return invocation.failure === undefined ? "taken" : Promise.reject(invocation.failure);
  }

  #request(
    known: HandlerEntry,
    exchange: IncomingExchange,
    fields: MessageFields,
    sent: Uint8Array,
  ): IncomingHandlers | undefined {
    const { peer } = exchange.link;
    const body = checkedBody(known, fields, sent);
    if (LostFieldError.is(body)) {
      const message = `"${known.name}" was not handled: ${body.message}`;
      exchange.fail(encodeFailure({ code: "unavailable", message }));
      return undefined;
    }
    const places = slotsOf(body);
    if (!this.#handled.take(peer.id, known.name, places)) {
      const message =
        `node "${peer.id}" has too many "${known.name}" messages in flight on this node`;
      exchange.reset("overloaded", `${message}; wait for responses`);
      return undefined;
    }
    const { catchingUp } = exchange.link;
    return catchingUp && mayBeLate(catchingUp, fields.deadlineMs)
      ? this.#startAfter(catchingUp.done, known, exchange, fields, ownedBytes(body))
      : this.#start(known, exchange, fields, body, places);
  }

  /** A request that a partition held up must not start if its cancellation follows it. */
  #startAfter(
    caughtUp: Promise<void>,
    known: HandlerEntry,
    exchange: IncomingExchange,
    fields: MessageFields,
    body: Uint8Array,
  ): IncomingHandlers {
    const { peer } = exchange.link;
    const places = slotsOf(body);
    const arrivedMs = this.#host.now();
    return holdRequest(caughtUp, (isClosed) => {
      const deadlineMs = fields.deadlineMs &&
        fields.deadlineMs - Math.floor(this.#host.now() - arrivedMs);
      const isLate = deadlineMs !== undefined && deadlineMs <= 0;
      if (!isClosed && !isLate && !this.#disposed && this.#begins !== "nothing") {
        return this.#start(known, exchange, { ...fields, deadlineMs }, body, places);
      }
      this.#handled.give(peer.id, known.name, places);
      if (isClosed) return undefined;
      if (isLate) {
        exchange.reset("deadline_exceeded", "the deadline passed before the handler started");
      } else exchange.reset("shutting_down", stopping);
    });
  }

  /** Runs the handler of a request that has taken its slots of the quota. */
  #start(
    { name, handler }: HandlerEntry,
    exchange: IncomingExchange,
    fields: MessageFields,
    body: Uint8Array,
    places: number,
  ): IncomingHandlers | undefined {
    const { peer } = exchange.link;
    const { idempotencyKey: key } = fields;
    const request = key === undefined ? undefined : this.#keyed.enter(peer.id, name, key, body);
    const ownFields = request?.isFirst ? withKeyedDeadline(fields) : fields;
    const invocation = new Invocation(this.#setup, peer, name, ownFields, exchange);
    invocation.places = places;
    let handlers: IncomingHandlers = invocation;
    if (request === undefined) invocation.run(handler, ownedBytes(body));
    else handlers = runKeyed(request, invocation, handler, ownedBytes(body));
    if (invocation.over) return undefined;
    this.#keep(invocation);
    return handlers;
  }
}

/** Returns the payload for a handler, or the error if its schema lacks a field that was sent. */
function checkedBody(
  { checkFields }: HandlerEntry,
  { metadata }: MessageFields,
  body: Uint8Array,
): Uint8Array | LostFieldError {
  return checkFields === undefined || metadata === undefined ? body : checkFields(body, metadata);
}

/** Returns a handler that a gate observes. */
function observed(gate: ReloadGate, handler: NamedHandler): NamedHandler {
  return (bytes, context) => gate.run(() => handler(bytes, context));
}

/** Returns a handler whose calls and requests are marked as awaited. See awaited_work.ts. */
function awaitedBy(invocation: Invocation, handler: NamedHandler): NamedHandler {
  return (bytes, context) => runAwaited(() => handler(bytes, context), invocation);
}

/** Returns what the sender of a `high` message learns, once its invocation has started. */
function highVerdict({ failure, fencingEpoch, fenceCheck }: Invocation): MessageVerdict {
  if (failure === undefined) return fenceCheck ?? "taken";
  const code = codeOf(failure);
  if (code === "lease_lost" && fencingEpoch !== undefined) return "stale";
  return code === "invalid_argument" ? "invalid" : "taken";
}

/** Passes on a failed check of the fencing token. Any other error is the handler's own. */
function throwIfFenced(error: unknown): void {
  if (codeOf(error) === "lease_lost" || CannotFenceError.is(error)) throw error;
}

function slotsOf(body: Uint8Array): number {
  return Math.max(1, Math.ceil(body.length / slotBytes));
}
