/** The public types of a SWIM machine, and the context that its components share. */
import { encodeUtf8 } from "../utf8.ts";
import { isIp } from "./address.ts";
import { MemberRecordPool } from "./member_records.ts";
import type { SwimConfig } from "./config.ts";
import { FalseAlarms } from "./false_alarms.ts";
import { RemoteRoundTrips } from "./round_trips.ts";
import { Suspicions } from "./suspicions.ts";
import { MemberTable, type SwimMember } from "./table.ts";
import { TransmitQueue } from "./transmit_queue.ts";
import { maxMetaBytes, maxNameBytes, type Versions } from "./wire/messages.ts";
import type { GossipKeyring } from "./wire/envelope.ts";
import { empty } from "./wire/msgpack.ts";

/** This node. */
export interface SwimSelf {
  /** This node's name, unique in the cluster. 1 to 255 bytes. */
  readonly name: string;
  /** The advertised IP address, 4 or 16 bytes. */
  readonly ip: Uint8Array;
  /** The UDP and TCP port, 1 to 65535. */
  readonly port: number;
  /** Metadata, at most 512 bytes. Default: empty. */
  readonly meta?: Uint8Array;
}

/** Options for creating a SWIM machine. */
export interface SwimOptions {
  /** This node. */
  readonly self: SwimSelf;
  /** The configuration, usually based on a preset. */
  readonly config: SwimConfig;
  /** The first incarnation: one more than the last that was persisted. Default 1. */
  readonly incarnation?: number;
  /** The supported protocol versions. Default 1,5,2,2,5,5, as a Serf agent. */
  readonly versions?: Versions;
  /** Returns a number in [0, 1). Need not be cryptographically secure. */
  random(): number;
  /**
   * Returns the factor, from 1, by which this process is slowed by a lack of CPU. It stretches
   * probes, suspicions and streams, and makes extra push/pulls rarer. Default: always 1.
   */
  readonly slowdown?: (() => number) | undefined;
  /**
   * Encrypts outgoing gossip and requires encryption of incoming gossip. Absent or empty:
   * plaintext.
   */
  readonly keyring?: GossipKeyring;
  /**
   * A store shared by the machines of one process, to hold each name and address once. While one
   * machine runs, including its handler calls, no other may be called. Default: a private store.
   */
  readonly cards?: MemberRecordPool;
  /** The initial capacity in members; it grows as needed. Default 16. */
  readonly expectedMembers?: number;
  /**
   * Returns the datacenter that a member's metadata names. Probes of members in other datacenters
   * get timeouts from the measured round trip. Default: all members are local.
   */
  datacenterOf?(meta: Uint8Array): string | undefined;
}

/**
 * A machine's I/O callbacks. They are synchronous and must not throw. They may call the machine's
 * commands and getters, but not `handlePacket`, `handleTimer` or a stream's `handle*`.
 */
export interface SwimHandler {
  /** Send a datagram to `host:port`. The bytes are valid during the call only. */
  packet(to: string, bytes: Uint8Array): void;
  /** Open a connection to `stream.to` and drive the stream over it; see {@linkcode SwimStream}. */
  open(stream: SwimStream): void;
  /** Receives events. If absent, no events are created. */
  event?(event: SwimEvent): void;
}

/**
 * Hooks for the layer above, named after memberlist's delegates. All are optional and follow the
 * rules of {@linkcode SwimHandler}: synchronous, and must not throw.
 */
export interface SwimDelegate {
  /** A user message arrived, by packet or stream. The bytes are valid during the call only. */
  notifyMsg?(bytes: Uint8Array, nowMs: number): void;
  /** True if `getBroadcasts` would have something: keeps the gossip timer running. */
  hasBroadcasts?(): boolean;
  /**
   * Returns user messages to piggyback, without headers: at most `limit` bytes in total, counting
   * `overhead` for each. They are copied immediately.
   */
  getBroadcasts?(overhead: number, limit: number): readonly Uint8Array[];
  /**
   * Returns the user state for a push/pull; it is copied immediately. `join` is true for a join.
   */
  localState?(join: boolean): Uint8Array;
  /** Receives the remote `localState` of a push/pull, unless it is empty. */
  mergeRemoteState?(bytes: Uint8Array, join: boolean, nowMs: number): void;
  /** Returns the payload for outgoing acks; at most 512 bytes are sent. */
  ackPayload?(): Uint8Array;
  /** A direct probe was answered in time. */
  pingComplete?(member: SwimMember, rttMs: number, payload: Uint8Array, nowMs: number): void;
  /** Filters alive messages. Returns a reason to reject the message, or undefined. */
  notifyAlive?(member: SwimMember): string | undefined;
  /**
   * Resolves an address conflict. Returns true if `other` is a newer record of the same node, which
   * has moved; false if it is older; undefined if unknown.
   */
  succeeds?(other: SwimMember, known: SwimMember): boolean | undefined;
  /** Filters joins before they are merged. Returns a reason to reject the join, or undefined. */
  notifyMerge?(members: readonly SwimMember[]): string | undefined;
}

