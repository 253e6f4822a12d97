/**
 * Membership: the eventually consistent view of which nodes are in the cluster and alive.
 *
 * Gossip is authenticated only by its shared key, so the addresses, types and tags that it carries
 * are hints until a certificate confirms them. Only membership declares a member dead; a failed
 * link does not. A link that answers outweighs gossip.
 */
import { type Capability, capability, type Slot, slot } from "../kernel/plugin.ts";
import { type Topic, topic } from "../kernel/host.ts";
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { NodeState } from "./peers.ts";

/** The node attributes encoded in a member's tags. */
export type MemberNode = Pick<
  NodeDescription,
  "type" | "cluster" | "version" | "datacenter" | "rack" | "capacity"
>;

/** A member of the gossip pool. */
export interface Member {
  /** The member name. For mycnet nodes this is the node id. */
  readonly id: string;
  /** The gossip address, `host:port`. */
  readonly address: string;
  /** The member's state, as seen from this node. */
  readonly state: NodeState;
  /** The SWIM incarnation number. */
  readonly incarnation: number;
  /** Serf tags. mycnet puts type, cluster, datacenter, rack, capacity and link addresses here. */
  readonly tags: Readonly<Record<string, string>>;
  /** The node attributes from its tags. Undefined for non-mycnet members, such as Serf agents. */
  readonly node: MemberNode | undefined;
  /** The link addresses, as `scheme://host:port`. Empty for non-mycnet members. */
  readonly linkAddresses: readonly string[];
  /** The wall-clock time of the last state change, in ms. */
  readonly since: number;
  /** The advisory phi accrual suspicion level (Hayashibara 2004); undefined with few samples. */
  readonly phi: number | undefined;
  /** Estimated round trip by network coordinates (Vivaldi), in ms; undefined until both have one. */
  readonly distanceMs: number | undefined;
}

/** A change to a member other than this node. */
export interface MemberEvent {
  /** The kind of change. */
  readonly type: "joined" | "left" | "failed" | "recovered" | "suspected" | "updated" | "reaped";
  /** The member after the change. */
  readonly member: Member;
}

/** A batch of coalesced member changes of one kind. */
export interface MemberChanges {
  /** The kind of change. */
  readonly type: MemberEvent["type"];
  /** The members' current state, in the order in which they changed. */
  readonly members: readonly Member[];
}

/** The timing of member event coalescing. */
export interface CoalesceTimes {
  /** The quiet period after which a batch is delivered, in ms. Default 1000. */
  readonly quietMs?: number;
  /** The maximum delay after the first change of a batch, in ms. Default 3000. */
  readonly maxMs?: number;
}

/** A received user event or query. */
export interface GossipMessage {
  /** The event or query name. */
  readonly name: string;
  /** The payload. The receiver may keep it. */
  readonly payload: Uint8Array;
  /** Lamport time. */
  readonly time: number;
}

/** A reply to a query. */
export type QueryReply =
  | { readonly kind: "ack"; readonly from: string }
  | { readonly kind: "response"; readonly from: string; readonly payload: Uint8Array };

/** Options of a query. */
export interface QueryOptions {
  /** Restricts the query to these members. */
  readonly nodes?: readonly string[];
  /** Restricts the query to members whose tags match these regular expressions. */
  readonly tags?: Readonly<Record<string, string>>;
  /** Also requests acknowledgements. Default false. */
  readonly ack?: boolean;
  /** The timeout in ms. Default: scaled by cluster size, as in Serf. */
  readonly timeoutMs?: number;
  /** Ends the query early. */
  readonly signal?: AbortSignal;
}

/** The result of a gossip keyring operation across all members. */
export interface KeyringReply {
  /** The number of members queried. */
  readonly members: number;
  /** The number of members that replied. */
  readonly replies: number;
  /** Error messages, by the member that failed. */
  readonly failures: Readonly<Record<string, string>>;
  /** For `list`: the number of members that hold each base64 key. */
  readonly keys: Readonly<Record<string, number>>;
  /** For `list`: the number of members that use each key as primary. Older agents omit this. */
  readonly primaryKeys: Readonly<Record<string, number>>;
}

