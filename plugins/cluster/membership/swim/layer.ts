/**
 * The interface between the plugin and the gossip machines. `interop` selects the implementation:
 * serf_layer.ts or memberlist_layer.ts.
 */
import {
  decodeTags,
  type KeyOperation,
  type SerfClocks,
  type SerfCounters,
  type SerfKeyReply,
  type SerfMachine,
  type SerfMember,
  type SerfQuery,
} from "@mycnet/protocols/serf";
import {
  type GossipKeyring,
  parseIp,
  type SwimConfig,
  type SwimMachine,
  type SwimStream,
} from "@mycnet/protocols/swim";
import { type MemberEvent, parseHostPort } from "../../../../core/mod.ts";
import type { TagAnnouncement, Tags } from "./tags.ts";

/** The fields of a member that both layers know. */
export type LayerMember = Pick<
  SerfMember,
  "name" | "address" | "tags" | "state" | "incarnation" | "sinceMs"
>;

/** The callbacks of a layer. None may throw. */
export interface LayerHandler {
  /** Sends a datagram. The bytes are valid only during the call. */
  packet(to: string, bytes: Uint8Array): void;
  /** Opens a stream. */
  open(stream: SwimStream): void;
  /** A member's state or tags changed. */
  member(type: MemberEvent["type"], member: LayerMember): void;
  /** A direct probe was answered. */
  answered(name: string, nowMs: number): void;
  /** This process was paused. */
  paused(ms: number): void;
  /** This node's incarnation increased. */
  incarnation(incarnation: number): void;
  /** A user event arrived. The handler may keep the bytes. */
  userEvent(name: string, payload: Uint8Array, time: number): void;
  /** A query arrived. */
  query(query: SerfQuery): void;
  /** The keys were changed. */
  keyring(): void;
  /** A remote state was rejected, because it is from another cluster or uses another protocol. */
  refused(address: string, reason: string): void;
  /** Another member at this address uses this node's name. */
  conflict(address: string): void;
  /** Another process has won this node's name, as a later run or by the members' vote. */
  nameLost(): void;
  /** This node won the vote on its name. */
  nameKept(): void;
  /**
   * Whether an announcement from another address supersedes the known one. Undefined if that is
   * unknown.
   */
  succeeds(other: TagAnnouncement, known: TagAnnouncement): boolean | undefined;
  /** Returns why a node may not be a member, or undefined to admit it. */
  admit(name: string, tags: Tags): string | undefined;
}

/** The options of a layer. */
export interface LayerOptions {
  readonly name: string;
  /** The advertised `host:port`. The host is an IP address. */
  readonly address: string;
  readonly config: SwimConfig;
  readonly incarnation: number;
  readonly tags: Tags;
  readonly keyring: GossipKeyring;
  readonly clocks: SerfClocks;
  readonly random: () => number;
  /** See `Host.slowdown`. */
  readonly slowdown?: () => number;
  readonly nowMs: number;
  readonly reconnectIntervalMs: number;
  readonly reconnectTimeoutMs: number;
  readonly tombstoneMs: number;
}

/** Converts an address to SWIM's form. @throws {TypeError} unless the host is an IP address. */
export function endpointOf(address: string): readonly [ip: Uint8Array, port: number] {
  const { host, port } = parseHostPort(address);
  const ip = parseIp(host);
  if (ip === undefined) throw new TypeError(`${host} is not an IP address`);
  return [ip, port];
}

/** Returns the datacenter that a member's metadata names. */
export function datacenterOf(meta: Uint8Array): string | undefined {
  return decodeTags(meta).dc;
}

/** The commands and timer of the protocol above SWIM, as `SerfMachine` defines them. */
export interface LayerProtocol extends
  Pick<
    SerfMachine,
    | "clocks"
    | "nextTimerMs"
    | "handleTimer"
    | "join"
    | "forceLeave"
    | "event"
    | "query"
    | "distanceMs"
  > {
  readonly counters: Readonly<
    Pick<SerfCounters, "events" | "queries" | "reconnects" | "clockJumps" | "refutations">
  >;
  /** Lists or changes the gossip keys; `done` receives the result. */
  keys(
    operation: KeyOperation,
    key: Uint8Array | undefined,
    nowMs: number,
    done: (reply: SerfKeyReply) => void,
  ): void;
}

/** The machines as the plugin drives them. All times are in the host's monotonic time. */
export interface Layer {
  /** The SWIM machine. */
  readonly swim: SwimMachine;
  /** The protocol above it. */
  readonly protocol: LayerProtocol;
  /** Sets the time before each call into the SWIM machine, whose events do not carry it. */
  tick(nowMs: number): void;
  /** All known members, including this node. */
  members(): readonly LayerMember[];
  /** One member by name. */
  member(name: string): LayerMember | undefined;
  /** A member's state. Cheaper than `member`. */
  stateOf(name: string): LayerMember["state"] | undefined;
  /** Leaves the cluster; `done` runs once that has been gossiped, or cannot be. */
  leave(nowMs: number, done: () => void): void;
  /** Replaces this node's tags. @throws with code `too_large`. */
  setTags(tags: Tags, nowMs: number): void;
}
