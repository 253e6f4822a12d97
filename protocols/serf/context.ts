/** The public types of a Serf machine, and the context that its components share. */
import { RateLimiter } from "../balancing/rates.ts";
import { retransmitLimit } from "../swim/config.ts";
import type { Swim } from "../swim/machine.ts";
import type { MemberState } from "../swim/table.ts";
import { TransmitQueue } from "../swim/transmit_queue.ts";
import type { Versions } from "../swim/wire/messages.ts";
import { MsgpackWriter } from "../swim/wire/msgpack.ts";
import { utf8Length } from "../utf8.ts";
import { checkSerfConfig, type SerfConfig, serfDefaults } from "./config.ts";
import { maxNodeNameBytes, type Tags } from "./wire/messages.ts";

/** A member's Serf status. `leaving` means that a leave intent was broadcast by it or for it. */
export type SerfStatus = "alive" | "leaving" | "left" | "failed";

/** An immutable snapshot of a member in the local view. */
export interface SerfMember {
  /** The member's name, unique in the cluster. */
  readonly name: string;
  /** The gossip address, `host:port`. */
  readonly address: string;
  /** The IP address, 4 or 16 bytes. Do not modify it. */
  readonly ip: Uint8Array;
  /** The UDP and TCP port. */
  readonly port: number;
  /** The member's tags, in an object without a prototype. */
  readonly tags: Tags;
  /** The Serf status. */
  readonly status: SerfStatus;
  /**
   * The SWIM state, which includes `suspect`. A leaving member is still alive; a failed one is
   * dead.
   */
  readonly state: MemberState;
  /** The SWIM incarnation number as of the last reported change. */
  readonly incarnation: number;
  /** The supported protocol versions. */
  readonly versions: Versions;
  /** The Lamport time of the newest intent about it. */
  readonly statusTime: number;
  /** When `state` changed last, in the clock of `nowMs`. */
  readonly sinceMs: number;
}

/** A member's tags and the incarnation at which it announced them. */
export type SerfWord = Pick<SerfMember, "tags" | "incarnation"> & Partial<Pick<SerfMember, "name">>;

/**
 * The keyring that Serf's key queries modify, such as a `GossipKeyring`. If a method throws, its
 * error message becomes the response.
 */
export interface SerfKeyring {
  /** The keys, primary first. Empty if gossip is not encrypted. */
  readonly keys: readonly Uint8Array[];
  /** Installs a key. */
  add(key: Uint8Array): boolean;
  /** Makes an installed key the primary one; false if it is not installed. */
  use(key: Uint8Array): boolean;
  /** Removes a key; false if it is not installed or the primary one. */
  remove(key: Uint8Array): boolean;
}

/** Persisted Lamport clocks; see {@linkcode SerfOptions}. */
export interface SerfClocks {
  /** The Lamport time of intents. */
  readonly member: number;
  /** The Lamport time of user events. */
  readonly event: number;
  /** The Lamport time of queries. */
  readonly query: number;
}

/** Options for creating a Serf machine. */
export interface SerfOptions {
  /** This node's name: the same as the SWIM machine's. */
  readonly name: string;
  /** This node's tags. @default {} */
  readonly tags?: Tags;
  /** The configuration. Default: {@linkcode serfDefaults}. */
  readonly config?: SerfConfig;
  /** Returns a number in [0, 1). Need not be cryptographically secure. */
  random(): number;
  /** The keyring that key queries modify. If absent, they are rejected, as without encryption. */
  readonly keyring?: SerfKeyring;
  /** The clocks of a previous run, so that its events and queries are not delivered again. */
  readonly clocks?: SerfClocks;
  /**
   * Ignores the events from before this node became a member, even if another member contacts it
   * first. Otherwise only its own joins ignore them. @default false
   */
  readonly skipsOldEvents?: boolean;
}

/** The type of a member event. */
export type SerfMemberChange =
  | "joined"
  | "left"
  | "failed"
  /** The member was suspect or had failed, and is alive again. */
  | "recovered"
  | "suspected"
  | "updated"
  | "reaped";

/** An event from a Serf machine. */
export type SerfEvent =
  | { readonly type: SerfMemberChange; readonly member: SerfMember }
  /** A member, possibly this node, sent a user event. */
  | {
    readonly type: "user_event";
    readonly name: string;
    /** The payload. Do not modify it: the machine retains it. */
    readonly payload: Uint8Array;
    /** Lamport time. */
    readonly time: number;
    readonly coalesce: boolean;
  }
  /** A member, possibly this node, sent a query. */
  | { readonly type: "query"; readonly query: SerfQuery }
  /** A query changed the keys: persist them. */
  | {
    readonly type: "keyring";
    readonly operation: "install" | "use" | "remove";
    /** The keys, primary first. */
    readonly keys: readonly Uint8Array[];
  }
  /** Another node uses this node's name, at `address`. */
  | { readonly type: "conflict"; readonly address: string }
  /**
   * The vote on this node's name has ended. With `lost`, the majority knows the other node, so this
   * node should stop without announcing a leave. With `undecided`, no member answered.
   */
  | {
    readonly type: "conflict_resolved";
    readonly outcome: "kept" | "lost" | "undecided";
    readonly votes: number;
    readonly forUs: number;
  }
  /** Leaving began, or is complete: the sockets may be closed. */
  | { readonly type: "status"; readonly status: "leaving" | "left" };

