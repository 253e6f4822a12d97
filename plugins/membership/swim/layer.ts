/**
 * What the plugin drives: SWIM, and Serf's machine above it, with its intents,
 * events, queries and coordinates.
 */
import {
  encodeTags,
  type SerfClocks,
  serfDefaults,
  type SerfEvent,
  SerfMachine,
  type SerfMember,
  type SerfQuery,
} from "@mycnet/protocols/serf";
import {
  type GossipKeyring,
  parseIp,
  type SwimConfig,
  SwimMachine,
  type SwimStream,
} from "@mycnet/protocols/swim";
import { textOf } from "@mycnet/protocols/text";
import type { MemberEvent } from "../../../core/contracts/membership.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { parseHostPort } from "../../../core/kit/address.ts";
import type { Spoken, Tags } from "./tags.ts";

/** What a layer tells. None may throw. */
export interface LayerHandler {
  /** A datagram to send; the bytes are valid during the call only. */
  packet(to: string, bytes: Uint8Array): void;
  /** A stream to open. */
  open(stream: SwimStream): void;
  /** Something happened to a member. */
  member(type: MemberEvent["type"], member: SerfMember): void;
  /** A direct probe was answered. */
  answered(name: string, nowMs: number): void;
  /** The process stood still. */
  paused(ms: number): void;
  /** Our incarnation rose. */
  incarnation(incarnation: number): void;
  /** A user event arrived; the bytes are the receiver's to keep. */
  userEvent(name: string, payload: Uint8Array, time: number): void;
  /** A query arrived. */
  query(query: SerfQuery): void;
  /** The keys were changed. */
  keyring(): void;
  /** Somebody's state was refused as a whole: it is of another kind of cluster, or of another one. */
  refused(address: string, reason: string): void;
  /** Somebody uses our name at this address. */
  conflict(address: string): void;
  /** Another one has our name: a later start of this node, or the one that others voted for. */
  nameLost(): void;
  /** The vote about our name went to us. */
  nameKept(): void;
  /** Whether a member at another address speaks later than the one that is known; undefined if that cannot be told. */
  succeeds(other: Spoken, known: Spoken): boolean | undefined;
  /** Why somebody may not be a member, or undefined. */
  admit(name: string, tags: Tags): string | undefined;
}

/** What a layer is made with. */
export interface LayerParts {
  readonly name: string;
  /** `host:port` as others reach this node; the host a literal IP address. */
  readonly address: string;
  readonly config: SwimConfig;
  readonly incarnation: number;
  readonly tags: Tags;
  readonly keyring: GossipKeyring;
  readonly clocks: SerfClocks;
  readonly random: () => number;
  readonly nowMs: number;
  readonly reconnectIntervalMs: number;
  readonly reconnectTimeoutMs: number;
  readonly tombstoneMs: number;
}

/** An address as SWIM wants it. @throws {TypeError} unless it is literal. */
export function endpointOf(address: string): readonly [ip: Uint8Array, port: number] {
  const { host, port } = parseHostPort(address);
  const ip = parseIp(host);
  if (ip === undefined) throw new TypeError(`${host} is no IP address`);
  return [ip, port];
}

/** The machines as the plugin drives them. All times in the host's monotonic time. */
export class Layer {
  /** The machine below. */
  readonly swim: SwimMachine;
  /** The machine above. */
  readonly serf: SerfMachine;
  readonly #handler: LayerHandler;
  #nowMs: number;
  #started = false;
  #leaving: (() => void)[] = [];

  constructor(parts: LayerParts, handler: LayerHandler) {
    const { name, config, incarnation, tags, keyring, clocks, random, nowMs } = parts;
    const [ip, port] = endpointOf(parts.address);
    this.#handler = handler;
    this.#nowMs = nowMs;
    const encrypted = keyring.keys.length > 0;
    const serf = this.serf = new SerfMachine(
      {
        name,
        tags,
        random,
        clocks,
        ...(encrypted ? { keyring } : {}),
        config: {
          ...serfDefaults,
          gossipIntervalMs: config.gossipIntervalMs,
          retransmitMult: config.retransmitMult,
          maxMembers: config.maxMembers,
          maxFavoursPerSecond: config.maxFavoursPerSecond,
          joinTimeoutMs: config.streamTimeoutMs + 5000,
          reconnectIntervalMs: parts.reconnectIntervalMs,
          reconnectTimeoutMs: parts.reconnectTimeoutMs,
          tombstoneMs: parts.tombstoneMs,
        },
      },
      {
        event: (event) => this.#event(event),
        admit: ({ name, tags }) => handler.admit(name, tags),
        succeeds: (other, known) => handler.succeeds(other, known),
        answered: (name, nowMs) => handler.answered(name, nowMs),
      },
    );
    this.swim = new SwimMachine(
      { self: { name, ip, port, meta: encodeTags(tags) }, config, incarnation, random, keyring },
      {
        packet: (to, bytes) => handler.packet(to, bytes),
        open: (stream) => handler.open(stream),
        event: (event) => {
          if (event.type === "incarnation") handler.incarnation(event.incarnation);
          else if (event.type === "paused") handler.paused(event.ms);
          else if (event.type === "refused") handler.refused(event.address, event.reason);
          if (this.#started) serf.handleSwimEvent(event, this.#nowMs);
        },
      },
      nowMs,
      serf.delegate,
    );
    serf.start(this.swim, nowMs);
    this.#started = true;
  }

  /** The time, before each call into the machine below, whose events do not carry it. */
  tick(nowMs: number): void {
    this.#nowMs = nowMs;
  }

  members(): readonly SerfMember[] {
    return this.serf.members().map((it) => this.#current(it));
  }

  member(name: string): SerfMember | undefined {
    const member = this.serf.member(name);
    return member === undefined ? undefined : this.#current(member);
  }

  /** Leaves; `done` runs once the word has spread, or cannot. */
  leave(nowMs: number, done: () => void): void {
    if (this.serf.status === "left") return done();
    this.#leaving.push(done);
    this.serf.leave(nowMs);
  }

  /** @throws with code `too_large`. */
  setTags(tags: Tags, nowMs: number): void {
    try {
      this.serf.setTags(tags, nowMs);
    } catch (error) {
      throw new MycnetError("too_large", textOf(error), { cause: error });
    }
  }

  /** A rise of the incarnation alone, as after a quick restart, is no event: Serf's machine does not hear of it. */
  #current(member: SerfMember): SerfMember {
    const incarnation = this.swim.member(member.name)?.incarnation ?? member.incarnation;
    return incarnation === member.incarnation ? member : { ...member, incarnation };
  }

  #event(event: SerfEvent): void {
    const handler = this.#handler;
    switch (event.type) {
      case "user_event":
        return handler.userEvent(event.name, event.payload, event.time);
      case "query":
        return handler.query(event.query);
      case "keyring":
        return handler.keyring();
      case "conflict":
        return handler.conflict(event.address);
      case "conflict_resolved":
        if (event.outcome === "lost") handler.nameLost();
        if (event.outcome === "kept") handler.nameKept();
        return;
      case "status":
        if (event.status === "left") { for (const done of this.#leaving.splice(0)) done(); }
        return;
      default:
        return handler.member(event.type, event.member);
    }
  }
}
