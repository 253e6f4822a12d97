/**
 * Peers and links: the connected nodes, and how to send to them.
 *
 * A *link* is one transport connection (one handshake, one frame stream). A *peer* (a node id and
 * its generation) has a set of links. This layer hides transports and the wire format from the
 * messenger and services.
 */
import { type Capability, capability, type Slot, slot } from "../kernel/plugin.ts";
import { type Topic, topic } from "../kernel/host.ts";
import type { HealthStatus } from "./telemetry.ts";
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { NegotiatedProfile } from "@mycnet/protocols/negotiation";
import type { MessageFields, Priority, ResetCode } from "@mycnet/protocols/frame";

/** A member's state. Without a membership plugin: alive while linked or configured, dead after losing the last link. */
export type NodeState = "alive" | "suspect" | "dead" | "left" | "joining";

/** The source of member states, which takes precedence over the state of links. */
export interface MemberStates {
  /** Returns a node's state, or undefined for an unknown node. */
  stateOf(id: string): NodeState | undefined;
  /** Returns a node's phi accrual suspicion level (`@mycnet/protocols/phi`), if known. */
  phi(id: string): number | undefined;
  /** Reports that a node cannot be linked. It is probed soon, and suspected if unreachable. */
  doubt(id: string): void;
}

/** The slot to which a membership plugin contributes member states. */
export const memberStates: Slot<MemberStates> = slot("peers.member_states");

/** This node's gossip address. */
export interface GossipAddress {
  /** The advertised `host:port`; never a wildcard. */
  readonly address: string;
}

/**
 * The slot for this node's gossip address; the first contribution is used. New links send it to the
 * peer in the handshake. See {@linkcode PeerInfo.gossipAddress}.
 */
export const announcedGossip: Slot<GossipAddress> = slot("peers.announced_gossip");

/** The status and statistics of one link. */
export interface LinkInfo {
  /** The link id, unique within the process. */
  readonly id: string;
  /** The transport's instance id. */
  readonly transport: string;
  /** The local address of the connection. */
  readonly localAddress: string;
  /** The remote address of the connection. */
  readonly remoteAddress: string;
  /** The id of the relay node. Absent for a direct link. */
  readonly via?: string;
  /** Whether this node dialled or accepted the link. */
  readonly direction: "dialled" | "accepted";
  /** The link's state. `draining`: it finishes in-flight work and accepts nothing new. */
  readonly state: "opening" | "up" | "draining" | "closed";
  /** The health by pings: `degraded` while a pong is overdue, `unhealthy` after several. */
  readonly health: HealthStatus;
  /** Smoothed round-trip time in milliseconds (RFC 6298's estimator); undefined before the first pong. */
  readonly roundTripMs: number | undefined;
  /** The requested link profile and the one that both ends negotiated. */
  readonly profile: NegotiatedProfile;
  /** Compression statistics of outgoing data. Absent if compression is off. */
  readonly compression?: {
    /** The current zstd level. */
    readonly level: number;
    /** The size of compressed payloads before compression, in bytes. */
    readonly bytesBefore: number;
    /** Their size after compression, in bytes. */
    readonly bytesAfter: number;
  };
  /** When the link came up, in wall-clock ms. */
  readonly since: number;
  /** Bytes sent since the link was opened, including framing and the handshake. */
  readonly bytesSent: number;
  /** Bytes received since the link was opened. */
  readonly bytesReceived: number;
  /** Messages sent since the link was opened. */
  readonly messagesSent: number;
  /** Messages received since the link was opened. */
  readonly messagesReceived: number;
  /** The number of in-flight requests and streams. */
  readonly exchanges: number;
}

/**
 * A node's health statistics, from the last 100 checks of this node's links to it
 * (`@mycnet/protocols/health`).
 */
export interface HealthStatistics {
  /** The status. Degraded nodes get half their calls; unhealthy ones are a last resort. */
  readonly health: HealthStatus;
  /** Why the node is not healthy. */
  readonly reason?: string | undefined;
  /** An overall score from 0 (unhealthy) to 1 (always responds immediately). */
  readonly quality: number;
  /** The smoothed response time in ms. Absent before the first response. */
  readonly latencyMs?: number | undefined;
  /** The mean response time of the last 100 checks, in ms. */
  readonly averageMs?: number | undefined;
  /** The 99th percentile response time of the last 100 checks, in ms. */
  readonly p99Ms?: number | undefined;
  /** The fraction of the last 100 checks that timed out, 0 to 1. */
  readonly loss: number;
  /** The recently observed throughput of its links in bytes per second; 0 if unknown. */
  readonly bandwidth: number;
  /** The gossip suspicion level (phi) of a node without a link. Up to 1 is normal. */
  readonly phi?: number | undefined;
}

