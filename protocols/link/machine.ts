/**
 * The state machine of one end of a link: bytes in, bytes and events out.
 *
 *     handshake ──accept both ways──> up ──goodbye by either──> draining ──> closed
 *       └──────refuse, timeout───────┴──violation, silence, disconnect───────┘
 *
 * The machine has no socket and no clock. The driver passes in bytes and times, arms one timer for
 * `nextTimerMs`, writes what `takeOutput` returns, and enforces call deadlines. Incoming frames are
 * dispatched to the handshake (handshake.ts), the liveness checks (liveness.ts), or the messages
 * and exchanges (streams.ts, exposed as `streams`). No input makes a method throw, and every queue
 * is bounded.
 *
 * A goodbye follows everything already queued. The other side answers with its own goodbye, which
 * promises no new exchanges. An end closes once it has sent and received a goodbye and has nothing
 * in flight. If a node is leaving, in-flight exchanges get `drainTimeoutMs`. If only the link is
 * retired (because another replaced it, say), they are bounded only by their own deadlines, unless
 * a later goodbye imposes the timeout.
 *
 * A protocol violation closes only this link, and the peer is told the reason.
 */
import { FrameError, readU32 } from "../frame/format.ts";
import { FrameReader } from "../frame/reader.ts";
import { type MessageTypeName, messageTypeName, messageTypes } from "../frame/types.ts";
import { FrameWriter } from "../frame/writer.ts";
import type { HealthStatus } from "../health.ts";
import type { NodeDescription } from "../identity.ts";
import { type NegotiatedProfile, protocolVersion } from "../negotiation/mod.ts";
import { adaptationPlan } from "./adaptation.ts";
import { BodyCompression, isAlgorithm } from "./body_compression.ts";
import {
  controlFrame,
  decodeReason,
  encodeReason,
  needPayload,
  readPingClock,
  type WireReason,
  writeControl,
  writePing,
} from "./control.ts";
import { type Agreement, Handshake } from "./handshake.ts";
import { Liveness } from "./liveness.ts";
import { CancellationLookahead } from "./lookahead.ts";
import { leads, Renegotiation } from "./renegotiation.ts";
import { BatchSigner, BatchVerifier, type SigningContext } from "./signatures.ts";
import { Streams } from "./streams.ts";
import {
  defaultLimits,
  type GoodbyeCode,
  type LinkCloseReason,
  type LinkCounters,
  LinkError,
  type LinkHandler,
  type LinkLimits,
  type LinkOptions,
  type LinkState,
  type Refusal,
  TypeCounters,
} from "./types.ts";
import { normalLane } from "../frame/prefix.ts";
import { LowPriorityWindow } from "./pacing.ts";
import { MessageValidator } from "./validation.ts";
import { Violation } from "./violation.ts";

const firstMessageType = 0x0100;
/**
 * Goodbye codes that retire only the link, not the node. In-flight exchanges may finish without a
 * time limit.
 */
const linkOnlyCodes: ReadonlySet<string> = new Set(["superseded", "recycled", "idle"]);
// The limit on queued pongs, against a peer that pings but does not read.
const maxQueuedPongs = 16;
/** The ids of pings behind calls are from here to twice as much, apart from those of other pings. */
const firstCallPingId = 2 ** 30;
/** The unit of the busy time in their pongs, in ms. */
const busyUnitMs = 10;
const maxAckBytes = 1024;

