/** The options, callbacks, errors and counters of a link machine, and its default limits. */
import type { MessageFields } from "../frame/prefix.ts";
import { messageTypes, type ResetCode } from "../frame/types.ts";
import type { HealthStatus } from "../health.ts";
import type { NodeDescription, Principal } from "../identity.ts";
import type {
  CompressionLevel,
  EncryptionLevel,
  Hello,
  LinkCapabilities,
  NegotiatedProfile,
  ProfileOverrides,
} from "../negotiation/mod.ts";

/** Why a link was refused before it was up. */
export type RefuseCode =
  | "version"
  | "cluster"
  | "identity"
  | "unauthenticated"
  | "removed"
  | "name_taken"
  | "node_type"
  | "self"
  | "wrong_node"
  | "duplicate"
  | "profile"
  | "transcript"
  | "full"
  | "shutting_down"
  | "not_admitted"
  | "protocol"
  | "timeout";

/** Why an established link closes. Only the machine itself uses `protocol` and `unhealthy`. */
export type GoodbyeCode =
  | "leaving"
  | "restarting"
  | "idle"
  | "superseded"
  | "recycled"
  | "shutting_down"
  | "removed"
  | "unauthenticated"
  | "protocol"
  | "unhealthy";

/** The lifecycle state of a link. */
export type LinkState = "handshake" | "up" | "draining" | "closed";

/** Why a link closed. */
export interface LinkCloseReason {
  /**
   * The category:
   *
   * - `goodbye`: graceful shutdown.
   * - `refused`: rejected in the handshake.
   * - `protocol`: a protocol violation.
   * - `timeout`: the handshake timed out.
   * - `unhealthy`: the peer was silent for too long, or nothing gets through.
   * - `transport`: the connection broke.
   */
  readonly kind: "goodbye" | "refused" | "protocol" | "timeout" | "unhealthy" | "transport";
  /**
   * A {@linkcode RefuseCode} or {@linkcode GoodbyeCode}; `transport` for a broken connection;
   * `bad_signature`, `bad_compression` or `validation` for those protocol violations. A newer peer
   * may send others.
   */
  readonly code: string;
  /** A one-sentence description. */
  readonly message: string;
  /** The side that closed the link. */
  readonly by: "us" | "peer";
  /** The generation from the peer's {@linkcode Refusal}. */
  readonly generation?: number;
}

/** The limits and timeouts of a link. */
export interface LinkLimits {
  /** The largest frame accepted, without its header. Default 16 MiB. */
  readonly maxFrameBytes: number;
  /** The largest frame accepted during the handshake. Default 64 KiB. */
  readonly maxHandshakeFrameBytes: number;
  /** Maximum exchanges in flight in each direction. Default 4096. */
  readonly maxExchanges: number;
  /**
   * Maximum total decompressed size of the peer's in-flight requests. One request is always
   * accepted. Default 256 MiB.
   */
  readonly maxRequestBytes?: number;
  /**
   * Maximum concurrent streams (exchanges with items) opened by each side, counted by the opener.
   * Default 100.
   */
  readonly maxStreams: number;
  /** The flow control window: unconsumed bytes in flight per stream. Default 256 KiB. */
  readonly streamWindowBytes: number;
  /** The high-water mark: queued bytes at which the link signals backpressure. Default 1 MiB. */
  readonly outputHighWaterBytes: number;
  /**
   * Queued bytes at which commands fail and a peer that does not read is disconnected. Default 40
   * MiB; at least two frames plus the high-water mark.
   */
  readonly maxOutputBytes: number;
  /**
   * Bytes written at a time, which bounds head-of-line blocking of urgent messages. 1 KiB to 256
   * KiB, default 64 KiB.
   */
  readonly sliceBytes: number;
  /** The minimum body size to compress, in bytes, if compression is on. Default 1024. */
  readonly compressionThresholdBytes: number;
  /** The handshake timeout, in ms. Default 5000. */
  readonly handshakeTimeoutMs: number;
  /** The ping interval of an idle link, in ms. Default 1000. */
  readonly pingIntervalMs: number;
  /**
   * If above `pingIntervalMs`, a link is dormant after ten such intervals without traffic. It then
   * pings only after this long without receiving anything, in ms; the acceptor a sixth sooner.
   * Default 0: it is never dormant.
   */
  readonly dormantPingIntervalMs?: number;
  /** The ping interval of a link that carried messages in the last second, in ms. Default 100. */
  readonly activePingIntervalMs: number;
  /** The ping timeout, in ms; extended if the measured round trip is longer. Default 500. */
  readonly pingTimeoutMs: number;
  /**
   * Consecutive missed pings that make a link unhealthy. It closes after ten times as long without
   * a frame. Default 3.
   */
  readonly failureThreshold: number;
  /** How long in-flight exchanges may take after a leaving node's goodbye, in ms. Default 5000. */
  readonly drainTimeoutMs: number;
}

