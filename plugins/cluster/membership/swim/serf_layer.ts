/** `interop: "serf"`: SWIM, plus Serf's intents, events, queries and coordinates. */
import {
  encodeTags,
  serfDefaults,
  type SerfEvent,
  SerfMachine,
  type SerfMember,
} from "@mycnet/protocols/serf";
import { SwimMachine } from "@mycnet/protocols/swim";
import { MycnetError, textOf } from "../../../../core/mod.ts";
import {
  datacenterOf,
  endpointOf,
  type Layer,
  type LayerHandler,
  type LayerOptions,
} from "./layer.ts";
import type { Tags } from "./tags.ts";

/** Gossip with Serf's machine above SWIM. */
export class SerfLayer implements Layer {
  readonly swim: SwimMachine;
  readonly protocol: SerfMachine;
  readonly #handler: LayerHandler;
  #nowMs: number;
  #started = false;
  #leaving: (() => void)[] = [];

  constructor(dependencies: LayerOptions, handler: LayerHandler) {
    const { name, config, incarnation, tags, keyring, clocks, random, nowMs } = dependencies;
    const [ip, port] = endpointOf(dependencies.address);
    this.#handler = handler;
    this.#nowMs = nowMs;
    const encrypted = keyring.keys.length > 0;
    const serf = this.protocol = new SerfMachine(
      {
        name,
        tags,
        random,
        clocks,
        skipsOldEvents: true,
        ...(encrypted ? { keyring } : {}),
        config: {
          ...serfDefaults,
          gossipIntervalMs: config.gossipIntervalMs,
          retransmitMult: config.retransmitMult,
          maxMembers: config.maxMembers,
          maxRelaysPerSecond: config.maxRelaysPerSecond,
          joinTimeoutMs: config.streamTimeoutMs + 5000,
          reconnectIntervalMs: dependencies.reconnectIntervalMs,
          reconnectTimeoutMs: dependencies.reconnectTimeoutMs,
          tombstoneMs: dependencies.tombstoneMs,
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
      {
        self: { name, ip, port, meta: encodeTags(tags) },
        config,
        incarnation,
        random,
        slowdown: dependencies.slowdown,
        keyring,
        datacenterOf,
      },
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

  tick(nowMs: number): void {
    this.#nowMs = nowMs;
  }

  members(): readonly SerfMember[] {
    return this.protocol.members().map((it) => this.#current(it));
  }

  member(name: string): SerfMember | undefined {
    const member = this.protocol.member(name);
    return member === undefined ? undefined : this.#current(member);
  }

  stateOf(name: string): SerfMember["state"] | undefined {
    const { protocol } = this;
    // A node that left before this one started was never a member here.
    return protocol.member(name)?.state ?? (protocol.isSaidToHaveLeft(name) ? "left" : undefined);
  }

  leave(nowMs: number, done: () => void): void {
    if (this.protocol.status === "left") return done();
    this.#leaving.push(done);
    this.protocol.leave(nowMs);
  }

  setTags(tags: Tags, nowMs: number): void {
    try {
      this.protocol.setTags(tags, nowMs);
    } catch (error) {
      throw new MycnetError("too_large", textOf(error), { cause: error });
    }
  }

  /**
   * Takes the incarnation from SWIM. Serf's machine gets no event if only that changes, as after a
   * quick restart.
   */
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