/** One end of a link. See {@linkcode LinkOptions}, {@linkcode LinkHandler}. */
export class LinkMachine<Owner = undefined> {
  /** The link's traffic counters. */
  readonly counters: Readonly<LinkCounters>;
  /** The link's messages and exchanges. */
  readonly streams: Streams<Owner>;
  readonly #handler: LinkHandler<Owner>;
  readonly #counters: LinkCounters;
  readonly #limits: LinkLimits;
  readonly #writer: FrameWriter;
  /** Undefined unless output of low priority is paced. */
  readonly #lowWindow: LowPriorityWindow | undefined;
  readonly #reader: FrameReader;
  readonly #lookahead: CancellationLookahead = new CancellationLookahead();
  #state: LinkState = "handshake";
  #health: HealthStatus = "healthy";
  /** The version in outgoing frames: this node's own, or the peer's older major version. */
  #version: number = protocolVersion;
  /** Undefined once the link is up. */
  #handshake: Handshake | undefined;
  /** The result of the handshake; undefined until the link is up, and kept after it closes. */
  #agreement: Agreement | undefined;
  /** Undefined until the link is up, and kept after it closes. */
  #liveness: Liveness | undefined;
  /** Both are undefined unless the encryption level is `high`. */
  #signer: BatchSigner | undefined;
  #verifier: BatchVerifier | undefined;
  /** Undefined unless the profile adapts and both ends can renegotiate. */
  #renegotiation: Renegotiation | undefined;
  /** The deadline of the handshake, or of draining after a goodbye. */
  #deadlineMs: number;
  #sharesClock = false;
  #peerClockMs: number | undefined;
  #deadlineExtended = false;
  readonly #slowdown: (() => number) | undefined;
  readonly #busyMs: LinkOptions["busyMs"];
  #nowMs: number;
  #reading = false;
  #queuedPongs = 0;
  #ourGoodbye: WireReason | undefined;
  #peerGoodbye: WireReason | undefined;
  /** True if the close reason comes from our goodbye, not from the peer's. */
  #closedByUs = false;
  // A close that has not been reported yet, because the constructor must not call the handler.
  #pendingEnd: LinkCloseReason | undefined;

