/**
 * `interop: "memberlist"`: SWIM alone, as programs built on HashiCorp's memberlist speak it.
 *
 * It has members, their metadata (read as Serf tags), joins and leaves. Events, queries and
 * coordinates are Serf's. memberlist has no message for keys, so each member changes its own.
 */
import {
  decodeTags,
  encodeTags,
  type KeyOperation,
  type SerfClocks,
  type SerfJoinReply,
  type SerfKeyReply,
} from "@mycnet/protocols/serf";
import {
  type GossipKeyring,
  type SwimEvent,
  SwimMachine,
  type SwimMember,
  type Versions,
} from "@mycnet/protocols/swim";
import { MycnetError, textOf } from "../../../../core/mod.ts";
import { formatKey } from "./key_text.ts";
import {
  datacenterOf,
  endpointOf,
  type Layer,
  type LayerHandler,
  type LayerMember,
  type LayerOptions,
  type LayerProtocol,
} from "./layer.ts";
import type { TagAnnouncement, Tags } from "./tags.ts";

/** memberlist's defaults: protocol versions 1 to 5, speaking 2, and no delegate protocol. */
const memberlistVersions: Versions = [1, 5, 2, 0, 0, 0];

/** A join in flight. It ends when the push/pull with each address has ended or timed out. */
interface PendingJoin {
  readonly waiting: Set<string>;
  readonly reply: { contacted: number; readonly errors: Record<string, string> };
  readonly done: ((reply: SerfJoinReply) => void) | undefined;
}

/** Gossip without Serf's machine. */
export class MemberlistLayer implements Layer, LayerProtocol {
  readonly swim: SwimMachine;
  readonly protocol: LayerProtocol = this;
  /** The stored Lamport clocks, unchanged, for a later switch back to Serf. */
  readonly clocks: SerfClocks;
  readonly counters: LayerProtocol["counters"] = {
    events: 0,
    queries: 0,
    reconnects: 0,
    clockJumps: 0,
    refutations: 0,
  };
  readonly #handler: LayerHandler;
  readonly #keyring: GossipKeyring;
  readonly #joins = new Set<PendingJoin>();
  // Both hold only names that the SWIM machine holds, so `maxMembers` bounds them.
  readonly #aliveSinceMs = new Map<string, number>();
  readonly #failed = new Set<string>();
  readonly #startMs: number;
  readonly #leaving: (() => void)[] = [];
  #nowMs: number;

  constructor(dependencies: LayerOptions, handler: LayerHandler) {
    const { name, config, incarnation, tags, keyring, random, nowMs } = dependencies;
    const [ip, port] = endpointOf(dependencies.address);
    const self = { name, ip, port, meta: encodeTags(tags) };
    this.clocks = dependencies.clocks;
    this.#handler = handler;
    this.#keyring = keyring;
    this.#startMs = this.#nowMs = nowMs;
    this.swim = new SwimMachine(
      {
        self,
        config,
        incarnation,
        versions: memberlistVersions,
        random,
        slowdown: dependencies.slowdown,
        keyring,
        datacenterOf,
      },
      {
        packet: (to, bytes) => handler.packet(to, bytes),
        open: (stream) => handler.open(stream),
        event: (event) => this.#handleEvent(event),
      },
      nowMs,
      {
        pingComplete: ({ name }, _rttMs, _payload, nowMs) => handler.answered(name, nowMs),
        notifyAlive: ({ name, meta }) => handler.admit(name, decodeTags(meta)),
        succeeds: (other, known) => handler.succeeds(announcementOf(other), announcementOf(known)),
      },
    );
  }

  get nextTimerMs(): number | undefined {
    return this.swim.nextTimerMs;
  }

  tick(nowMs: number): void {
    this.#nowMs = nowMs;
  }

  handleTimer(nowMs: number): void {
    this.swim.handleTimer(nowMs);
  }

