/**
 * Simulated connections, each made of two one-way pipes.
 *
 * An end belongs to one incarnation of a process. It follows the contract in
 * core/contracts/transport.ts, and uses every freedom that real sockets have:
 *
 * - Bytes are split and coalesced at random offsets, and `written` waits for the window.
 * - A handler's bytes are overwritten when it returns, and a write's bytes are read only while the
 *   write is pending.
 * - A connection ends by a graceful close, by a reset (destroy, a crashed process, an end that no
 *   longer exists), or when the sender's retransmissions time out. An idle end never learns of a
 *   partition or of the peer's power loss.
 */
import { joinBytes } from "@mycnet/protocols/bytes";
import { crc32 } from "node:zlib";
import {
  type ConnectionHandlers,
  MycnetError,
  type PeerAuthentication,
  type Timer,
} from "../core/mod.ts";
import { natRouters, watchAddresses } from "./nat.ts";
import { type End, type Machine, type Network, parseAddress, type StreamFacts } from "./network.ts";
import type { Loop } from "./scheduler.ts";

/** The listen backlog: the number of connections that may wait to be accepted. */
export const backlog = 128;
/** How long the peer has to answer a graceful close. */
export const closeTimeoutMs = 2000;
/** The maximum size of one segment or delivery. */
const maxPieceBytes = 65_536;
/** One in this many segments is split at a random offset. */
const cutEvery = 16;
/** The last day of the year 9999: simulated certificates do not expire. */
export const neverExpires = 253_402_214_400_000;

interface PendingWrite {
  readonly bytes: Uint8Array;
  readonly written: () => void;
  offset: number;
}

/** The dependencies of one end. */
interface StreamEndDependencies {
  readonly network: Network;
  readonly machine: Machine;
  readonly loop: Loop;
  readonly facts: StreamFacts;
  readonly localAddress: string;
  readonly remoteAddress: string;
}

/** One end of a connection. */
export class StreamEnd implements End {
  readonly #dependencies: StreamEndDependencies;
  readonly authentication: PeerAuthentication;
  #other!: StreamEnd;
  #out!: Pipe;
  #in!: Pipe;
  #unread: (Uint8Array | undefined)[] = [];
  #handlers: ConnectionHandlers | undefined;
  #pending: PendingWrite | undefined;
  #paused = false;
  #reading = false;
  #closing = false;
  #finished = false;
  /** True once this end is closed. */
  #gone = false;
  #error: Error | undefined;
  #notified = false;
  #closeTimer: Timer | undefined;

  private constructor(parts: StreamEndDependencies, authentication: PeerAuthentication) {
    this.#dependencies = parts;
    this.authentication = authentication;
    parts.machine.ends.add(this);
  }

  /** Creates both ends. Nothing arrives at the second before `secondOpensAt`. */
  static pair(
    first: StreamEndDependencies,
    second: StreamEndDependencies,
    secondOpensAt: number,
  ): [StreamEnd, StreamEnd] {
    const { network } = first;
    const a = new StreamEnd(first, authenticate(first.facts, second.facts));
    const b = new StreamEnd(second, authenticate(second.facts, first.facts));
    const now = network.scheduler.now;
    const ab = new Pipe(network, first.machine, second.machine, secondOpensAt, ends(a, b));
    const ba = new Pipe(network, second.machine, first.machine, now, ends(b, a));
    a.#join(b, ab, ba);
    b.#join(a, ba, ab);
    return [a, b];
  }