/** The defaults of {@linkcode LinkLimits}. */
export const defaultLimits: Required<LinkLimits> = Object.freeze({
  maxFrameBytes: 16 * 1024 * 1024,
  maxHandshakeFrameBytes: 64 * 1024,
  maxExchanges: 4096,
  maxRequestBytes: 256 * 1024 * 1024,
  maxStreams: 100,
  streamWindowBytes: 256 * 1024,
  outputHighWaterBytes: 1024 * 1024,
  maxOutputBytes: 40 * 1024 * 1024,
  sliceBytes: 64 * 1024,
  compressionThresholdBytes: 1024,
  handshakeTimeoutMs: 5000,
  pingIntervalMs: 1000,
  dormantPingIntervalMs: 0,
  activePingIntervalMs: 100,
  pingTimeoutMs: 500,
  failureThreshold: 3,
  drainTimeoutMs: 5000,
});

/**
 * The compression of one link. Both methods are synchronous, and the machine sends pieces of at
 * most 256 KiB.
 */
export interface LinkCompression {
  /**
   * Returns the compressed bytes, or undefined if compression is not worthwhile. The next call may
   * overwrite them.
   * @param type the message type, as a hint: bodies of one type are usually alike.
   */
  compress(bytes: Uint8Array, type: number): Uint8Array | undefined;
  /**
   * Decompresses to exactly `size` bytes, which the next call may overwrite. It must stop as soon
   * as the output would exceed `size`, and may throw. Any other size closes the link as the peer's
   * fault.
   * @param algorithm the name of the algorithm, which changes only if the link renegotiates.
   */
  decompress(bytes: Uint8Array, size: number, algorithm?: string): Uint8Array;
  /** Applies a renegotiated algorithm and level to outgoing bodies. */
  use?(algorithm: string, level: CompressionLevel): void;
  /** The time spent compressing and decompressing since the first `use`, in ms. */
  readonly cpuMs?: number;
}

/** Signs and verifies the batches of a link with encryption level `high`. */
export interface LinkSigner {
  /** Returns a 64-byte signature and the certificate chain of its key, leaf first. */
  sign(
    bytes: Uint8Array,
  ): { readonly signature: Uint8Array; readonly chain: readonly Uint8Array[] };
  /** Returns why the proof is not a valid signature of `peer`, or undefined if it is. */
  verify(
    bytes: Uint8Array,
    proof: { readonly signature: Uint8Array; readonly chain: readonly Uint8Array[] },
    peer: NodeDescription,
  ): string | undefined;
}

/** The transport's authentication of the peer. `fiat` means unauthenticated. */
export type LinkAuthentication =
  | { readonly kind: "fiat" }
  | { readonly kind: "verified"; readonly principal: Principal }
  | { readonly kind: "rejected"; readonly reason: string };

/** A handshake refusal. */
export interface Refusal {
  /** The refusal code. */
  readonly code: RefuseCode;
  /** A one-sentence explanation for the peer's operator. */
  readonly message: string;
  /** With `duplicate`: the newer generation of the refused node that is known here. */
  readonly generation?: number;
}