/** An event from a SWIM machine. `member` is the state after the change. */
export type SwimEvent =
  /** A member that was unknown, dead or had left is alive. */
  | { readonly type: "joined"; readonly member: SwimMember }
  /** A member's metadata, address or versions changed. */
  | { readonly type: "updated"; readonly member: SwimMember }
  /** A member is suspected. `by` is the first member that suspected it. */
  | { readonly type: "suspected"; readonly member: SwimMember; readonly by: string }
  /** A suspicion was refuted. */
  | { readonly type: "recovered"; readonly member: SwimMember }
  /** A member was declared dead, here or by another member. `by` is the member that declared it. */
  | { readonly type: "failed"; readonly member: SwimMember; readonly by: string }
  /** A member left gracefully. May follow `failed`, if the leave message arrived late. */
  | { readonly type: "left"; readonly member: SwimMember }
  /** A dead or left member was removed. */
  | { readonly type: "reaped"; readonly member: SwimMember }
  /** A node at another address uses the name of a member, possibly this node's. */
  | { readonly type: "conflict"; readonly member: SwimMember; readonly other: SwimMember }
  /**
   * This node's incarnation increased; persist it. `refuting` is true if it refutes a message about
   * this node.
   */
  | { readonly type: "incarnation"; readonly incarnation: number; readonly refuting: boolean }
  /** An outbound push/pull has ended. `error` is set if it failed. */
  | {
    readonly type: "synced";
    readonly address: string;
    readonly join: boolean;
    readonly error?: string;
  }
  /**
   * An inbound push/pull was refused as a whole, for example because it came from another kind of
   * cluster.
   */
  | { readonly type: "refused"; readonly address: string; readonly reason: string }
  /** The leave message has reached its retransmit limit, or there are no other members. */
  | { readonly type: "leave_sent" }
  /** A `sendReliable` has ended. */
  | { readonly type: "sent"; readonly address: string; readonly error?: string }
  /** A `ping` command has ended. `rttMs` is absent if it timed out. */
  | { readonly type: "pinged"; readonly name: string; readonly rttMs?: number }
  /** Local health changed: 0 is healthy, larger is worse. */
  | { readonly type: "health"; readonly score: number }
  /** This process was paused for about `ms`. */
  | { readonly type: "paused"; readonly ms: number };

/** A SWIM machine's counters since its creation. */
export class SwimCounters {
  /** Direct probes sent. */
  pingCount = 0;
  /** Acks that answered a probe of ours, indirect ones included. */
  ackCount = 0;
  /** Suspicion timers started on this node, from any source. */
  suspectCount = 0;
  /** Probes without any answer. */
  failedPingCount = 0;
  /** Broadcasts sent, including user messages. */
  gossipMessagesSent = 0;
  /** Broadcasts received. */
  gossipMessagesReceived = 0;
  /** Members that joined, failed or left. */
  topologyChanges = 0;
  /** Datagrams handed to the driver. */
  packetsSent = 0;
  /** Datagrams received. */
  packetsReceived = 0;
  /** Bytes of datagrams sent. */
  bytesSent = 0;
  /** Bytes of datagrams received. */
  bytesReceived = 0;
  /** Push/pulls completed, in either direction. */
  syncs = 0;
  /** Indirect probes made for others. */
  relays = 0;
  /** Detected pauses of this process. */
  pauses = 0;
  /** Times this node refuted a message about itself. */
  refutations = 0;
  /** Packets, messages or streams that could not be read. */
  malformed = 0;
  /** Packets and streams with an unknown key, or unencrypted when encryption is required. */
  undecryptable = 0;
  /** Incarnations that jumped by more than 2^16. */
  incarnationJumps = 0;
  /** Messages rejected for other reasons: metadata over 512 bytes, versions, or the delegate. */
  refused = 0;
  /** Indirect probe requests for non-members. */
  strangers = 0;
  /** Requests that exceeded a configured rate or limit. */
  limited = 0;
  /** Acks that match no probe or come from the wrong sender. */
  unmatchedAcks = 0;
}