/** One path to a peer: a transport, a remote address and possibly a relay. */
export interface PathInfo {
  /** The transport's instance id. */
  readonly transport: string;
  /** The local address. Absent until the path has been connected. */
  readonly localAddress?: string | undefined;
  /** The remote address. */
  readonly remoteAddress: string;
  /** The id of the relay node. Absent for a direct path. */
  readonly via?: string | undefined;
  /** `active` carries links, `standby` is ready to, `recovering` answers again after a failure. */
  readonly state: "active" | "standby" | "recovering" | "failed";
  /** The smoothed round-trip time in ms. Absent before the first measurement. */
  readonly roundTripMs?: number | undefined;
  /** The fraction of recent probes that were lost or late, 0 to 1. */
  readonly loss: number;
  /** The measured bandwidth in bytes per second. Absent before the first measurement. */
  readonly bandwidth?: number | undefined;
  /** The number of links that the path carries. */
  readonly links: number;
  /** Why the path is or is not in use, in plain English. */
  readonly reason: string;
}

/** The status of one peer. */
export interface PeerInfo extends NodeDescription {
  /** The number of the peer's release at its last handshake. Absent if it was never linked. */
  readonly release?: number | undefined;
  /** The tags in the peer's certificate, which policies match. Absent if none is known. */
  readonly certificateTags?: Readonly<Record<string, string>> | undefined;
  /** The peer's membership state. */
  readonly state: NodeState;
  /** The peer's health status, derived from `vitals`. */
  readonly health: HealthStatus;
  /** The peer's health statistics. Absent if it was never linked. */
  readonly vitals?: HealthStatistics;
  /** The peer's addresses as `scheme://host:port`, most promising first. */
  readonly addresses: readonly string[];
  /** The gossip address from its last handshake, `host:port`. Absent if it sent none. */
  readonly gossipAddress?: string;
  /** The links to the peer that are open or opening. */
  readonly links: readonly LinkInfo[];
  /** The measured paths to the peer. Absent if there is only one, or no recent traffic. */
  readonly paths?: readonly PathInfo[];
  /** When the peer was last heard from, in wall-clock ms. */
  readonly lastSeen: number;
}

/** Callbacks of an outgoing exchange. They must not throw. Bytes are valid only during the call. */
export interface ExchangeHandlers {
  /** Called for each item of the peer's stream. It uses credit until returned with `grant`. */
  item(body: Uint8Array): void;
  /** Called when the peer's stream has ended. */
  end(): void;
  /** Called when credit is available again after `item` returned false. */
  writable(): void;
  /** Called if the peer reports that it has started on the request but has no response yet. */
  accepted?(): void;
  /**
   * Called when the peer stops responding, because it is busy or dead. It gets no new work until it
   * responds again. The exchange stays open.
   */
  silent?(): void;
  /** True if the response is a stream. The exchange then counts as a stream from the start. */
  readonly streaming?: boolean;
  /** Called with the response, which ends the exchange. */
  response(fields: MessageFields, body: Uint8Array): void;
  /** Called with the peer's error, as encoded by the frame type's handler. Ends the exchange. */
  failure(fields: MessageFields, body: Uint8Array): void;
  /**
   * Called when the exchange ends without a response: the peer reset it, or the link was lost.
   * `sent` is true if any of its bytes may have left this process.
   */
  closed(
    reason: {
      readonly code: ResetCode | "link_lost";
      readonly message: string;
      readonly sent: boolean;
    },
  ): void;
}