/** Gossip-based cluster membership, with user events and queries. */
export interface Membership {
  /** Lists all members, including this node, and failed or departed ones until they are reaped. */
  members(): readonly Member[];
  /** Returns the member with this id, if any. */
  member(id: string): Member | undefined;
  /**
   * Joins via gossip addresses and returns how many responded. @throws `unreachable` if none did.
   */
  join(addresses: readonly string[]): Promise<number>;
  /** Announces that this node is leaving, and waits for the announcement to propagate. */
  leave(): Promise<void>;
  /** Permanently removes a failed member, as `serf force-leave` does. */
  forceLeave(id: string, prune?: boolean): Promise<void>;
  /** Sets tags of this node until the process exits. An undefined value removes the tag. */
  setTags(tags: Readonly<Record<string, string | undefined>>): void;
  /** Broadcasts a user event. Name and payload together are limited to 512 bytes. */
  event(name: string, payload: Uint8Array, coalesce?: boolean): void;
  /** Sends a query to every member and yields replies until all have replied or it times out. */
  query(name: string, payload: Uint8Array, options?: QueryOptions): AsyncIterable<QueryReply>;
  /** Subscribes to member events until disposed. */
  onMember(handler: (event: MemberEvent) => void): Disposable;
  /**
   * Subscribes to coalesced member events until disposed. Changes close in time are batched by
   * kind. A member that fails and recovers within one batch is not reported.
   */
  onMembers(handler: (changes: MemberChanges) => void, times?: CoalesceTimes): Disposable;
  /** Handles user events of a name until disposed. */
  onEvent(name: string, handler: (message: GossipMessage) => void): Disposable;
  /** Handles queries of a name until disposed. Return undefined to send no response. */
  onQuery(
    name: string,
    handler: (message: GossipMessage) => Uint8Array | undefined | Promise<Uint8Array | undefined>,
  ): Disposable;
  /** Lists, installs, uses or removes a gossip key (base64, 16, 24 or 32 bytes) on every member; with `interop: "memberlist"`, on this node only. */
  keyring(operation: "list" | "install" | "use" | "remove", key?: string): Promise<KeyringReply>;
  /** Estimated round trip between two members by their coordinates, in ms. */
  distanceMs(a: string, b: string): number | undefined;
}

/** The capability token of {@linkcode Membership}. */
export const membership: Capability<Membership> = capability("membership");

/** Emitted when a member changes. */
export const memberEvent: Topic<MemberEvent> = topic("membership.event");
/** Emitted when a user event arrives. */
export const userEvent: Topic<GossipMessage> = topic("membership.user_event");

/** A tag that another component of this node publishes through gossip. */
export interface GossipTag {
  /** The tag name, which must be one of the runtime's reserved tags. */
  readonly name: string;
  /**
   * Returns a short value, or undefined for no tag. It may be omitted if the tags are too large.
   */
  value(): string | undefined;
  /**
   * Subscribes to changes until disposed. Gossip publishes the latest value about once a second.
   */
  onChange(changed: () => void): Disposable;
}

/** The slot to which components contribute gossip tags. */
export const gossipTags: Slot<GossipTag> = slot("membership.tags");

/** The tag that holds the hash of a node's services. See {@linkcode gossipTags}. */
export const servicesTag = "svc";

/** This node's gossip encryption keys. */
export interface GossipKeys {
  /** The current base64 keys, primary key first. Empty if gossip is unencrypted. */
  readonly keys: readonly string[];
  /**
   * Rotates this node to a new base64 key: it is accepted at once, becomes primary after a delay
   * that lets others install it, and finally replaces all keys. Resolves once it is persisted.
   */
  replace(key: string): Promise<void>;
}

/** The slot to which a membership plugin contributes its gossip keys. */
export const gossipKeys: Slot<GossipKeys> = slot("membership.keys");