/**
 * One connection of memberlist's stream protocol, of either side: bytes in, bytes out.
 *
 * The driver connects to `to` (an inbound stream is connected already), calls
 * `handleConnected`, writes what `takeOutput` gives after each call, feeds what
 * arrives, and closes the connection once `done` and everything is written, or at
 * `deadlineMs` after `handleClosed("timed out")`.
 */
export interface SwimStream {
  /** The stream's purpose; `inbound` until its first byte arrives. */
  readonly kind: "push_pull" | "ping" | "user" | "inbound";
  /** The remote address, `host:port`. */
  readonly to: string;
  /** The deadline, on the clock of `nowMs`. */
  readonly deadlineMs: number;
  /** True once nothing more is expected: flush, then close. */
  readonly done: boolean;
  /** An outbound stream is connected: there is output now. */
  handleConnected(nowMs: number): void;
  /** Handles incoming bytes, which may be reused after the call. */
  handleBytes(bytes: Uint8Array, nowMs: number): void;
  /** The connection failed, ended or timed out; without `error` it ended cleanly. Harmless once `done`. */
  handleClosed(error: string | undefined, nowMs: number): void;
  /** Returns the next bytes to write, which the caller then owns; undefined if there are none. */
  takeOutput(): Uint8Array | undefined;
}

/** The protocol versions of a Serf agent with memberlist 0.2. */
const serfVersions: Versions = [1, 5, 2, 2, 5, 5];

/** The state that the components of one machine share. */
export class Context {
  readonly config: SwimConfig;
  readonly handler: SwimHandler;
  readonly delegate: SwimDelegate;
  readonly random: () => number;
  /** See {@linkcode SwimOptions.slowdown}. */
  readonly slowdown: () => number;
  readonly store: MemberRecordPool;
  readonly table: MemberTable;
  readonly queue: TransmitQueue;
  readonly suspicions: Suspicions = new Suspicions();
  readonly awareness: Awareness;
  readonly roundTrips: RemoteRoundTrips;
  readonly falseAlarms: FalseAlarms;
  readonly counters: SwimCounters = new SwimCounters();
  readonly versions: Versions;
  /** The id of this node's name. */
  readonly selfId: number;
  /** The current time on the driver's clock, set by every entry point. */
  nowMs = 0;
  /** When any traffic was last received. */
  heardMs = 0;
  /** When this node was last probed. */
  probedMs = 0;
  /** Since when the local health score has been poor, if it is. */
  poorHealthSinceMs: number | undefined;
  /** The moving average of how late the timer fires, in ms. */
  lagMs = 0;
  /** True if this node may have missed gossip, such as after a silence. Triggers a push/pull. */
  missedNews = false;
  /**
   * True from this node's first join until a push/pull succeeds. An overloaded seed may announce
   * this node without answering in time, and gossip then brings only some of the members.
   */
  isViewPartial = false;
  status: "active" | "leaving" | "left" | "stopped" = "active";
  readonly #keyring: GossipKeyring | undefined;

  /** @throws {RangeError} naming the option that is out of range. */
  constructor(options: SwimOptions, handler: SwimHandler, delegate: SwimDelegate) {
    this.falseAlarms = new FalseAlarms(options.config.falseAlarmPeriods ?? 0);
    this.roundTrips = new RemoteRoundTrips(options.self.meta ?? empty, options.datacenterOf);
    const { self, config, incarnation = 1, versions = serfVersions } = options;
    check(options);
    this.config = config;
    this.handler = handler;
    this.delegate = delegate;
    this.random = options.random;
    this.slowdown = options.slowdown ?? noSlowdown;
    this.versions = versions;
    this.#keyring = options.keyring;
    this.store = options.cards ?? new MemberRecordPool();
    this.table = new MemberTable(this.store, options.random, options.expectedMembers ?? 16);
    // Broadcasts are keyed by name, so there is at most one per member.
    this.queue = new TransmitQueue(config.maxMembers);
    this.awareness = new Awareness(config.awarenessMax);
    const name = encodeUtf8(self.name);
    const card = this.store.hold(
      name,
      0,
      name.length,
      self.ip,
      self.port,
      self.meta ?? empty,
      versions,
      incarnation,
    );
    this.selfId = card.nameId;
    this.table.add(card);
  }