/** The result of responding to a query. */
export type RespondResult =
  | "sent"
  /** The deadline has passed. */
  | "late"
  /** A response was already sent. */
  | "twice"
  /** Above `maxResponseBytes`. */
  | "too_large"
  /** The sender of the query is not a member, or the rate limit was reached. */
  | "refused";

/** An incoming query. */
export interface SerfQuery {
  /** The query name. */
  readonly name: string;
  /** The payload. Do not modify it. */
  readonly payload: Uint8Array;
  /** Lamport time. */
  readonly time: number;
  /** The member that sent the query. */
  readonly from: string;
  /** The response deadline, on the clock of `nowMs`. */
  readonly deadlineMs: number;
  /** Sends the response. Only one is allowed. */
  respond(payload: Uint8Array, nowMs: number): RespondResult;
}

/** A query to send. */
export interface SerfQueryRequest {
  /** The query name. The prefix `_serf_` is reserved for internal queries. */
  readonly name: string;
  /** The payload. The whole query must fit in `maxQueryBytes`. Default: empty. */
  readonly payload?: Uint8Array;
  /** Only these members. */
  readonly nodes?: readonly string[];
  /** Only members whose tags match these regular expressions; see {@linkcode Regexp}. */
  readonly tags?: Readonly<Record<string, string>>;
  /** Ask for acknowledgements too. Default false. */
  readonly ack?: boolean;
  /** The number of other members that also relay each response, 0 to 255. Default 0. */
  readonly relayFactor?: number;
  /** The timeout in ms. Default: scaled by cluster size, as in Serf. */
  readonly timeoutMs?: number;
}

/** The outcome of a query. */
export interface SerfQuerySummary {
  /** Members that were expected to answer when it was sent. */
  readonly expected: number;
  /** Members that acknowledged. */
  readonly acks: number;
  /** Members that answered. */
  readonly responses: number;
}

/** Query callbacks. They are synchronous, must not throw, and may run before `query` returns. */
export interface SerfQueryListener {
  /** A member acknowledged the query. */
  ack?(from: string): void;
  /** A member responded. The listener owns the bytes. */
  response?(from: string, payload: Uint8Array): void;
  /** Called when all members have answered or the query has timed out. */
  done?(summary: SerfQuerySummary): void;
}

/** An open query. */
export interface SerfQueryHandle {
  /** Lamport time. */
  readonly time: number;
  /** The query's deadline, on the clock of `nowMs`. */
  readonly deadlineMs: number;
  /** Closes the query early. The listener is not called again. */
  close(): void;
}

/** The result of a gossip key operation. */
export interface SerfKeyReply {
  /** Members that were asked. */
  readonly members: number;
  /** Members that answered. */
  readonly replies: number;
  /** Error messages by member. Serf agents may also add informational messages. */
  readonly failures: Readonly<Record<string, string>>;
  /** Keys (base64) and how many members hold each; for `list` only. */
  readonly keys: Readonly<Record<string, number>>;
  /** Primary keys (base64) and how many members use each; only for `list`, from newer agents. */
  readonly primaryKeys: Readonly<Record<string, number>>;
}

/** The result of a join. */
export interface SerfJoinReply {
  /** Addresses that answered. */
  readonly contacted: number;
  /** Errors by address, for those that failed. */
  readonly errors: Readonly<Record<string, string>>;
}

/**
 * A Serf machine's callbacks. They are synchronous, must not throw, and may call the machine's
 * commands and getters.
 */
export interface SerfHandler {
  /** Receives events. */
  event(event: SerfEvent): void;
  /**
   * Filters new members. Returns a reason to reject one, or undefined. With `merge`, a reason
   * rejects the whole push/pull, which keeps clusters apart.
   */
  admit?(
    member: { readonly name: string; readonly address: string; readonly tags: Tags },
    merge: boolean,
  ): string | undefined;
  /**
   * Resolves an address conflict, as in the SWIM delegate: whether `other` is newer than `known`.
   */
  succeeds?(other: SerfWord, known: SerfWord): boolean | undefined;
  /** A member has answered a direct probe. */
  answered?(name: string, nowMs: number): void;
}