/** An in-flight request or stream. Its methods do nothing after it has ended. */
export interface Exchange {
  /** The link that carries the exchange. */
  readonly link: PeerLink;
  /**
   * Sends an item. False means that it was queued, but the caller must wait for `writable`.
   * @param given see {@linkcode PeerLink.send}.
   * @throws `overloaded` without credit; `too_large`.
   */
  item(body: Uint8Array, given?: boolean): boolean;
  /** Ends this side's stream. */
  end(): void;
  /** Returns credit for `bytes` of consumed items. An empty item counts as 1, so 0 returns 1. */
  grant(bytes: number): void;
  /**
   * Enlarges the receive window by `bytes` for the lifetime of this exchange. It trades memory for
   * throughput.
   */
  widen(bytes: number): void;
  /** Cancels the exchange. The peer's `closed` callback gets this code. */
  reset(code: ResetCode, message?: string): void;
}

/** An exchange that the peer opened. */
export interface IncomingExchange extends Exchange {
  /** Sends the response and ends the exchange. False: it was queued, but the link is full. */
  respond(body: Uint8Array, fields?: MessageFields): boolean;
  /** Sends an error and ends the exchange. */
  fail(body: Uint8Array, fields?: MessageFields): void;
  /** Tells the peer that its request is being served, for responses that may take long. */
  accept(): void;
}

/** Callbacks of an incoming exchange. */
export type IncomingHandlers = Pick<ExchangeHandlers, "item" | "end" | "writable" | "closed">;

/** A call that waits at a {@linkcode CallGate}. One of its functions is called, unless it leaves. */
export interface GatedCall {
  /** For whom a gateway makes the call. Clients take turns. */
  readonly client: string | undefined;
  /** The time until its deadline, in ms. */
  readonly leftMs: number;
  /** The size of an answer that waits in memory. An answer never leaves by itself. */
  readonly heldBytes?: number;
  /** Its turn has come, or the link has failed. The gate is open until it returns. */
  resume(): void;
  /** It has waited too long. */
  refuse(): void;
}

/** Holds calls and their answers back while a link's send queue does not drain. */
export interface CallGate {
  /** True if a call may be sent now. */
  readonly isOpen: boolean;
  /** Counts a call or answer that has just been queued on the link. */
  sent(bodyBytes: number): void;
  /** Queues a call while the gate is not open. Disposing of the result takes the call out. */
  wait(call: GatedCall): Disposable;
}

/** A link (a connection between two nodes), as used by the messenger and services. */
export interface PeerLink {
  /** The link id, unique within this node. */
  readonly id: string;
  /** The remote node, as identified by the handshake. */
  readonly peer: NodeDescription;
  /** The peer's labels from its certificate; self-reported if nodes are unauthenticated. */
  readonly tags: Readonly<Record<string, string>>;
  /** The link's status and statistics. */
  readonly info: LinkInfo;
  /** The `roundTripMs` of `info`, for a caller that needs none of the other statistics. */
  readonly roundTripMs?: number | undefined;
  /** True while the link accepts new messages: it is up, not draining and not unhealthy. */
  readonly usable: boolean;
  /** True while the send queue is full. Await `writable` before queuing more. */
  readonly full: boolean;
  /** True while little of a priority is queued. The link then takes more of it, even if it is full. */
  hasRoom?(priority: Priority): boolean;
  /** Like `hasRoom`, for one-way messages. Requests and answers cannot take their share. */
  takesMessage?(priority: Priority): boolean;
  /** The bytes of low priority that may be in flight. Further ones wait in the send queue. */
  readonly lowWindowBytes?: number | undefined;
  /** True while senders wait for room for a priority. */
  hasWaiters?(priority: Priority): boolean;
  /** Returns the gate that lets only as many calls of a priority pass as the link can carry. */
  gate?(priority: Priority): CallGate;
  /** Like `gate`, for answers. */
  answerGate?(priority: Priority): CallGate;
  /** True while the link is at its limit of outgoing streams. Further ones are rejected. */
  readonly crowded: boolean;
  /**
   * Set after a stall, while incoming requests may already have been cancelled by their sender.
   * `done` resolves once all such cancellations have arrived, or the link has closed.
   */
  readonly catchingUp?: { readonly silenceMs: number; readonly done: Promise<void> } | undefined;
  /**
   * Sends a one-way message. False means that it was queued, but the link is now full: await
   * `writable` before the next.
   * @param given transfers ownership of the body, which must not be modified again. Bodies of 16
   * KiB or more are then not copied. Default false.
   */
  send(type: number, fields: MessageFields, body: Uint8Array, given?: boolean): boolean;
  /**
   * Opens an exchange: a request, or with `upload` a request followed by items.
   * @throws `overloaded` if the link is at its limit of exchanges; `unavailable` if it is closed.
   */
  open(
    type: number,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
    handlers: ExchangeHandlers,
  ): Exchange;
  /**
   * Resolves when the send queue has room. Rejects if the link closes or the signal aborts.
   * @param heldBytes memory that the caller holds while waiting, e.g. a response. If the total of
   * all waiters exceeds the link's `maxOutputBytes`, this rejects with `overloaded`. Default 0.
   * @param priority makes it wait for `takesMessage` instead.
   */
  writable(signal?: AbortSignal, heldBytes?: number, priority?: Priority): Promise<void>;
  /** Sends a delivery acknowledgement. It is dropped if the link is closed; delivery repeats it. */
  ack(payload: Uint8Array): void;
  /** Says goodbye, finishes in-flight work (for at most `drainTimeoutMs`), then closes. */
  drain(reason: string): Promise<void>;
  /** Resolves once the connection is closed. Absent if the link has no connection. */
  readonly gone?: Promise<void>;
}