  #join(other: StreamEnd, out: Pipe, incoming: Pipe): void {
    this.#other = other;
    this.#out = out;
    this.#in = incoming;
  }

  get transport(): string {
    return this.#dependencies.facts.transport;
  }

  get localAddress(): string {
    return this.#dependencies.localAddress;
  }

  get remoteAddress(): string {
    return this.#dependencies.remoteAddress;
  }

  get encryption(): "standard" | "none" {
    return this.authentication.kind === "fiat" ? "none" : "standard";
  }

  /** The event loop of the owning process. */
  get loop(): Loop {
    return this.#dependencies.loop;
  }

  /** True once this end is closed, whether or not its process has been notified. */
  get gone(): boolean {
    return this.#gone;
  }

  open(handlers: ConnectionHandlers): void {
    if (this.#handlers !== undefined) throw new Error("open() may only be called once");
    this.#handlers = handlers;
    if (this.#gone) this.#notifyClosed();
    else this.#dependencies.network.scheduler.after(0, pump, this); // Never inside open() itself.
  }

  write(bytes: Uint8Array, written: () => void): void {
    if (this.#gone || this.#finished || this.#closing || !this.#dependencies.loop.alive) return;
    if (this.#pending !== undefined) {
      throw new Error("a write is in progress; wait for `written` before starting the next");
    }
    this.#pending = { bytes, written, offset: 0 };
    this.#dependencies.network.scheduler.after(0, flush, this);
  }

  pause(): void {
    this.#paused = true;
  }

  resume(): void {
    this.#paused = false;
    this.#dependencies.network.scheduler.after(0, pump, this);
  }

  close(): void {
    if (this.#gone || this.#closing || !this.#dependencies.loop.alive) return;
    this.#closing = true;
    this.#closeTimer = this.#dependencies.network.scheduler.after(
      closeTimeoutMs,
      () => this.destroy(),
    );
    if (this.#pending === undefined) this.finish();
  }

  destroy(): void {
    if (this.#gone || !this.#dependencies.loop.alive) return;
    this.reset();
    this.#end(undefined);
  }

  /** Sends a reset to the peer, as the operating system does for a dead process. */
  reset(): void {
    const { network, machine } = this.#dependencies;
    const other = this.#other;
    const to = other.#dependencies.machine;
    network.note(`${this.localAddress}>${this.remoteAddress} reset`);
    network.scheduler.after(network.transitMs(machine, to), () => {
      if (!this.#out.isBlocked) other.fail("the peer reset the connection");
    });
    this.abandon();
  }

  /** Closes the outgoing direction after the data already sent. */
  finish(): void {
    if (this.#finished || this.#gone) return;
    this.#finished = true;
    this.#pending = undefined;
    this.#out.push(undefined);
  }

  /** Drops this end without notifying either side, as on a power loss. */
  abandon(): void {
    this.#gone = true;
    this.#out.kill();
    this.#forget();
  }

  /** Drops this end but still delivers the data already sent, as for a killed process. */
  orphan(): void {
    this.finish();
    this.#gone = true;
    this.#forget();
  }

  /** Fails this end with `link_lost`. */
  fail(reason: string): void {
    if (this.#gone) return;
    this.abandon();
    this.#end(new MycnetError("link_lost", `${this.remoteAddress}: ${reason}`));
  }

  /** Receives a segment, or undefined for the end of the stream. */
  arrived(bytes: Uint8Array | undefined): void {
    const { network } = this.#dependencies;
    if (network.traced) {
      const what = bytes === undefined ? "end" : `${bytes.length} ${crc32(bytes).toString(16)}`;
      network.note(`${this.remoteAddress}>${this.localAddress} ${what}`);
    }
    this.#unread.push(bytes);
    this.pump();
  }

  /** Moves as much of the pending write into the pipe as the window allows. */
  flush(): void {
    const pending = this.#pending;
    const { loop, machine } = this.#dependencies;
    if (pending === undefined || this.#gone || !loop.alive) return;
    const { bytes } = pending;
    while (pending.offset < bytes.length) {
      const room = this.#out.room;
      if (room === 0) return this.#out.awaitRoom(() => this.flush());
      let size = Math.min(room, maxPieceBytes, bytes.length - pending.offset);
      if (size > 1 && machine.random.below(cutEvery) === 0) {
        size = 1 + machine.random.below(size - 1);
      }
      this.#out.push(bytes.slice(pending.offset, pending.offset + size));
      pending.offset += size;
    }
    this.#pending = undefined;
    if (this.#closing) this.finish();
    loop.enter(() => {
      if (!this.#notified && !this.#gone) this.#guard(pending.written);
    });
  }

  /** Delivers unread data unless reading is paused. At most one delivery is queued on the loop. */
  pump(): void {
    if (this.#reading || this.#unread.length === 0 || !this.#wantsData()) return;
    this.#reading = true;
    this.#dependencies.loop.enter(() => {
      this.#reading = false;
      while (this.#unread.length > 0 && this.#wantsData()) this.#deliver();
    });
  }

  #wantsData(): boolean {
    return this.#handlers !== undefined && !this.#paused && !this.#gone;
  }

  #deliver(): void {
    const first = this.#unread.shift();
    this.#in.consumed(first);
    if (first === undefined) {
      this.finish(); // Nothing follows in either direction.
      this.#gone = true;
      return this.#end(undefined);
    }
    const pieces = [first];
    let size = first.length;
    while (this.#unread.length > 0) {
      const next = this.#unread[0];
      if (next === undefined || size + next.length > maxPieceBytes) break;
      this.#unread.shift();
      this.#in.consumed(next);
      pieces.push(next);
      size += next.length;
    }
    const bytes = pieces.length === 1 ? first : joinBytes(pieces);
    this.#guard(() => this.#handlers!.data(bytes));
    bytes.fill(0xdb); // The view was valid during the call only.
  }

  /** Closes this end, and notifies its process in a separate event. */
  #end(error: Error | undefined): void {
    this.#error = error;
    this.#forget();
    this.#notifyClosed();
  }

  #notifyClosed(): void {
    if (this.#handlers === undefined) return; // `open()` calls this again.
    this.#dependencies.network.scheduler.after(0, () => {
      this.#dependencies.loop.enter(() => {
        if (this.#notified) return;
        this.#notified = true;
        this.#guard(() => this.#handlers!.closed(this.#error));
      });
    });
  }

  #forget(): void {
    this.#unread = [];
    this.#pending = undefined;
    this.#closeTimer?.[Symbol.dispose]();
    this.#dependencies.machine.ends.delete(this);
  }

  #guard(run: () => void): void {
    this.#dependencies.network.guard(this.#dependencies.loop.label, run);
  }
}

const flush = (end: StreamEnd) => end.flush();
const pump = (end: StreamEnd) => end.pump();

/** Returns the callbacks for the pipe from `sender` to `receiver`. */
function ends(sender: StreamEnd, receiver: StreamEnd) {
  return {
    arrived: (bytes: Uint8Array | undefined) => receiver.arrived(bytes),
    receiverGone: () => receiver.gone,
    refuse: () => receiver.reset(),
    gaveUp: () => sender.fail("the peer has not acknowledged anything for 15 minutes"),
  };
}

function authenticate(mine: StreamFacts, theirs: StreamFacts): PeerAuthentication {
  if (mine.principal === undefined) return { kind: "fiat" };
  if (theirs.principal === undefined) {
    return { kind: "rejected", reason: "the peer presented no certificate" };
  }
  return { kind: "verified", principal: theirs.principal, expiresAt: neverExpires };
}

/** The window: the maximum number of bytes sent and not yet consumed. */
export const windowBytes = 262_144;
/** The minimum charge of a segment against the window. */
const minCost = 256;
const packetBytes = 1460;
const minRetransmitMs = 200;
const maxRetransmitMs = 120_000;
/** How long the sender retransmits before it fails the connection. */
export const giveUpMs = 924_600;
/** The interval at which a sender with a full window probes the receiver. */
const probeMs = 5000;
/** The maximum number of acknowledgements in flight. Further ones are merged. */
const maxAcks = 64;

/** Bytes, or `undefined` for the end of the stream. */
type Segment = { readonly bytes: Uint8Array | undefined; readonly at: number; tries: number };

/** The two ends of a pipe, as the pipe sees them. */
export interface PipeEnds {
  /** A segment has arrived; `undefined` is the end of the stream. */
  arrived(bytes: Uint8Array | undefined): void;
  /** True if the receiving end no longer exists, though its machine does. */
  receiverGone(): boolean;
  /** The receiving machine answers "no such connection". */
  refuse(): void;
  /** The sender has given up. */
  gaveUp(): void;
}

/**
 * One direction of a simulated stream: reliable and ordered, like TCP.
 *
 * Segments arrive in order. If the first one is lost or meets a partition, it is retransmitted:
 * after a round trip if at least three follow it (fast retransmit), and otherwise after a timeout
 * of 200 ms or two round trips, doubled at every failure up to 120 s (RFC 6298; Linux's bounds). So
 * data resumes some time after a partition heals, not at once. After 924.6 s without success
 * (Linux's 15 retransmissions) the sender gives up. The receiver is never notified.
 *
 * A window bounds the data that is sent but not consumed. Consuming opens it one transit time
 * later, unless the return path is cut. A segment counts as at least 256 bytes, so a flood of tiny
 * writes is bounded too. If data arrives but the return path is cut, the sender waits and never
 * gives up.
 */
export class Pipe {
  readonly #network: Network;
  readonly #from: Machine;
  readonly #to: Machine;
  readonly #ends: PipeEnds;
  readonly #hasMoved: () => boolean;
  #segments: Segment[] = [];
  #arrival: Timer | undefined;
  #lastAt: number;
  #stalledSince: number | undefined;
  #retransmitMs = 0;
  #unconsumed = 0;
  #acks: { at: number; cost: number }[] = [];
  #waiting: (() => void) | undefined;
  #check: Timer | undefined;
  #checkMs = minRetransmitMs;
  #dead = false;

  /** @param openAt nothing arrives before this time. */
  constructor(network: Network, from: Machine, to: Machine, openAt: number, ends: PipeEnds) {
    this.#network = network;
    this.#from = from;
    this.#to = to;
    this.#ends = ends;
    this.#lastAt = openAt;
    this.#hasMoved = from === to ? () => false : watchAddresses(from, to);
  }

  /** True while nothing gets through. */
  get isBlocked(): boolean {
    return this.#network.blocked(this.#from, this.#to) || this.#hasMoved();
  }

  /** How many bytes may be sent now; 0 while the window is full. */
  get room(): number {
    this.#takeAcks();
    const room = windowBytes - this.#unconsumed;
    return room < minCost ? 0 : room;
  }

  /** Sends a segment (at most {@linkcode Pipe.room} bytes, and then owned by the pipe), or the end. */
  push(bytes: Uint8Array | undefined): void {
    if (this.#dead) return;
    const network = this.#network;
    this.#unconsumed += costOf(bytes);
    const depart = network.departMs(this.#from, this.#to, bytes?.length ?? 0);
    const arriveAt = network.scheduler.now + depart + network.transitMs(this.#from, this.#to);
    const at = Math.max(this.#lastAt, arriveAt);
    this.#lastAt = at;
    this.#segments.push({ bytes, at, tries: 0 });
    if (this.#segments.length === 1) this.#expect(at);
  }

  /** Acknowledges a consumed segment, which opens the window one transit time later. */
  consumed(bytes: Uint8Array | undefined): void {
    const at = this.#network.scheduler.now + this.#network.transitMs(this.#to, this.#from);
    const cost = costOf(bytes);
    const last = this.#acks.at(-1);
    if (last !== undefined && this.#acks.length >= maxAcks) {
      last.at = Math.max(last.at, at);
      last.cost += cost;
    } else {
      this.#acks.push({ at, cost });
    }
    if (this.#waiting !== undefined) this.#checkWindow();
  }

  /** Calls `run` once the window has space. There is at most one waiter. */
  awaitRoom(run: () => void): void {
    this.#waiting = run;
    this.#checkMs = minRetransmitMs;
    this.#checkWindow();
  }

  /** Discards all segments and timers. */
  kill(): void {
    this.#dead = true;
    this.#segments = [];
    this.#acks = [];
    this.#waiting = undefined;
    this.#arrival?.[Symbol.dispose]();
    this.#check?.[Symbol.dispose]();
  }

  #expect(at: number): void {
    this.#arrival = this.#network.scheduler.at(at, arrive, this);
  }

  /** Delivers or retransmits the first segment, at its arrival time. */
  arrive(): void {
    const segment = this.#segments[0];
    if (segment === undefined) return;
    const network = this.#network;
    const now = network.scheduler.now;
    const blocked = this.isBlocked;
    const packets = segment.tries > 0 ? 1 : packetsOf(segment.bytes);
    if (blocked || network.lost(this.#from, this.#to, packets)) {
      return this.#retransmit(segment, now, blocked);
    }
    this.#stalledSince = undefined;
    this.#segments.shift();
    const next = this.#segments[0];
    if (next !== undefined) this.#expect(Math.max(now, next.at));
    if (!this.#ends.receiverGone()) this.#ends.arrived(segment.bytes);
    else if (segment.bytes !== undefined) this.#ends.refuse();
  }

  #retransmit(segment: Segment, now: number, blocked: boolean): void {
    this.#stalledSince ??= now;
    if (now - this.#stalledSince >= giveUpMs) return this.#ends.gaveUp();
    const roundTripMs = this.#network.roundTripMs(this.#from, this.#to);
    const timeoutMs = Math.max(minRetransmitMs, 2 * roundTripMs);
    const fast = !blocked && segment.tries === 0 && this.#segments.length > 3;
    if (segment.tries === 0) this.#retransmitMs = timeoutMs;
    segment.tries++;
    this.#expect(now + (fast ? roundTripMs : this.#retransmitMs));
    if (!fast) this.#retransmitMs = Math.min(maxRetransmitMs, this.#retransmitMs * 2);
  }

  #takeAcks(): void {
    if (this.#acks.length === 0 || this.#network.blocked(this.#to, this.#from)) return;
    const now = this.#network.scheduler.now;
    let taken = 0;
    while (taken < this.#acks.length && this.#acks[taken]!.at <= now) {
      this.#unconsumed -= this.#acks[taken]!.cost;
      taken++;
    }
    if (taken > 0) this.#acks.splice(0, taken);
  }

  #checkWindow(): void {
    const run = this.#waiting;
    if (run === undefined || this.#dead) return;
    this.#check?.[Symbol.dispose]();
    if (this.room > 0) {
      this.#waiting = undefined;
      return run();
    }
    const { scheduler } = this.#network;
    const ack = this.#acks[0];
    if (ack === undefined) {
      this.#check = scheduler.after(probeMs, probe, this);
    } else if (ack.at > scheduler.now) {
      this.#check = scheduler.at(ack.at, checkRoom, this);
    } else { // The return path is cut.
      this.#check = scheduler.after(this.#checkMs, checkRoom, this);
      this.#checkMs = Math.min(maxRetransmitMs, this.#checkMs * 2);
    }
  }

  /** Checks the window again. */
  look(): void {
    this.#checkWindow();
  }

  /** Probes whether the receiving end still exists. */
  probe(): void {
    if (!this.isBlocked && this.#ends.receiverGone()) this.#ends.refuse();
    else this.#checkWindow();
  }
}

// Functions of one argument, so that scheduling an arrival needs no closure.
const arrive = (pipe: Pipe) => pipe.arrive();
const checkRoom = (pipe: Pipe) => pipe.look();
const probe = (pipe: Pipe) => pipe.probe();

function costOf(bytes: Uint8Array | undefined): number {
  return Math.max(minCost, bytes?.length ?? 0);
}

function packetsOf(bytes: Uint8Array | undefined): number {
  return Math.max(1, Math.ceil((bytes?.length ?? 0) / packetBytes));
}

// Connecting: the TCP handshake as a dialler sees it.
//
// A request that is lost, or meets a partition or a powered-off machine, is repeated after 1 s, 2
// s, 4 s and so on (RFC 6298) until the dial fails with `timeout`. A running machine answers after
// one round trip, with a connection or, if nothing listens, with `unreachable`. A full backlog
// resets the new connection.

const firstRetryMs = 1000;

/** The options of {@linkcode dial}. */
export interface DialOptions {
  readonly network: Network;
  readonly machine: Machine;
  readonly loop: Loop;
  readonly facts: StreamFacts;
  /** `host:port`. */
  readonly address: string;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Connects. Rejects with code `unreachable`, `timeout`, `aborted` or `address_invalid`. */
export function dial(options: DialOptions): Promise<StreamEnd> {
  return new Promise((resolve, reject) => new DialAttempt(options, resolve, reject).start());
}

class DialAttempt {
  readonly #options: DialOptions;
  readonly #resolve: (end: StreamEnd) => void;
  readonly #reject: (error: Error) => void;
  #timer: Timer | undefined;
  #next: Timer | undefined;
  #retryMs = firstRetryMs;
  #done = false;

  constructor(
    options: DialOptions,
    resolve: (end: StreamEnd) => void,
    reject: (error: Error) => void,
  ) {
    this.#options = options;
    this.#resolve = resolve;
    this.#reject = reject;
  }

  start(): void {
    const { network, address, signal, timeoutMs } = this.#options;
    if (signal.aborted) return this.#aborted();
    signal.addEventListener("abort", this.#aborted, { once: true });
    this.#timer = network.scheduler.after(timeoutMs, () => {
      this.#fail("timeout", `${address} did not respond within ${timeoutMs} ms`);
    });
    const { host, port } = parseAddress(address); // Runs inside the promise, so a throw rejects it.
    const target = network.find(host);
    if (target === undefined) {
      this.#next = network.scheduler.after(0, () => {
        this.#fail("unreachable", `${address}: unknown host ${host}`);
      });
    } else {
      this.#request(target, port);
    }
  }

  readonly #aborted = (): void => {
    this.#fail("aborted", `dialling ${this.#options.address} was aborted`);
  };

  #request(target: Machine, port: number): void {
    const { network, machine, address } = this.#options;
    if (network.rejected(machine, target)) {
      this.#next = network.scheduler.after(network.roundTripMs(machine, target), () => {
        this.#fail("unreachable", `a firewall has rejected the connection to ${address}`);
      });
      return;
    }
    const isHidden = machine !== target && natRouters.has(target);
    const lost = isHidden || network.blocked(machine, target) || network.lost(machine, target);
    if (lost) return this.#retry(target, port);
    const transit = network.transitMs(machine, target);
    this.#next = network.scheduler.after(transit, () => this.#answer(target, port));
  }

  /** Handles the request's arrival at the target. */
  #answer(target: Machine, port: number): void {
    const { network, machine } = this.#options;
    if (network.blocked(machine, target)) return this.#retry(target, port);
    if (network.blocked(target, machine) || network.lost(target, machine)) {
      return this.#retry(target, port);
    }
    const transit = network.transitMs(target, machine);
    this.#next = network.scheduler.after(transit, () => this.#establish(target, port));
  }

  /** Handles the response's arrival at the dialler. */
  #establish(target: Machine, port: number): void {
    const { network, machine, loop, facts, address } = this.#options;
    const listener = target.up ? target.listeners.get(port) : undefined;
    if (listener === undefined || !listener.loop.alive) {
      return this.#fail("unreachable", `nothing is listening at ${address}`);
    }
    if (listener.facts.scheme !== facts.scheme) {
      const { scheme } = listener.facts;
      return this.#fail("unreachable", `${address} uses ${scheme}, not ${facts.scheme}`);
    }
    const localAddress = `${machine.name}:${machine.freePort()}`;
    const openAt = network.scheduler.now + network.transitMs(machine, target);
    const near = { network, machine, loop, facts, localAddress, remoteAddress: address };
    const far = {
      network,
      machine: target,
      loop: listener.loop,
      facts: listener.facts,
      localAddress: address,
      remoteAddress: localAddress,
    };
    const [mine, theirs] = StreamEnd.pair(near, far, openAt);
    network.scheduler.at(openAt, () => {
      if (theirs.gone) return;
      if (target.listeners.get(port) !== listener || listener.arriving >= backlog) {
        return theirs.reset();
      }
      listener.arriving++;
      listener.loop.enter(() => {
        listener.arriving--;
        if (!theirs.gone && !listener.accept(theirs)) theirs.reset();
      });
    });
    this.#end();
    network.note(`${localAddress}>${address} connected`);
    loop.enter(() => this.#resolve(mine));
  }

  #retry(target: Machine, port: number): void {
    this.#next = this.#options.network.scheduler.after(
      this.#retryMs,
      () => this.#request(target, port),
    );
    this.#retryMs *= 2;
  }

  #fail(code: "timeout" | "unreachable" | "aborted", message: string): void {
    if (this.#done) return;
    this.#end();
    this.#options.loop.enter(() => this.#reject(new MycnetError(code, message)));
  }

  #end(): void {
    this.#done = true;
    this.#timer?.[Symbol.dispose]();
    this.#next?.[Symbol.dispose]();
    this.#options.signal.removeEventListener("abort", this.#aborted);
  }
}