/** Options for creating a link machine. */
export interface LinkOptions {
  /** Whether this end dialed or accepted the connection. */
  readonly role: "dialer" | "acceptor";
  /** This node's description. */
  readonly self: NodeDescription;
  /** The transport's authentication, against which the peer's hello is checked. */
  readonly authentication: LinkAuthentication;
  /** The encryption that the transport provides. */
  readonly encryption: EncryptionLevel | "none";
  /** The id of the node that was dialled, where it is known. */
  readonly expected?: string;
  /**
   * This link's index among the links between the two nodes, 0 to 63. The dialer's value applies.
   * Default 0.
   */
  readonly slot?: number;
  /** The capabilities to announce in the hello. List only those that work in this build. */
  readonly capabilities: LinkCapabilities;
  /** The profile overrides from `mycnet.profiles`. */
  readonly profiles: ProfileOverrides;
  /** Where this node listens, `scheme://host:port`; announced in hello. */
  readonly addresses: readonly string[];
  /** Where this node gossips, `host:port`; announced in hello. Absent: it does not, or not yet. */
  readonly gossip?: string | undefined;
  /** The ids of this node's seeds. The first 16 are announced in hello. */
  readonly seeds?: readonly string[] | undefined;
  /** Credentials from plugins for the peer's plugins, sent in the hello. Default: none. */
  readonly proofs?: Readonly<Record<string, string>> | undefined;
  /** Optional link features to offer in the hello. Default: none. */
  readonly extensions?: Readonly<Record<string, string>> | undefined;
  /** Signs for this node. Without it, links that require encryption level `high` are refused. */
  readonly signer?: LinkSigner | undefined;
  /**
   * Offers to renegotiate an adaptive profile on the live link. The compressor must then implement
   * `use`. Default false.
   */
  readonly renegotiates?: boolean;
  /** Where this node sees the other end, `host:port`; announced in hello. Absent: it has no IP address. */
  readonly seen?: string | undefined;
  /** 16 random bytes, new for each link. */
  readonly nonce: Uint8Array;
  /** Computes SHA-256. */
  digest(bytes: Uint8Array): Uint8Array;
  /** Overrides of {@linkcode defaultLimits}. */
  readonly limits?: Partial<LinkLimits>;
  /** Per-type message counters, shared by all links of a node. Default: private to this link. */
  readonly typeCounters?: TypeCounters;
  /**
   * Creates the link's compressor once it is up, if compression was negotiated. Without one, the
   * link neither sends nor accepts compressed bodies.
   */
  compression?(profile: NegotiatedProfile): LinkCompression | undefined;
  /**
   * Called between frames that arrived together. Return true to pause reading; see `handleBytes`.
   * Default: never.
   */
  enough?(): boolean;
  /**
   * Returns the factor, from 1, by which this process is slowed by a lack of CPU. It stretches the
   * checks, and the time after which a silent link is closed. Default: always 1.
   */
  slowdown?(): number;
  /** Returns for how long this process has been behind, in ms, for the pongs that pace calls. */
  readonly busyMs?: (() => number) | undefined;
  /**
   * Returns the time in ms. If given, output of low priority is paced by round trips, so that
   * other output does not wait behind it in the buffers of sockets and relays.
   */
  readonly pacingClock?: () => number;
  /**
   * If true, a request (other than an upload) is not delivered to the handler when its cancellation
   * arrives in the same `handleBytes` call. Default false.
   */
  readonly skipsCancelled?: boolean;
  /**
   * Returns true for a message or request that does not count as traffic, and so does not shorten
   * the ping interval. With this option, responses never count, and items are judged without
   * fields. Default: all messages count.
   */
  readonly isBackground?: (type: number, fields: MessageFields) => boolean;
  /**
   * The final admission check on an otherwise valid hello. Returns a refusal, or undefined to
   * admit.
   */
  admit?(hello: Hello): Refusal | undefined;
}

/**
 * A link machine's callbacks. They are synchronous and must not throw. Bytes are views that are
 * valid only during the call. Callbacks may call the machine's commands, but not `handleBytes`.
 *
 * `Owner` is the driver's per-exchange context. The machine takes it from `open`, or from the
 * return value of `request`, and passes it with each event of the exchange, which saves a lookup.
 */