/**
 * A link owned by the plugin that dialled it; see {@linkcode Peers.dialPrivate}. It never skips a
 * message: one that is denied by policy or has no handler closes the link.
 */
export interface PrivateLink extends PeerLink {
  /** Resolves once its connection is closed. */
  readonly gone: Promise<void>;
  /** Closes the link immediately and discards queued data. */
  destroy(reason: string): Promise<void>;
}

/** Callbacks for one frame type. They must not throw. Bytes are valid only during the call. */
export interface MessageHandler {
  /** Handles a one-way message. */
  message?(link: PeerLink, fields: MessageFields, body: Uint8Array, type: number): void;
  /** Handles a request. Return undefined if it was answered or failed synchronously. */
  request?(
    exchange: IncomingExchange,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
  ): IncomingHandlers | undefined;
}

/**
 * A pseudo frame type whose handler exclusively receives every sequenced message of any type. The
 * handler must check the policy itself, because it has to acknowledge each message.
 */
export const sequencedMessages = 0;

/** Information about a node that is not linked yet. */
export interface PeerHint {
  /** The node's addresses, each `scheme://host:port` or `host:port`. */
  readonly addresses: readonly string[];
  /** The node id, if known. Otherwise it is learned in the handshake. */
  readonly id?: string;
  /** The source's description of the node, shown until a handshake replaces it. */
  readonly about?: Partial<
    Pick<NodeDescription, "type" | "datacenter" | "rack" | "capacity" | "version">
  >;
  /** The source of the hint, e.g. `"static"`. A hint stays until its source withdraws it. */
  readonly source: string;
  /** Keeps a permanent link to the node, as for a static seed, instead of dialling on demand. */
  readonly keep: boolean;
}

/**
 * The purpose of a link, which determines the link that is chosen.
 * - `ordered`: ordered messages. The same link for as long as it is usable.
 * - `spread`: a request. The link with the least work in flight.
 * - `bulk`: a byte stream. A separate link if there are several.
 * - `stream`: a streaming request. Like `spread`, preferring a link with room for another stream.
 */
export type LinkUse = "ordered" | "spread" | "bulk" | "stream";

