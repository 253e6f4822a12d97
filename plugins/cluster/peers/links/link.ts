/**
 * A link: runs the pure link state machine (protocols/link) over a connection.
 *
 * Received bytes go to the machine, and its messages, requests and responses go to their handlers
 * (receiver.ts). A handler's exception is logged and answered with a reset. Queued output is
 * written once per event loop turn (writer.ts).
 *
 * Callers must learn at once that a link has ended, but its last bytes, such as a goodbye, still
 * have to reach the peer. So a link ends in two steps; see {@linkcode Phase}.
 *
 * Two conditions come and go while it is open, and the machine decides both:
 * - *Dormant*: it carries no application traffic, so it pings rarely and lets its timer run late.
 * - *Stale*: it has been silent, so what arrives may be old news; see `catchingUp`.
 *
 * Queued output is bounded. Senders wait above the high-water mark. If they do not wait and the
 * peer does not read, the machine closes the link at `maxOutputBytes`.
 */
import type { MessageFields, Priority } from "@mycnet/protocols/frame";
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  defaultLimits,
  type GoodbyeCode,
  type LinkCloseReason,
  LinkMachine,
  type LinkOptions,
} from "@mycnet/protocols/link";
import type { Hello, NegotiatedProfile } from "@mycnet/protocols/negotiation";
import {
  backgroundSlackMs,
  CachedClock,
  type CallGate,
  type Connection,
  errorFields,
  type ExchangeHandlers,
  type Host,
  type Identity,
  LazyTimer,
  type LinkInfo,
  type Logger,
  MycnetError,
  type PeerLink,
  policyChanged,
  slowdownOf,
  type Timer,
} from "../../../../core/mod.ts";
import { attachTags } from "../../../shared/node/actors.ts";
import { isRuntimeExchange } from "../../../shared/network/runtime_traffic.ts";
import { InputBudget } from "../../../shared/network/input_budget.ts";
import type { SpreadingLink } from "../../../shared/network/spreading_link.ts";
import { isBackground, isGossip } from "./background.ts";
import { isFullFor } from "../../../shared/network/link_room.ts";
import { LinkGates } from "./link_gates.ts";
import { type CompressionCounters, compressionOf, type LinkCompressor } from "./compression.ts";
import { type ExchangeLink, kept, LinkExchange, translate } from "./exchange.ts";
import { offeredCapabilities, signerOf } from "./features.ts";
import { IdleTimer } from "./idle_timer.ts";
import { Intake } from "./intake.ts";
import { type Batch, LinkWriter, WriteWaiters } from "./writer.ts";
import { privateSlot, Receiver, type ReceiverSetup } from "./receiver.ts";

/** The part of a link's exchanges that the application may use. The rest is kept for the runtime. */
const applicationShare = 63 / 64;

/**
 * How far a link has ended. It passes through these in order.
 * - `open`: the machine runs. `Link.state` says whether it is opening, up or draining.
 * - `down`: the machine is closed and all exchanges know it. Only queued output is still written.
 * - `gone`: the connection is closed too.
 */
type Phase = "open" | "down" | "gone";

/** The lifecycle events of a link. None of these callbacks may throw. */
export interface LinkEvents {
  /** The handshake is done, and the link accepts messages. */
  up(link: Link, hello: Hello): void;
  /** One side said goodbye, and the link accepts no new messages. Not called if the link breaks. */
  draining(link: Link, code: string, message: string, by: "us" | "peer"): void;
  /** The link's health changed. */
  health(link: Link): void;
  /** A health check completed. `tookMs` is undefined if it timed out. */
  checked(link: Link, tookMs: number | undefined): void;
  /**
   * Bytes arrived on a dormant link, which counts them as a health check. Called at most twice a
   * second.
   */
  heard?(link: Link): void;
  /** The peer acknowledged messages. */
  ack(link: Link, payload: Uint8Array): void;
  /** The link has ended, possibly without ever being up. Called exactly once. */
  down(link: Link, reason: LinkCloseReason): void;
  /** The connection is closed. Called exactly once, after `down`. */
  gone(link: Link): void;
}