  /** The keys, if gossip is encrypted. */
  get keyring(): GossipKeyring | undefined {
    return this.#keyring?.primary === undefined ? undefined : this.#keyring;
  }

  /** True if gossip and suspicions slow down under overload, as they do in a large cluster. */
  get backsOff(): boolean {
    const { falseAlarmPeriods = 0, smallMembers } = this.config;
    return falseAlarmPeriods > 0 && this.table.size > smallMembers;
  }

  /** The encryption version that other members expect from this node. */
  get sealVersion(): 0 | 1 {
    return this.versions[2] === 1 ? 0 : 1;
  }

  /** Passes an event to the handler. Check `listening` first if the event is costly to create. */
  emit(event: SwimEvent): void {
    this.handler.event?.(event);
  }

  /** True if the handler receives events. */
  get listening(): boolean {
    return this.handler.event !== undefined;
  }

  /** Changes the local health score. */
  adjustHealth(delta: number): void {
    if (!this.awareness.apply(delta)) return;
    const { score } = this.awareness;
    if (score < poorHealthScore) this.poorHealthSinceMs = undefined;
    else this.poorHealthSinceMs ??= this.nowMs;
    if (this.listening) this.emit({ type: "health", score });
  }
}

/** The lowest local health score that counts as poor. */
const poorHealthScore = 2;

function noSlowdown(): number {
  return 1;
}

function check({ self, config, incarnation = 1 }: SwimOptions): void {
  const nameBytes = encodeUtf8(self.name).length;
  const rules: readonly (readonly [boolean, string])[] = [
    [
      nameBytes >= 1 && nameBytes <= maxNameBytes,
      `self.name must have 1 to ${maxNameBytes} bytes, not ${nameBytes}`,
    ],
    [isIp(self.ip), `self.ip must have 4 or 16 bytes, not ${self.ip.length}`],
    [
      Number.isInteger(self.port) && self.port >= 1 && self.port <= 0xffff,
      `self.port must be 1 to 65535, not ${self.port}`,
    ],
    [
      (self.meta?.length ?? 0) <= maxMetaBytes,
      `self.meta must have at most ${maxMetaBytes} bytes, not ${self.meta?.length}`,
    ],
    [
      Number.isInteger(incarnation) && incarnation >= 1 && incarnation <= 0xffffffff,
      `incarnation must be 1 to 2^32 - 1, not ${incarnation}`,
    ],
    [
      config.probeTimeoutMs > 0 && config.probeTimeoutMs < config.probeIntervalMs,
      `probeTimeoutMs (${config.probeTimeoutMs}) must be less than probeIntervalMs (${config.probeIntervalMs})`,
    ],
    [
      config.packetBytes >= 576 && config.packetBytes <= 65_507,
      `packetBytes must be 576 to 65507, not ${config.packetBytes}`,
    ],
    [config.gossipIntervalMs > 0, `gossipIntervalMs must be more than 0`],
    [config.awarenessMax >= 1, `awarenessMax must be at least 1, not ${config.awarenessMax}`],
  ];
  for (const [holds, message] of rules) if (!holds) throw new RangeError(message);
}

/**
 * The local health multiplier (Lifeguard section 4.1).
 *
 * The score starts at 0. Failed probes and refutations raise it, and answered probes lower it. It
 * scales the time that a probe is given, because a slow member sees all others as slow.
 */
export class Awareness {
  readonly #max: number;
  #score = 0;

  /** The score stays below `max`. */
  constructor(max: number) {
    this.#max = max;
  }

  /** 0 is healthy. */
  get score(): number {
    return this.#score;
  }

  /** Changes the score. Returns true if it changed. */
  apply(delta: number): boolean {
    const before = this.#score;
    this.#score = Math.min(Math.max(0, before + delta), this.#max - 1);
    return this.#score !== before;
  }

  /** Scales a duration by the score. */
  stretch(ms: number): number {
    return ms * (this.#score + 1);
  }
}