  members(): readonly LayerMember[] {
    return this.swim.members().map((it) => this.#describe(it));
  }

  stateOf(name: string): LayerMember["state"] | undefined {
    return this.member(name)?.state;
  }

  member(name: string): LayerMember | undefined {
    const member = this.swim.member(name);
    return member === undefined ? undefined : this.#describe(member);
  }

  join(
    addresses: readonly string[],
    nowMs: number,
    { done }: { done?(reply: SerfJoinReply): void } = {},
  ): void {
    const waiting = new Set(addresses);
    const reply = { contacted: 0, errors: {} };
    if (waiting.size === 0) return done?.(reply);
    this.#joins.add({ waiting, reply, done });
    this.swim.join([...waiting], nowMs);
  }

  leave(nowMs: number, done: () => void): void {
    if (this.swim.status === "left") return done();
    this.#leaving.push(done);
    this.swim.leave(nowMs);
  }

  forceLeave(name: string): boolean {
    return this.swim.forget(name);
  }

  setTags(tags: Tags, nowMs: number): void {
    try {
      this.swim.updateMeta(encodeTags(tags), nowMs);
    } catch (error) {
      throw new MycnetError("too_large", textOf(error), { cause: error });
    }
  }

  event(): never {
    throw needsSerf("user events");
  }

  query(): never {
    throw needsSerf("queries");
  }

  /** Acts on this node's keyring only, and replies as a cluster of one member would. */
  keys(
    operation: KeyOperation,
    key: Uint8Array | undefined,
    _nowMs: number,
    done: (reply: SerfKeyReply) => void,
  ): void {
    const failure = changeKeys(this.#keyring, operation, key);
    if (failure === undefined && operation !== "list") this.#handler.keyring();
    const listed = operation === "list" ? this.#keyring.keys.map((it) => [formatKey(it), 1]) : [];
    done({
      members: 1,
      replies: 1,
      failures: failure === undefined ? {} : { [this.swim.self.name]: failure },
      keys: Object.fromEntries(listed),
      primaryKeys: Object.fromEntries(listed.slice(0, 1)),
    });
  }

  distanceMs(): undefined {
    return undefined;
  }

  #describe({ name, address, meta, state, incarnation, sinceMs }: SwimMember): LayerMember {
    sinceMs ??= this.#aliveSinceMs.get(name) ?? this.#startMs;
    return { name, address, tags: decodeTags(meta), state, incarnation, sinceMs };
  }

  #handleEvent(event: SwimEvent): void {
    const handler = this.#handler;
    switch (event.type) {
      case "joined":
      case "recovered": {
        this.#aliveSinceMs.set(event.member.name, this.#nowMs);
        const hadFailed = this.#failed.delete(event.member.name);
        return handler.member(hadFailed ? "recovered" : event.type, this.#describe(event.member));
      }
      case "failed":
        this.#failed.add(event.member.name);
        return handler.member("failed", this.#describe(event.member));
      case "reaped":
      case "left":
        this.#aliveSinceMs.delete(event.member.name);
        this.#failed.delete(event.member.name);
        return handler.member(event.type, this.#describe(event.member));
      case "suspected":
      case "updated":
        return handler.member(event.type, this.#describe(event.member));
      case "conflict":
        if (event.member.name === this.swim.self.name) handler.conflict(event.other.address);
        return;
      case "incarnation":
        return handler.incarnation(event.incarnation);
      case "refused":
        return handler.refused(event.address, event.reason);
      case "synced":
        if (event.join) this.#joinEnded(event.address, event.error);
        return;
      case "leave_sent":
        for (const done of this.#leaving.splice(0)) done();
        return;
      case "paused":
        return handler.paused(event.ms);
    }
  }

  #joinEnded(address: string, error: string | undefined): void {
    for (const join of [...this.#joins]) {
      if (!join.waiting.delete(address)) continue;
      if (error === undefined) join.reply.contacted++;
      else join.reply.errors[address] = error;
      if (join.waiting.size > 0) continue;
      this.#joins.delete(join);
      join.done?.(join.reply);
    }
  }
}

function announcementOf({ name, meta, incarnation }: SwimMember): TagAnnouncement {
  return { name, tags: decodeTags(meta), incarnation };
}

function needsSerf(feature: string): MycnetError {
  return new MycnetError(
    "unavailable",
    `${feature} require the Serf protocol, but plugins.swim.interop is "memberlist"`,
  );
}

/** Applies an operation to the keyring. Returns the reason if it fails. */
function changeKeys(
  ring: GossipKeyring,
  operation: KeyOperation,
  key: Uint8Array | undefined,
): string | undefined {
  if (ring.primary === undefined) {
    return "gossip encryption is not enabled on this node: there are no keys";
  }
  if (operation === "list" || key === undefined) return undefined;
  if (operation === "use") {
    return ring.use(key) ? undefined : "the key is not installed: install it first";
  }
  if (operation === "remove" && formatKey(ring.primary) === formatKey(key)) {
    return "the primary key cannot be removed: switch to another key first";
  }
  try {
    if (operation === "install") ring.add(key);
    else ring.remove(key);
    return undefined;
  } catch (error) {
    return textOf(error);
  }
}