export interface LinkHandler<Owner = undefined> {
  /** The handshake is done. */
  up(peer: NodeDescription, profile: NegotiatedProfile, hello: Hello): void;
  /** An adaptive link has new settings. Also called once before `up`, with the initial ones. */
  adapted?(profile: NegotiatedProfile): void;
  /** A one-way message arrived. */
  message(type: number, fields: MessageFields, body: Uint8Array): void;
  /**
   * A request arrived. Returns its owner, unless the exchange has already ended. With `upload`,
   * items follow until `end`.
   */
  request(
    stream: number,
    type: number,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
  ): Owner | undefined;
  /** The answer to our request; the exchange is over. */
  response(stream: number, fields: MessageFields, body: Uint8Array, owner: Owner): void;
  /** The error response to our request; the exchange is over. */
  failure(stream: number, fields: MessageFields, body: Uint8Array, owner: Owner): void;
  /** A stream item arrived. It uses flow control credit until that is granted back. */
  item(stream: number, body: Uint8Array, owner: Owner): void;
  /** No more items. The exchange itself is over with `response`, `failure` or `reset` only. */
  end(stream: number, owner: Owner): void;
  /** The exchange was aborted by the peer, or for a protocol or limit violation. */
  reset(stream: number, code: ResetCode, message: string, owner: Owner): void;
  /** A stream may send again after `item` returned false. */
  writable(stream: number, owner: Owner): void;
  /** The peer accepted our request and has no response yet. Peers need not send this. */
  accepted?(stream: number, owner: Owner): void;
  /** A delivery acknowledgement arrived (protocols/delivery). Opaque to the link. */
  ack(payload: Uint8Array): void;
  /**
   * The link's health changed. `degraded` means that a check was missed and the next is pending.
   */
  health(status: HealthStatus, reason?: string): void;
  /** Reports a check's round-trip time in ms, or undefined if it timed out. */
  checked?(tookMs: number | undefined): void;
  /** The peer has answered `LinkMachine.pingBehindCalls`, and has been behind for `busyMs`. */
  callsRead?(id: number, busyMs: number): void;
  /**
   * The peer sent a goodbye. The link is draining: finish in-flight exchanges and open no new ones.
   */
  goodbye(code: string, message: string): void;
  /**
   * The link closed with this exchange in flight. Called once for each, before `closed`.
   * @param sent false if the request was still queued, so none of it was sent.
   */
  lost(stream: number, sent: boolean, reason: LinkCloseReason, owner: Owner): void;
  /** The link closed. Called once; flush the output, then close the connection. */
  closed(reason: LinkCloseReason): void;
}

/** Why a command failed. */
export type LinkErrorCode = "overloaded" | "closed" | "too_large" | "invalid";

/** Thrown when the machine rejects a command. Its state is unchanged. */
export class LinkError extends Error {
  /**
   * `overloaded`: a limit was reached. `closed`: the link is not up. `too_large`: above the peer's
   * limit. `invalid`: a field is out of range.
   */
  readonly code: LinkErrorCode;

  /** Creates the error. */
  constructor(code: LinkErrorCode, message: string) {
    super(message);
    this.name = "LinkError";
    this.code = code;
  }
}

/** A link's traffic counters. Bytes include headers. */
export interface LinkCounters {
  /** Message frames sent, including requests, responses and items. */
  messagesSent: number;
  /** Message frames received. */
  messagesReceived: number;
  /** Messages by type; usually shared with other links. */
  readonly types: TypeCounters;
  /** Bytes taken for writing, including control frames. */
  bytesSent: number;
  /** Bytes received, including control frames. */
  bytesReceived: number;
  /** Responses and items for exchanges that had already ended. */
  late: number;
}

const names: readonly string[] = ["other", ...Object.keys(messageTypes)];
// Covers all 16-bit types, so that a lookup needs no bounds check.
const slots: Uint8Array = new Uint8Array(0x1_0000);
for (const [at, type] of Object.values(messageTypes).entries()) slots[type] = at + 1;

/** How many slots there are: one for each registered type, and `other`. */
export const typeSlots: number = names.length;

/** The slot of a type, 0 to {@linkcode typeSlots} - 1; 0 for one that is not registered. */
export function typeSlot(type: number): number {
  return slots[type & 0xffff]!;
}

/** The name of a slot's type, or `other`. */
export function typeSlotName(slot: number): string {
  return names[slot] ?? "other";
}

/**
 * Counts the messages that a node has sent and received, by type.
 *
 * Each registered type has a slot. Unknown types share slot 0 (`other`), so a peer that invents
 * types costs no memory. Counting does not allocate. All links of a node share one instance.
 */
export class TypeCounters {
  readonly #sent: Float64Array = new Float64Array(typeSlots);
  readonly #received: Float64Array = new Float64Array(typeSlots);

  /** Counts a queued message of this type. */
  sent(type: number): void {
    this.#sent[typeSlot(type)]!++;
  }

  /** Counts a received message of this type. */
  received(type: number): void {
    this.#received[typeSlot(type)]!++;
  }

  /** Returns the counts of one direction by type name, omitting types never seen. */
  counts(way: "sent" | "received"): [name: string, count: number][] {
    const all = way === "sent" ? this.#sent : this.#received;
    const found: [string, number][] = [];
    for (const [slot, count] of all.entries()) {
      if (count > 0) found.push([typeSlotName(slot), count]);
    }
    return found;
  }
}