export interface LinkSetup extends ReceiverSetup {
  /** Unique within the process. */
  readonly id: string;
  readonly host: Host;
  readonly connection: Connection;
  /** Signs for this node, and verifies signatures. Absent: the link cannot sign. */
  readonly identity?: Identity | undefined;
  /** The options of the link machine. */
  readonly options: LinkOptions;
  /** The compression counters for all links of the node. If absent, this link does not compress. */
  readonly compression?: CompressionCounters;
  /** Write batching. Default: write at the end of each event loop turn. */
  readonly batch?: Partial<Batch>;
  /** Divides CPU time among the peers' input. Default: a budget for this link alone. */
  readonly budget?: InputBudget;
  /** Returns for how long this process has been behind, in ms. */
  readonly busyMs?: () => number;
  readonly events: LinkEvents;
}

/** How long a closed link may take to flush its output before its connection is destroyed. */
const closeTimeoutMs = 2000;
/** The load of one open exchange, in equivalent queued bytes. */
const exchangeLoad = 256;
/** The shortest time between two `heard` events, in ms. */
const heardEveryMs = 500;
/** From this many concurrent calls, a link shares them with call links. */
export const burstSize = 8;

/** One link. Create it with {@linkcode Link.start}. */
export class Link implements ExchangeLink {
  readonly id: string;
  readonly connection: Connection;
  readonly direction: "dialled" | "accepted";
  /**
   * The link's number among the links to its peer, chosen by the dialler. The acceptor learns it
   * from the hello.
   */
  slot: number;
  /** Resolves once the connection is closed. */
  readonly gone: Promise<void>;
  /** The close reason, once the link is down. */
  ended: LinkCloseReason | undefined;
  /** The goodbye code, once either side has sent one. */
  goodbyeSaid: { readonly code: string; readonly by: "us" | "peer" } | undefined;
  /** Monotonic time at which the handshake was done; undefined before. */
  upAtMs: number | undefined;
  /** Monotonic time at which something last arrived. */
  heardAtMs: number;
  /** How many of the messages, in both directions, were gossip. A request counts with its response. */
  gossipMessages = 0;
  /** Requests and responses that arrived in bursts, as they do under load or after a lost packet. */
  burstCalls = 0;
  /** True for a link that never carries ordered messages; see call_links.ts. */
  isCallLink = false;
  spread: SpreadingLink["spread"];
  /** The longest gap between two reads since the link was last up to date. */
  #silenceMs = 0;
  /** Exists while someone waits for a stale link to be up to date. */
  #caughtUp: PromiseWithResolvers<void> | undefined;
  readonly streams: ExchangeLink["streams"];

  readonly #host: Host;
  readonly #machine: LinkMachine<LinkExchange>;
  readonly #events: LinkEvents;
  readonly #receiver: Receiver;
  readonly #writer: LinkWriter;
  readonly #timer: LazyTimer;
  readonly #writeWaiters: WriteWaiters;
  /** The senders that wait for room in one priority's lane. */
  readonly #laneWaiters = new Map<Priority, WriteWaiters>();
  readonly #intake: Intake;
  readonly #resolveGone: () => void;
  #compression: LinkCompressor | undefined;
  /** Created by the first call. */
  #gates: LinkGates | undefined;
  readonly #busyMs: () => number;
  #isWan = false;
  readonly #hasCertificate: boolean;
  #policyListener: Disposable | undefined;
  #closeTimer: Timer | undefined;
  #phase: Phase = "open";
  /** Whether the machine was dormant when the timer was last set. */
  #isDormant = false;
  readonly #dormantIntervalMs: number;
  /** See {@linkcode Link.withNextPong}. */
  #deferredSend: (() => void) | undefined;
  /** When `heard` was last emitted. */
  #heardReportedMs = -Infinity;
  /** Like `upAtMs`, by the wall clock. */
  #upAtWallMs = 0;
  /** The delivery notices sent. They keep a link in use while a slow handler has its messages. */
  #acksSent = 0;
  readonly #sinceMessage: IdleTimer;
  readonly #sinceUse: IdleTimer;
  /** A cached clock is precise enough: the machine uses this time only to detect traffic. */
  readonly #clock: CachedClock;