/** The peers of this node. */
export interface Peers {
  /**
   * This node's advertised addresses as `scheme://host:port`, most reliable first. Empty if it only
   * dials. {@linkcode addressesChanged} reports possible changes.
   */
  readonly addresses: readonly string[];
  /**
   * Returns the `ip:port` to advertise for a local port that does not carry links. The result may
   * change after {@linkcode addressesChanged}.
   * @param bound the port's bind address; a wildcard host means every interface.
   * @param advertised the configured address, if any. Port 0 means the bound port.
   * @throws `address_invalid` if `advertised` is a wildcard, or the bound name does not resolve.
   */
  literalAddress(bound: string, advertised?: string): Promise<string>;
  /** Lists all known peers, sorted by id and excluding this node. */
  list(): readonly PeerInfo[];
  /** Returns the ids of the other known cluster members, linked or not. */
  ids(): readonly string[];
  /**
   * True if a node is known to have left for good, or to have been removed. One that has only
   * stopped has the state `left` too. Optional so that older implementations type-check.
   */
  hasLeft(id: string): boolean;
  /** Returns the peer with this id, if known. */
  get(id: string): PeerInfo | undefined;
  /**
   * Returns any node's health statistics, more cheaply than `get`. Undefined if never linked. A
   * node always supplies this method; it is optional so that older implementations type-check.
   */
  healthStatistics(id: string): HealthStatistics | undefined;
  /**
   * Returns the best usable link to a peer, or undefined. For this node's own id there is always an
   * in-process loopback link, for which {@linkcode linkUp} is not emitted.
   * @param use the purpose of the link. Default `ordered`.
   */
  link(id: string, use?: LinkUse): PeerLink | undefined;
  /** Returns one usable link for each linked peer. */
  links(): readonly PeerLink[];
  /**
   * Returns a usable link, dialling one if needed. It waits briefly for an unknown node, because a
   * node that has just started has not yet discovered the others.
   * @param target a node id or an address. Where possible, `use: "bulk"` dials a separate link, and
   * `use: "stream"` dials one with room for another stream.
   * @throws `unknown_peer`, `unreachable`, `refused` (with the reason) or `timeout`.
   */
  connect(
    target: string,
    options?: { signal?: AbortSignal; timeoutMs?: number; use?: LinkUse },
  ): Promise<PeerLink>;
  /**
   * Dials a link to one address, for plugins that choose their own paths. Admission and policy
   * checks apply as usual, but neither end lists it, shares it with other traffic or compresses it.
   * @throws as {@linkcode connect}.
   */
  dialPrivate(id: string, address: string, timeoutMs: number): Promise<PrivateLink>;
  /** Adds a hint about a node's addresses until disposed. */
  learn(hint: PeerHint): Disposable;
  /** Registers the handler for a frame type. Throws if the type already has one. */
  handle(type: number, handler: MessageHandler): Disposable;
  /**
   * Registers the single handler for acknowledgements on all links; a second call throws. The
   * handler must not throw, and the bytes are valid only during the call.
   */
  acks(handler: (link: PeerLink, payload: Uint8Array) => void): Disposable;
  /** Gracefully closes all links to a peer. */
  disconnect(id: string, reason: string): Promise<void>;
}

/** The capability token of {@linkcode Peers}. */
export const peers: Capability<Peers> = capability("peers");

/** Emitted when this machine's addresses change. See {@linkcode Peers.addresses}. */
export const addressesChanged: Topic<void> = topic("peers.addresses_changed");
/** Emitted with a node's id when dialling failed at all of its addresses. */
export const dialUnanswered: Topic<string> = topic("peers.dial_unanswered");
/** Emitted when a link comes up. */
export const linkUp: Topic<PeerLink> = topic("peers.link_up");
/** Emitted when an established link goes down. */
export const linkDown: Topic<{ readonly link: PeerLink; readonly reason: string }> = topic(
  "peers.link_down",
);
/** Emitted when a peer gets its first usable link. */
export const peerUp: Topic<NodeDescription> = topic("peers.peer_up");
/** Emitted when a linked peer's health changes. */
export const peerHealth: Topic<
  { readonly peer: NodeDescription; readonly vitals: HealthStatistics }
> = topic(
  "peers.peer_health",
);
/** Emitted when a peer loses its last usable link. `left`: it announced that it was leaving. */
export const peerDown: Topic<
  {
    readonly peer: NodeDescription;
    readonly reason: string;
    readonly left: boolean;
    /** True if the link was idle, its relay has handed over, or this node is stopping. */
    readonly stillRuns?: boolean;
    /** True if a link is still open, and has only stopped answering. */
    readonly isSilent?: boolean;
  }
> = topic("peers.peer_down");
/** Emitted when links to a peer move to another path. `from` and `to` are remote addresses. */
export const routeChanged: Topic<{
  readonly peer: string;
  readonly from: string;
  readonly to: string;
  readonly cause: "failover" | "recovery" | "optimization";
  readonly reason: string;
}> = topic("peers.route_changed");
/** Emitted when either side rejects a handshake. */
export const linkRefused: Topic<{
  readonly address: string;
  readonly code: string;
  readonly message: string;
  readonly by: "us" | "peer";
}> = topic("peers.link_refused");

/** Returns a node's state from the first source that knows it, or undefined if none does. */
export function memberState(sources: Iterable<MemberStates>, id: string): NodeState | undefined {
  for (const source of sources) {
    const state = source.stateOf(id);
    if (state !== undefined) return state;
  }
  return undefined;
}