/** A Serf machine's counters since its creation. */
export class SerfCounters {
  /** User messages received, push/pulls not counted. */
  messages = 0;
  /** User events received that were new. */
  events = 0;
  /** Queries received that were new. */
  queries = 0;
  /** Acknowledgements and answers to open queries. */
  replies = 0;
  /** Acks and responses that were duplicates or matched no query. */
  strayReplies = 0;
  /** Events and queries too old to tell whether they are new. */
  old = 0;
  /** Messages that could not be read. */
  malformed = 0;
  /** Messages of a kind that is not known. */
  unknown = 0;
  /** Lamport times rejected as too far ahead. */
  clockJumps = 0;
  /** Queries with invalid, unsupported or too expensive filters. */
  filtersRefused = 0;
  /** Responses and relays addressed to non-members. */
  strangers = 0;
  /** Responses and relays over the rate limit. */
  limited = 0;
  /** Acks with an invalid coordinate or round-trip time. */
  coordinatesRefused = 0;
  /** Leave intents about this node that it refuted. */
  refutations = 0;
  /** Attempts to reach failed members. */
  reconnects = 0;
}

/** Thrown when a command is rejected. The state is unchanged. */
export class SerfError extends Error {
  /** The error code. */
  readonly code: "leaving" | "too_large" | "bad_filter" | "too_many_queries" | "bad_name";

  /** Creates the error. */
  constructor(code: SerfError["code"], message: string) {
    super(message);
    this.name = "SerfError";
    this.code = code;
  }
}

/** The maximum broadcasts per packet. A memberlist compound message has a one-byte count. */
const maxPerPacket = 64;

/**
 * The state that the components of one machine share: configuration, counters and broadcast queues.
 */
export class Context {
  readonly config: SerfConfig;
  readonly handler: SerfHandler;
  readonly name: string;
  readonly random: () => number;
  readonly keyring: SerfKeyring | undefined;
  readonly writer: MsgpackWriter = new MsgpackWriter();
  readonly counters: SerfCounters = new SerfCounters();
  /** The broadcast queues, in order of priority. */
  readonly queues: Readonly<Record<"intents" | "queries" | "events", TransmitQueue>>;
  /** The current time on the driver's clock, set by `enter`. */
  nowMs = 0;
  #swim: Swim | undefined;
  readonly #limiter: RateLimiter;

  /** @throws {RangeError} naming what is out of range. */
  constructor(options: SerfOptions, handler: SerfHandler) {
    this.config = options.config ?? serfDefaults;
    checkSerfConfig(this.config);
    const length = utf8Length(options.name);
    if (length < 1 || length > maxNodeNameBytes) {
      throw new RangeError(`name must have 1 to ${maxNodeNameBytes} bytes, not ${length}`);
    }
    this.handler = handler;
    this.name = options.name;
    this.random = options.random;
    this.keyring = options.keyring;
    const { maxQueue } = this.config;
    this.queues = {
      intents: new TransmitQueue(maxQueue),
      queries: new TransmitQueue(maxQueue),
      events: new TransmitQueue(maxQueue),
    };
    const perSecond = this.config.maxRelaysPerSecond;
    this.#limiter = new RateLimiter({ perSecond });
  }

  /**
   * The underlying SWIM machine.
   * @throws {TypeError} before `start`.
   */
  get swim(): Swim {
    if (this.#swim === undefined) throw new TypeError("call start(swim, nowMs) first");
    return this.#swim;
  }

  set swim(swim: Swim) {
    this.#swim = swim;
  }

  /** True once the SWIM machine is attached. */
  get started(): boolean {
    return this.#swim !== undefined;
  }

  /** Advances the clock. Called by every entry point that takes `nowMs`. */
  enter(nowMs: number): void {
    if (nowMs > this.nowMs) this.nowMs = nowMs;
  }

  /** Passes an event to the handler. */
  emit(event: SerfEvent): void {
    this.handler.event(event);
  }

  /** Queues a broadcast without copying it. For `done`, see {@linkcode TransmitQueue.add}. */
  broadcast(kind: keyof Context["queues"], bytes: Uint8Array, done?: () => void): void {
    this.queues[kind].add(bytes, undefined, done);
    this.swim.wake(this.nowMs);
  }

  /** Queues a copy of another member's broadcast, unless it is too large for a packet. */
  rebroadcast(kind: keyof Context["queues"], bytes: Uint8Array): void {
    if (bytes.length <= this.config.maxRumourBytes) this.queues[kind].add(bytes.slice());
  }

  /** The number of queued broadcasts. */
  get queued(): number {
    return this.queues.intents.size + this.queues.queries.size + this.queues.events.size;
  }

  /** Takes the broadcasts for one packet. */
  takeBroadcasts(overhead: number, limit: number, members: number): Uint8Array[] {
    const broadcasts: Uint8Array[] = [];
    const times = retransmitLimit(this.config.retransmitMult, members);
    let free = limit;
    for (const queue of [this.queues.intents, this.queues.queries, this.queues.events]) {
      if (free <= overhead || broadcasts.length >= maxPerPacket) break;
      free -= queue.take(free, overhead, times, broadcasts, maxPerPacket - broadcasts.length);
    }
    return broadcasts;
  }

  /**
   * Takes a token from the rate limit on packets sent at others' request. Returns false if none is
   * left.
   */
  afford(): boolean {
    if (this.#limiter.take("anybody", this.nowMs) === 0) return true;
    this.counters.limited++;
    return false;
  }
}