  /**
   * Starts the handshake and queues the hello. A peer whose certificate was rejected gets only the
   * refusal; `closed` follows on the next timer.
   */
  constructor(options: LinkOptions, handler: LinkHandler<Owner>, nowMs: number) {
    const limits = { ...defaultLimits, ...options.limits };
    limits.maxOutputBytes = Math.max(
      limits.maxOutputBytes,
      2 * limits.maxFrameBytes + limits.outputHighWaterBytes,
    );
    this.#limits = limits;
    this.#handler = handler;
    this.#slowdown = options.slowdown;
    this.#busyMs = options.busyMs;
    this.counters = this.#counters = {
      messagesSent: 0,
      messagesReceived: 0,
      types: options.typeCounters ?? new TypeCounters(),
      bytesSent: 0,
      bytesReceived: 0,
      late: 0,
    };
    this.#writer = new FrameWriter(limits.sliceBytes);
    const lowLane = this.#writer.lanes.at(-1)!;
    this.#lowWindow = options.pacingClock &&
      new LowPriorityWindow(options.pacingClock, () => lowLane.taken);
    this.#reader = new FrameReader({
      frame: (version, type, bytes, start, end) => this.#frame(version, type, bytes, start, end),
      ...(options.enough && { enough: options.enough }),
    }, limits.maxHandshakeFrameBytes);
    this.streams = new Streams({
      link: this,
      role: options.role,
      writer: this.#writer,
      handler,
      limits,
      counters: this.#counters,
      ended: () => this.#endIfDrained(),
      answered: () => this.#checkOutput(),
      cancelled: options.skipsCancelled
        ? (stream) => this.#lookahead.cancels(stream, this.#reader.nextFrameAt)
        : undefined,
      isBackground: options.isBackground,
    });
    this.#nowMs = nowMs;
    this.#deadlineMs = nowMs + limits.handshakeTimeoutMs;
    this.#handshake = new Handshake(options, limits);
    if (options.authentication.kind === "rejected") {
      const message = options.authentication.reason;
      this.#sendRefuse("unauthenticated", message);
      this.#pendingEnd = { kind: "refused", code: "unauthenticated", message, by: "us" };
      this.#deadlineMs = nowMs;
    } else this.#sendControl("link.hello", this.#handshake.ours);
  }

  /** The link's lifecycle state. */
  get state(): LinkState {
    return this.#state;
  }

  /** The peer's description, once the link has been up. */
  get peer(): NodeDescription | undefined {
    return this.#agreement?.peer;
  }

  /** The negotiated profile, once the link has been up. */
  get profile(): NegotiatedProfile | undefined {
    return this.#agreement?.profile;
  }

  /**
   * This link's index among the links between the two nodes. The dialer chooses it; the acceptor
   * knows it once the link is up.
   */
  get slot(): number {
    return (this.#agreement ?? this.#handshake!).slot;
  }

  /** The smoothed round trip in ms, once measured. */
  get roundTripMs(): number | undefined {
    return this.#liveness?.roundTripMs;
  }

  /** The link's health. */
  get health(): HealthStatus {
    return this.#health;
  }

  /** The number of bytes waiting for `takeOutput`. */
  get outputBytes(): number {
    return this.#writer.bytes;
  }

  /** The number of buffered bytes of unfinished frames and messages. */
  get inputBytes(): number {
    return this.#reader.heldBytes + this.streams.heldBytes + (this.#verifier?.heldBytes ?? 0);
  }

  /** True if critical or control output is waiting for `takeOutput`. */
  get urgent(): boolean {
    return this.#writer.urgent;
  }

  /**
   * True if the only pending output is the tail of the last frame, which can wait to be batched.
   */
  get lingers(): boolean {
    return this.#writer.lingers;
  }

  /**
   * When to call `handleTimer` next, on the clock of `nowMs`; undefined once closed. Read it after
   * each call that takes `nowMs`.
   */
  get nextTimerMs(): number | undefined {
    if (this.#state === "closed") return undefined;
    if (this.#liveness === undefined) return this.#deadlineMs;
    return this.#state === "draining"
      ? Math.min(this.#deadlineMs, this.#liveness.nextMs)
      : this.#liveness.nextMs;
  }

  /** True while the link pings only after a silence. Sending may then move `nextTimerMs`. */
  get dormant(): boolean {
    return this.#liveness?.dormant ?? false;
  }

  /** True after a silence, while incoming requests may already have been abandoned by the peer. */
  get stale(): boolean {
    return this.#liveness?.stale ?? false;
  }

  /**
   * Handles incoming bytes, which may be reused after the call. Do not call it from a handler.
   * Returns the number consumed: all, unless the `enough` option paused reading. Pass the rest
   * again later.
   */
  handleBytes(bytes: Uint8Array, nowMs: number): number {
    if (this.#reading) throw new Error("handleBytes was called from a handler of the same link");
    this.#nowMs = nowMs;
    if (this.#reportPendingEnd() || this.#state === "closed") return bytes.length;
    const revived = this.#liveness?.heard(nowMs);
    this.#reading = true;
    let read = bytes.length;
    try {
      read = this.#read(bytes);
    } catch (error) {
      if (!(error instanceof FrameError && error.fault === "peer")) {
        // A handler threw. The rest of this chunk is lost, so the link must close.
        this.#end("protocol", "internal", "a handler of this link failed", "us");
        throw error;
      }
      this.#violation(error instanceof Violation ? error.code : "protocol", error.message);
    } finally {
      this.#reading = false;
      this.#counters.bytesReceived += read;
      this.#lookahead.set(undefined);
      this.streams.chunkRead();
    }
    if (this.#liveness?.received) {
      this.#liveness.received = false;
      this.#liveness.traffic(nowMs);
    }
    // Reported only after parsing, so that a pong among the bytes is taken into account.
    if (revived && !this.#isClosed()) this.#reportHealth();
    if (!this.#isClosed() && this.#liveness?.probe(nowMs)) {
      this.#sendPing(this.#liveness.pingId);
    }
    if (this.#state === "up") this.#renegotiation?.tick(nowMs);
    this.#checkOutput();
    return this.#isClosed() ? bytes.length : read;
  }

  /** Reports that bytes arrived but will be passed in later, which shows that the peer is alive. */
  handleWaiting(): void {
    if (this.#liveness === undefined || this.#state === "closed") return;
    this.#liveness.progress.framed = true;
    if (this.#liveness.heard()) this.#reportHealth();
  }

  /** Adds this side's time to all further pings and pongs. */
  shareClock(): void {
    this.#sharesClock = true;
  }

  /** The time in the peer's latest ping or pong, in ms. Undefined unless it shares its clock. */
  get peerClockMs(): number | undefined {
    return this.#peerClockMs;
  }

  /** The bytes of low priority that may be in flight; undefined unless they are paced. */
  get lowWindowBytes(): number | undefined {
    return this.#lowWindow?.bytes;
  }

  /** Sends a ping behind the queued messages of normal priority. @param id below 2^30. */
  pingBehindCalls(id: number): void {
    if (this.#state !== "up") return;
    const lane = this.#writer.lanes[normalLane]!;
    const clockMs = this.#sharesClock ? this.#nowMs : undefined;
    const unheard = Number(this.#liveness!.silent);
    const type = messageTypes["link.ping"];
    writePing(lane, this.#version, type, firstCallPingId + id, unheard, clockMs);
  }

  /** Makes a dormant link ping at once, and at the normal interval for a while. */
  wake(nowMs: number): void {
    this.#liveness?.wake(nowMs);
  }

  /** Runs due timers. Safe to call at any time. */
  handleTimer(nowMs: number): void {
    const due = this.nextTimerMs;
    this.#nowMs = nowMs;
    if (this.#reportPendingEnd() || due === undefined || nowMs < due) return;
    const late = nowMs - due > this.#limits.pingTimeoutMs / 4;
    if (this.#liveness === undefined) this.#handshakeTimer(late);
    else if (this.#state === "draining" && nowMs >= this.#deadlineMs) this.#endDrained();
    else this.#livenessTimer(this.#liveness, late);
  }

  /** Reports that the connection has closed; `error` is undefined after a clean end. */
  handleTransportClosed(error: string | undefined, nowMs: number): void {
    this.#nowMs = nowMs;
    if (this.#reportPendingEnd() || this.#state === "closed") return;
    const goodbye = this.#peerGoodbye;
    if (error === undefined && goodbye !== undefined) {
      this.#end("goodbye", goodbye.code, goodbye.message, "peer");
    } else this.#end("transport", "transport", error ?? "the peer closed the connection", "peer");
  }

  /**
   * Queues an acknowledgement, before any message that is queued now or later: opaque here, at most
   * 1 KiB (protocols/delivery).
   * @throws {LinkError} `closed`, `too_large`, `overloaded`.
   */
  ack(payload: Uint8Array): void {
    if (this.#state !== "draining") this.streams.mustBeUp();
    if (payload.length > maxAckBytes) {
      throw new LinkError("too_large", `an acknowledgement of ${payload.length} bytes`);
    }
    if (this.#writer.bytes + payload.length > this.#limits.maxOutputBytes) {
      throw new LinkError("overloaded", `the send queue is full (${this.#writer.bytes} bytes)`);
    }
    this.#sendControl("link.ack", payload);
  }

  /**
   * Sends a goodbye and drains the link; `closed` follows when nothing is in flight.
   * @param limited true to close after `drainTimeoutMs` at the latest. Default: true, except for
   * `superseded`, `recycled` and `idle`.
   */
  goodbye(
    code: GoodbyeCode,
    message: string,
    nowMs: number,
    limited: boolean = !linkOnlyCodes.has(code),
  ): void {
    this.#nowMs = nowMs;
    if (this.#state === "handshake") this.close(code, message);
    if (this.#state !== "up" && !(limited && this.#drainsWithoutDeadline())) return;
    this.#closedByUs = true;
    this.#drain(code, message, limited);
    this.#endIfDrained();
  }

  /** Ends the link at once. What is queued may still be flushed. */
  close(code: GoodbyeCode, message: string): void {
    if (this.#reportPendingEnd() || this.#state === "closed") return;
    if (this.#state === "handshake") this.#sendRefuse("shutting_down", message);
    else if (this.#ourGoodbye === undefined) this.#sendGoodbye(code, message);
    this.#end("goodbye", code, message, "us");
  }

  /**
   * Returns the queued output, most urgent first and at most one slice; undefined if there is none.
   * The caller owns the buffer until `giveBack`.
   */
  takeOutput(): Uint8Array<ArrayBuffer> | undefined {
    let output = this.#writer.take(this.#isClosed() ? undefined : this.#lowWindow?.sliceBytes);
    if (output === undefined) return undefined;
    this.#pingForWindow();
    if (this.#signer !== undefined) {
      const batch = output;
      output = this.#signer.sign(batch);
      this.#writer.giveBack(batch);
    }
    this.#counters.bytesSent += output.length;
    this.#queuedPongs = 0;
    this.#liveness?.progress.taken();
    return output;
  }

  /** Returns a written buffer from `takeOutput`, and wakes streams blocked by backpressure. */
  giveBack(buffer: Uint8Array<ArrayBuffer>): void {
    if (this.#signer === undefined) this.#writer.giveBack(buffer);
    this.#liveness?.progress.written();
    this.streams.room();
  }

  // Input.

  #read(bytes: Uint8Array): number {
    if (this.#verifier !== undefined) return this.#verifier.push(bytes);
    const read = this.#parse(bytes);
    // The peer's accept may have been among the bytes; what follows it is signed.
    const verifier = this.#verifier as BatchVerifier | undefined;
    if (verifier === undefined || this.#isClosed()) return read;
    const at = this.#reader.nextFrameAt;
    return at + verifier.push(bytes.subarray(at));
  }

  #parse(bytes: Uint8Array): number {
    this.#lookahead.set(bytes);
    return this.#reader.push(bytes);
  }

  /** Handles one frame. Returns false to stop parsing, such as once the link is closed. */
  #frame(version: number, type: number, bytes: Uint8Array, start: number, end: number): boolean {
    if (this.#liveness === undefined) {
      this.#handshakeFrame(version, type, bytes.subarray(start, end));
      if (this.#verifier !== undefined) return false;
    } else {
      this.#liveness.progress.framed = true;
      if (version >> 8 !== this.#version >> 8) {
        throw new FrameError("peer", `a frame of wire protocol version ${version >> 8}`);
      }
      const newer = version > protocolVersion;
      if (type < firstMessageType) this.#controlFrame(type, bytes, start, end, newer);
      else this.streams.handleMessage(type, bytes, start, end, newer);
    }
    return !this.#isClosed();
  }

  #handshakeFrame(version: number, type: number, payload: Uint8Array): void {
    const step = this.#handshake!.handle(version, type, payload);
    switch (step.kind) {
      case "accept": {
        const { frameVersion, signing } = this.#handshake!;
        this.#version = frameVersion;
        this.#sendControl("link.accept", step.payload);
        this.#signer = signing && new BatchSigner(signing, this.#writer.bytes);
        return;
      }
      case "refuse":
        return this.#refuse(step.refusal);
      case "refused":
        return this.#end("refused", step.code, step.message, "peer", step.generation);
      case "up":
        this.#up();
    }
  }

  #up(): void {
    const { hello, profile, options, slot, signing, renegotiable } = this.#handshake!;
    this.#handshake = undefined;
    this.#agreement = { peer: hello!.node, profile: profile!, slot };
    const hasExchanges = () => this.streams.size > 0;
    const isAcceptor = options.role !== "dialer";
    this.#liveness = new Liveness(this.#limits, this.#nowMs, hasExchanges, isAcceptor);
    this.#reader.maxFrameBytes = this.#limits.maxFrameBytes;
    const make = options.compression?.bind(options);
    const compression = BodyCompression.of(profile!, this.#limits.compressionThresholdBytes, make);
    const validator = MessageValidator.of(profile!.wanted.validation, options.self, hello!.node);
    this.streams.start(this.#version, hello!.limits, compression, this.#liveness, validator);
    if (signing !== undefined) this.#startVerifying(signing, options);
    if (renegotiable !== undefined) {
      this.#startAdapting(renegotiable.filter(isAlgorithm), compression, options.self);
    }
    this.#state = "up";
    this.#handler.up(hello!.node, this.#agreement.profile, hello!);
  }

  #startVerifying(signing: SigningContext, { enough }: LinkOptions): void {
    this.#verifier = new BatchVerifier(signing, {
      read: (bytes) => this.#parse(bytes),
      enough: () => enough?.() ?? false,
      closed: () => this.#isClosed(),
    });
  }

  #startAdapting(
    algorithms: readonly string[],
    compression: BodyCompression | undefined,
    self: NodeDescription,
  ): void {
    const { peer, slot, profile: { wanted, inForce } } = this.#agreement!;
    const plan = adaptationPlan(wanted, algorithms, [self, peer]);
    if (plan === undefined) return;
    compression?.accept(algorithms);
    const counters = this.#counters;
    this.#renegotiation = new Renegotiation({
      plan,
      leads: leads(self, peer),
      bothPropose: wanted.negotiationEnabled,
      load: () => ({
        plainBytes: counters.bytesSent + counters.bytesReceived + (compression?.savedBytes ?? 0),
        cpuMs: compression?.cpuMs ?? 0,
        queuedBytes: this.#writer.bytes,
      }),
      send: (name, payload) => this.#sendControl(name, payload),
      apply: (algorithm, adapted) => {
        compression?.use(algorithm, adapted.compression);
        const profile = { wanted, inForce: { ...inForce, compression: algorithm }, adapted };
        this.#agreement = { peer, slot, profile };
        this.#handler.adapted?.(profile);
      },
    }, this.#nowMs);
  }

  #controlFrame(
    type: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    newer: boolean,
  ): void {
    switch (type) {
      case messageTypes["link.ping"]:
        needPayload("ping", start + 4, end);
        this.#peerClockMs = readPingClock(bytes, start, end);
        if (this.#queuedPongs++ < maxQueuedPongs) this.#sendPong(readU32(bytes, start));
        this.#liveness!.unheard = end > start + 4 && bytes[start + 4] === 1;
        return this.#reportHealth();
      case messageTypes["link.pong"]: {
        needPayload("pong", start + 4, end);
        this.#peerClockMs = readPingClock(bytes, start, end);
        const id = readU32(bytes, start);
        if (followsCalls(id)) {
          const busyMs = end > start + 4 ? busyUnitMs * bytes[start + 4]! : 0;
          return this.#handler.callsRead?.(id - firstCallPingId, busyMs);
        }
        this.#lowWindow?.answered(id);
        this.#pingForWindow();
        const tookMs = this.#liveness!.pong(id, this.#nowMs);
        return tookMs === undefined ? undefined : this.#checkAnswered(tookMs);
      }
      case messageTypes["link.credit"]:
        return this.streams.handleCredit(bytes, start, end);
      case messageTypes["link.ack"]:
        return this.#handler.ack(bytes.subarray(start, end));
      case messageTypes["link.fragment"]:
        this.#liveness!.receiving();
        return this.streams.handleFragment(bytes, start, end, newer);
      case messageTypes["link.reset"]:
        return this.streams.handleReset(bytes, start, end);
      case messageTypes["link.refuse"]: {
        // The peer refused after this side had already completed the handshake.
        const { code, message, generation } = decodeReason("refuse", bytes.subarray(start, end));
        return this.#end("refused", code, message, "peer", generation);
      }
      case messageTypes["link.goodbye"]:
        return this.#handleGoodbye(decodeReason("goodbye", bytes.subarray(start, end)));
      case messageTypes["link.propose"]:
      case messageTypes["link.confirm"]:
      case messageTypes["link.load"]:
        if (this.#renegotiation === undefined) break;
        return this.#renegotiation.handle(type, bytes.subarray(start, end), this.#nowMs);
    }
    if (newer) return;
    throw new FrameError("peer", `unexpected ${messageTypeName(type)} frame after the handshake`);
  }

  /** Closes the link for a protocol violation by the peer. */
  #violation(code: string, message: string): void {
    if (this.#isClosed()) return;
    if (this.#liveness === undefined) return this.#refuse({ code: "protocol", message });
    this.#sendGoodbye(code, message);
    this.#end("protocol", code, message, "us");
  }

  // Timers.

  #handshakeTimer(late: boolean): void {
    if (late && !this.#deadlineExtended) {
      this.#deadlineExtended = true;
      this.#deadlineMs = this.#nowMs + this.#limits.pingTimeoutMs;
      return;
    }
    const message = `the handshake timed out after ${this.#limits.handshakeTimeoutMs} ms`;
    this.#sendRefuse("timeout", message);
    this.#end("timeout", "timeout", message, "us");
  }

  #livenessTimer(live: Liveness, late: boolean): void {
    const nowMs = this.#nowMs;
    this.#writer.settle();
    if (live.sent) {
      live.sent = false;
      live.traffic(nowMs);
    } else if (live.idle(nowMs)) {
      this.#writer.trim();
      this.#reader.trim();
      this.#verifier?.trim();
    }
    if (this.#state === "up") this.#renegotiation?.tick(nowMs);
    live.slowdown = this.#slowdown?.() ?? 1;
    const stall = live.progress.stall(nowMs, late, live.slowdown);
    if (stall !== undefined) return this.#closeUnhealthy(stall);
    const missed = live.misses;
    const shouldPing = live.timer(nowMs, late);
    if (live.misses > missed) {
      this.#reportHealth();
      if (!this.#isClosed()) this.#handler.checked?.(undefined);
    }
    // A handler may have closed the link.
    if (this.#isClosed()) return;
    if (this.#state === "draining" && live.silent && this.streams.size === 0) {
      // Only the peer's goodbye is missing.
      this.#closeUnhealthy("the peer did not acknowledge the goodbye");
    } else if (shouldPing) this.#sendPing(live.pingId, live.silent);
  }

  #checkAnswered(tookMs: number): void {
    this.#renegotiation?.roundTrip(tookMs, this.#nowMs);
    this.#handler.checked?.(tookMs);
  }

  #reportHealth(): void {
    const { health, reason } = this.#liveness!;
    if (health === this.#health) return;
    this.#health = health;
    this.#handler.health(health, reason);
  }

  // Control frames. They go before any message, except for a goodbye, which follows everything
  // queued in any lane.

  #sendControl(name: MessageTypeName, payload: Uint8Array): void {
    writeControl(this.#writer.control, this.#version, messageTypes[name], payload);
  }

  /** @param unheard tells the peer that nothing has been received from it for a long time. */
  #sendPing(id: number, unheard = false): void {
    const clockMs = this.#sharesClock ? this.#nowMs : undefined;
    const type = messageTypes["link.ping"];
    writePing(this.#writer.control, this.#version, type, id, Number(unheard), clockMs);
    this.#lowWindow?.pinged(id);
  }

  #sendPong(id: number): void {
    const clockMs = this.#sharesClock ? this.#nowMs : undefined;
    const busyMs = followsCalls(id) ? this.#busyMs?.() ?? 0 : 0;
    const busy = Math.min(255, Math.floor(busyMs / busyUnitMs));
    writePing(this.#writer.control, this.#version, messageTypes["link.pong"], id, busy, clockMs);
  }

  #pingForWindow(): void {
    const id = this.#lowWindow?.duePing();
    if (id === undefined || this.#isClosed()) return;
    this.#sendPing(id, this.#liveness!.silent);
  }

  #sendRefuse(code: string, message: string, generation?: number): void {
    this.#sendControl("link.refuse", encodeReason(code, message, generation));
  }

  #sendGoodbye(code: string, message: string): void {
    const reason = encodeReason(code, message);
    this.#writer.last(controlFrame(this.#version, messageTypes["link.goodbye"], reason));
  }

  // Closing.

  #handleGoodbye(goodbye: WireReason): void {
    const limited = !linkOnlyCodes.has(goodbye.code);
    const limits = limited && this.#drainsWithoutDeadline();
    if (this.#peerGoodbye !== undefined && !limits) return;
    this.#peerGoodbye = goodbye;
    this.streams.closedToPeer = true;
    if (this.#state === "up") this.#drain(goodbye.code, "", limited);
    else if (limits) {
      this.#closedByUs = false;
      this.#limitDrain();
    }
    this.#handler.goodbye(goodbye.code, goodbye.message);
    this.#endIfDrained();
  }

  #drain(code: string, message: string, limited: boolean): void {
    this.#ourGoodbye = { code, message };
    this.#sendGoodbye(code, message);
    this.#state = "draining";
    this.#deadlineMs = Infinity;
    if (limited) this.#limitDrain();
  }

  #limitDrain(): void {
    this.#deadlineMs = this.#nowMs + this.#limits.drainTimeoutMs;
  }

  #drainsWithoutDeadline(): boolean {
    return this.#state === "draining" && this.#deadlineMs === Infinity;
  }

  #endIfDrained(): void {
    if (
      this.#state === "draining" && this.streams.size === 0 && this.#ourGoodbye !== undefined &&
      this.#peerGoodbye !== undefined
    ) this.#endDrained();
  }

  #endDrained(): void {
    const by = this.#closedByUs ? "us" : "peer";
    const { code, message } = (this.#closedByUs ? this.#ourGoodbye : this.#peerGoodbye)!;
    this.#end("goodbye", code, message, by);
  }

  #refuse({ code, message, generation }: Refusal): void {
    this.#sendRefuse(code, message, generation);
    this.#end(code === "protocol" ? "protocol" : "refused", code, message, "us");
  }

  /** Closes the link if the peer does not read the output that it causes. */
  #checkOutput(): void {
    const waiting = this.#writer.bytes;
    if (waiting <= this.#limits.maxOutputBytes || this.#isClosed()) return;
    this.#end(
      "unhealthy",
      "unhealthy",
      `the peer is not reading: ${waiting} bytes are queued`,
      "us",
    );
  }

  /** Closes the link because the peer is silent or makes no progress. */
  #closeUnhealthy(stall: string): void {
    const { misses } = this.#liveness!;
    if (misses === 0) return this.#end("unhealthy", "unhealthy", stall, "us");
    const failed = `${misses} consecutive health checks failed`;
    // Worded neutrally: the peer logs this message, and must not mistake it for its own finding.
    this.#sendGoodbye("unhealthy", `the link was silent: ${failed}`);
    this.#end("unhealthy", "unhealthy", `nothing was received from the peer: ${failed}`, "us");
  }

  #reportPendingEnd(): boolean {
    const pending = this.#pendingEnd;
    if (pending === undefined) return false;
    this.#pendingEnd = undefined;
    this.#end(pending.kind, pending.code, pending.message, pending.by);
    return true;
  }

  /** A method, so that TypeScript does not keep its narrowing of `#state` across handler calls. */
  #isClosed(): boolean {
    return this.#state === "closed";
  }

  #end(
    kind: LinkCloseReason["kind"],
    code: string,
    message: string,
    by: LinkCloseReason["by"],
    generation?: number,
  ): void {
    if (this.#isClosed()) return;
    this.#state = "closed";
    const reason: LinkCloseReason = {
      kind,
      code,
      message,
      by,
      ...(generation === undefined ? {} : { generation }),
    };
    this.streams.close(reason);
    this.#handler.closed(reason);
  }
}

function followsCalls(pingId: number): boolean {
  return pingId >= firstCallPingId && pingId < 2 * firstCallPingId;
}