  private constructor(setup: LinkSetup) {
    // Destructure, so that long-lived closures do not retain the whole setup object.
    const { host, connection, options, compression } = setup;
    this.id = setup.id;
    this.connection = connection;
    this.direction = options.role === "dialer" ? "dialled" : "accepted";
    this.slot = options.slot ?? 0;
    this.#host = host;
    this.#events = setup.events;
    this.#busyMs = setup.busyMs ?? (() => 0);
    this.#hasCertificate = setup.identity?.credentials !== undefined;
    this.#dormantIntervalMs = options.limits?.dormantPingIntervalMs ?? 0;
    this.heardAtMs = host.now();
    this.#sinceMessage = new IdleTimer(this.heardAtMs, 0);
    this.#sinceUse = new IdleTimer(this.heardAtMs);
    this.#clock = new CachedClock(host, () => {
      // Requests may have brought the next health check forward. Once per turn is often enough to
      // check.
      if (this.#phase === "open") this.#timer.by(this.#machine.nextTimerMs);
    });
    const { promise, resolve } = Promise.withResolvers<void>();
    this.gone = promise;
    this.#resolveGone = resolve;
    const load = {
      now: () => host.now(),
      backlog: () => this.#machine.outputBytes,
      expands: () => this.#intake.heavy(),
    };
    const all: LinkOptions = {
      ...options,
      capabilities: offeredCapabilities(options),
      signer: signerOf(setup.identity),
      // A private link is uncompressed, and its owner paces it.
      renegotiates: compression !== undefined && options.slot !== privateSlot,
      ...(compression && {
        compression: (profile) => this.#compression = compressionOf(profile, compression, load),
      }),
      enough: () => this.#intake.enough(),
      slowdown: () => slowdownOf(host),
      busyMs: setup.busyMs,
      skipsCancelled: true,
      isBackground,
    };
    this.#receiver = new Receiver(this, setup);
    this.#machine = new LinkMachine<LinkExchange>(all, this.#receiver, host.now());
    this.streams = this.#machine.streams;
    this.#writer = new LinkWriter({
      source: this.#machine,
      connection,
      host,
      batch: setup.batch,
      took: () => {
        this.#gates?.review();
        this.#writeWaiters.made();
        for (const waiters of this.#laneWaiters.values()) waiters.made();
      },
    });
    this.#intake = new Intake({
      connection,
      budget: setup.budget ?? new InputBudget(host),
      counters: this.#machine.counters,
      now: () => host.now(),
      read: (bytes, nowMs) => this.#read(bytes, nowMs),
      closed: (error) => this.#connectionClosed(error),
    });
    this.#timer = new LazyTimer(host, () => this.#tick());
    const { maxOutputBytes } = { ...defaultLimits, ...options.limits };
    this.#writeWaiters = new WriteWaiters(() => this.streams.full, maxOutputBytes);
  }

  /** Takes over a connection and starts the handshake. */
  static start(setup: LinkSetup): Link {
    const link = new Link(setup);
    link.#intake.open();
    link.#scheduleOutputAndTimer();
    return link;
  }

  /** The node at the other end. Throws before the handshake is done. */
  get peer(): NodeDescription {
    const peer = this.#machine.peer;
    if (peer === undefined) throw new MycnetError("internal", `link ${this.id} is not up yet`);
    return peer;
  }

  get tags(): Readonly<Record<string, string>> {
    const { authentication } = this.connection;
    if (authentication.kind === "fiat") return this.peer.metadata ?? {};
    return authentication.kind === "verified" ? authentication.path?.[0]?.tags ?? {} : {};
  }

  get state(): LinkInfo["state"] {
    const { state } = this.#machine;
    return state === "handshake" ? "opening" : state;
  }

  get health(): LinkInfo["health"] {
    return this.#machine.health;
  }

  get roundTripMs(): number | undefined {
    return this.#machine.roundTripMs;
  }

  get usable(): boolean {
    return this.#machine.state === "up" && this.#machine.health !== "unhealthy";
  }

  get full(): boolean {
    return this.streams.full;
  }

  hasRoom(priority: Priority): boolean {
    return this.streams.hasRoom(priority);
  }

  takesMessage(priority: Priority): boolean {
    return this.streams.takesMessage(priority);
  }

  get lowWindowBytes(): number | undefined {
    return this.#machine.lowWindowBytes;
  }

  hasWaiters(priority: Priority): boolean {
    return (this.#laneWaiters.get(priority)?.size ?? 0) > 0;
  }

  get crowded(): boolean {
    return this.streams.crowded;
  }

  gate(priority: Priority): CallGate {
    return (this.#gates ??= this.#newGates()).forCalls(priority);
  }

  answerGate(priority: Priority): CallGate {
    return (this.#gates ??= this.#newGates()).forAnswers(priority);
  }

  #newGates(): LinkGates {
    return new LinkGates(this.#host, {
      lane: (priority) => this.streams.lane(priority),
      isFull: (priority) => isFullFor(this, priority),
      isUsable: () => this.usable,
      busyMs: this.#busyMs,
      exchanges: () => this.streams.size,
      ping: (id) => {
        this.#machine.pingBehindCalls(id);
        this.wrote();
      },
    }, this.roundTripMs);
  }

  get catchingUp(): PeerLink["catchingUp"] {
    if (!this.#machine.stale) return undefined;
    const { promise: done } = this.#caughtUp ??= Promise.withResolvers();
    return { silenceMs: this.#silenceMs, done };
  }

  /** See `ClockedLink`. */
  shareClock(): void {
    this.#machine.shareClock();
  }

  get peerClockMs(): number | undefined {
    return this.#machine.peerClockMs;
  }

  /** The link's relative load: its queued bytes, plus a fixed amount per open exchange. */
  get load(): number {
    return this.#machine.outputBytes + exchangeLoad * this.streams.size;
  }

  /** The counts of messages and bytes in both directions. */
  get counters(): LinkMachine["counters"] {
    return this.#machine.counters;
  }

  get info(): LinkInfo {
    const { counters, profile } = this.#machine;
    if (profile === undefined) throw new MycnetError("internal", `link ${this.id} is not up yet`);
    const { bytesSent, bytesReceived, messagesSent, messagesReceived } = counters;
    const compression = this.#compression?.info;
    return {
      id: this.id,
      transport: this.connection.transport,
      localAddress: this.connection.localAddress,
      remoteAddress: this.connection.remoteAddress,
      ...(this.connection.via !== undefined && { via: this.connection.via }),
      direction: this.direction,
      state: this.state,
      health: this.health,
      roundTripMs: this.roundTripMs,
      profile,
      ...(compression && { compression }),
      since: this.#upAtWallMs,
      bytesSent,
      bytesReceived,
      messagesSent,
      messagesReceived,
      exchanges: this.streams.size,
    };
  }

  /**
   * @throws {MycnetError} `too_large`, `unavailable` if the link is closed, or `overloaded` if
   * senders ignored backpressure.
   */
  send(type: number, fields: MessageFields, body: Uint8Array, given = false): boolean {
    try {
      this.streams.send(type, fields, kept(body, given, this.streams));
    } catch (error) {
      throw translate(error);
    }
    if (isGossip(type)) this.gossipMessages++;
    return this.wrote();
  }

  /** See `PingedLink`. A peer that does not ping still answers this end's own ping in time. */
  withNextPong(maxDelayMs: number, send: () => void): void {
    const isPinged = this.direction === "dialled" && this.#machine.dormant;
    if (isPinged && this.#dormantIntervalMs <= maxDelayMs) this.#deferredSend = send;
    else send();
  }

  open(
    type: number,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
    handlers: ExchangeHandlers,
  ): LinkExchange {
    const { streams } = this;
    if (streams.exchangeUsage >= applicationShare && !isRuntimeExchange(type, fields.route)) {
      const message = `too many requests to node "${this.peer.id}" are already in flight ` +
        "(peers.link.maxExchanges); wait for responses";
      throw new MycnetError("overloaded", message);
    }
    const hasItems = upload || handlers.streaming === true;
    const nowMs = this.#clock.now();
    const exchange = new LinkExchange(this, handlers, type, hasItems ? -1 : nowMs);
    try {
      const own = kept(body, false, streams);
      exchange.stream = streams.open(type, fields, own, upload, nowMs, exchange, hasItems);
    } catch (error) {
      throw translate(error);
    }
    if (isGossip(type)) this.gossipMessages += 2;
    this.wrote();
    return exchange;
  }

  writable(signal?: AbortSignal, heldBytes?: number, priority?: Priority): Promise<void> {
    if (priority === undefined) return this.#writeWaiters.wait(signal, heldBytes);
    const create = () => this.#writeWaiters.sibling(() => !this.takesMessage(priority));
    return this.#laneWaiters.getOrInsertComputed(priority, create).wait(signal, heldBytes);
  }

  ack(payload: Uint8Array): void {
    try {
      this.#machine.ack(payload);
      this.#acksSent++;
    } catch (error) {
      // The link is closing or full. Delivery repeats lost acknowledgements.
      this.log.debug("Failed to send an acknowledgement on a link.", errorFields(error));
    }
    this.wrote();
  }

  drain(reason: string): Promise<void> {
    return this.goodbye("recycled", reason, true);
  }

  /**
   * Says goodbye, lets in-flight exchanges finish, and closes. Resolves when the link is gone.
   * @param limited Passed to the machine. It can add a time limit to a drain that has none.
   */
  goodbye(code: GoodbyeCode, message: string, limited?: boolean): Promise<void> {
    if (this.#phase === "open") {
      this.goodbyeSaid ??= { code, by: "us" };
      const wasUp = this.#machine.state === "up";
      this.#machine.goodbye(code, message, this.#host.now(), limited);
      if (wasUp) this.#events.draining(this, code, message, "us");
      this.#gates?.review();
      this.#scheduleOutputAndTimer();
    }
    return this.gone;
  }

  /** Checks a dormant link at once, because its peer is in doubt. */
  wake(): void {
    this.#machine.wake(this.#host.now());
    this.#scheduleOutputAndTimer();
  }

  /** Closes the link at once, without writing anything more. Resolves when the link is gone. */
  destroy(message: string): Promise<void> {
    if (this.#phase !== "gone") {
      this.#writer.stop();
      this.#intake.drop();
      this.#machine.handleTransportClosed(message, this.#host.now());
      this.connection.destroy();
    }
    return this.gone;
  }

  /**
   * Returns the time since the link last carried a message, as observed by calls to this method. 0
   * while an exchange is open or a message is partly transferred.
   */
  idleMs(): number {
    const { streams, outputBytes, inputBytes, counters } = this.#machine;
    const { messagesSent, messagesReceived } = counters;
    const count = messagesSent + messagesReceived + this.#acksSent;
    const isBusy = streams.size + outputBytes + inputBytes > 0;
    return this.#sinceMessage.poll(count, isBusy, this.#host.now());
  }

  /** Like {@linkcode Link.idleMs}, but spore gossip does not count as a message. */
  unusedMs(): number {
    const { streams, counters: { messagesSent, messagesReceived } } = this.#machine;
    const count = messagesSent + messagesReceived + this.#acksSent - this.gossipMessages;
    return this.#sinceUse.poll(count, streams.size > 0, this.#host.now());
  }

  // Input.

  /**
   * Processes received bytes for as long as the input budget lasts. Returns the number consumed.
   */
  #read(bytes: Uint8Array, nowMs: number): number {
    const gapMs = nowMs - this.heardAtMs;
    // On a dormant link, the first read after a partition may bring only a ping.
    const isBehind = this.#machine.stale || (this.#isDormant && gapMs < heardEveryMs);
    this.#silenceMs = Math.max(gapMs, isBehind ? this.#silenceMs : 0);
    this.heardAtMs = nowMs;
    this.#writer.heard();
    let read = bytes.length;
    try {
      read = this.#machine.handleBytes(bytes, nowMs);
    } catch (error) {
      // The machine handles invalid input itself. An exception is a bug, and closes only this link.
      this.log.error("Link failed while processing input.", errorFields(error));
      this.destroy("internal error");
    }
    this.#receiver.tellAnswers();
    if (this.#receiver.calls >= burstSize) this.burstCalls += this.#receiver.calls;
    this.#receiver.calls = 0;
    if (this.#caughtUp !== undefined && !this.#machine.stale) {
      this.#caughtUp.resolve();
      this.#caughtUp = undefined;
    }
    if (this.#machine.dormant && nowMs - this.#heardReportedMs >= heardEveryMs) {
      this.#heardReportedMs = nowMs;
      this.#events.heard?.(this);
    }
    const send = this.#deferredSend;
    this.#deferredSend = undefined;
    send?.();
    this.#scheduleOutputAndTimer();
    return read;
  }

  #connectionClosed(error: Error | undefined): void {
    this.#writer.stop();
    this.#machine.handleTransportClosed(error?.message, this.#host.now());
    this.#timer[Symbol.dispose]();
    this.#closeTimer?.[Symbol.dispose]();
    if (this.#phase === "gone") return;
    this.#phase = "gone";
    this.#events.gone(this);
    this.#resolveGone();
  }

  #tick(): void {
    if (this.#intake.waits) this.#machine.handleWaiting();
    this.#machine.handleTimer(this.#host.now());
    this.#scheduleOutputAndTimer();
  }

  /** Call it after any operation on the machine, which may have queued output or moved its timer. */
  #scheduleOutputAndTimer(): void {
    if (this.#phase !== "open") return;
    if (this.#machine.outputBytes > 0) this.#writer.schedule();
    this.#isDormant = this.#machine.dormant;
    const isUnused = this.#isDormant && this.#machine.streams.size === 0;
    this.#timer.by(this.#machine.nextTimerMs, isUnused ? backgroundSlackMs : 0);
  }

  // Methods for the link's exchanges and receiver.

  /** Created on demand, because most links never log. */
  get log(): Logger {
    return this.#host.log.with({ link: this.id });
  }

  wrote(): boolean {
    if (this.#isDormant) this.#scheduleOutputAndTimer();
    this.#writer.schedule();
    return !this.streams.full;
  }

  /** The handshake is done. */
  cameUp(hello: Hello): void {
    if (this.direction === "accepted") this.slot = hello.slot;
    this.#isWan = this.#machine.profile?.wanted.name === "wan" && this.slot !== privateSlot;
    if (this.#compression !== undefined) this.#compression.isWan = this.#isWan;
    this.#upAtWallMs = this.#host.wallTime();
    this.upAtMs = this.#host.now();
    attachTags(this.peer, this.#policyTags());
    this.#policyListener = this.#host.on(policyChanged, () => this.#receiver.reapplyPolicy());
    this.#events.up(this, hello);
  }

  /** Undefined if a transport has verified the peer without showing its certificate. */
  #policyTags(): Readonly<Record<string, string>> | undefined {
    const { authentication } = this.connection;
    if (authentication.kind !== "verified" || authentication.path !== undefined) return this.tags;
    return this.#hasCertificate ? undefined : this.peer.metadata ?? {};
  }

  /** Applies the batching of a renegotiated profile. */
  adapted({ inForce, adapted }: NegotiatedProfile): void {
    if (adapted === undefined) return;
    this.#writer.delayAtLeast(adapted.batchDelayMs);
    if (adapted.epoch === 0) return;
    this.log.debug("Renegotiated a link's profile.", {
      ...adapted,
      algorithm: inForce.compression,
    });
  }

  /** The peer acknowledged messages. */
  acked(payload: Uint8Array): void {
    this.#events.ack(this, payload);
  }

  healthChanged(): void {
    this.#events.health(this);
    if (!this.usable) this.#gates?.review();
  }

  /** The peer has read the calls before a ping of the gates. */
  callsRead(id: number, busyMs: number): void {
    this.#gates?.answered(id, busyMs);
  }

  /** See {@linkcode LinkEvents}. */
  checked(tookMs: number | undefined): void {
    if (tookMs !== undefined) this.#compression?.measured(tookMs);
    if (this.#isWan && tookMs !== undefined) this.#writer.measuredWan(tookMs);
    this.#events.checked(this, tookMs);
    this.#gates?.review();
  }

  /** The peer said goodbye. */
  parting(code: string, message: string): void {
    if (this.goodbyeSaid !== undefined) return;
    this.goodbyeSaid = { code, by: "peer" };
    this.#events.draining(this, code, message, "peer");
    this.#gates?.review();
  }

  /** Handles the closing of the machine. */
  down(reason: LinkCloseReason): void {
    if (this.ended !== undefined) return;
    this.ended = reason;
    if (this.#phase === "open") this.#phase = "down";
    this.#timer[Symbol.dispose]();
    this.#policyListener?.[Symbol.dispose]();
    this.#caughtUp?.resolve();
    for (const waiters of [this.#writeWaiters, ...this.#laneWaiters.values()]) {
      waiters.close(`the link closed: ${reason.message}`);
    }
    this.#events.down(this, reason);
    this.#gates?.[Symbol.dispose]();
    // Remaining output (a goodbye or a refusal) is still sent, if the peer reads it in time.
    this.#closeTimer = this.#host.after(closeTimeoutMs, () => this.connection.destroy());
    this.#writer.finish();
  }
}
