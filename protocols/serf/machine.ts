/**
 * One member of Serf's protocol on top of SWIM, compatible with agents of delegate versions 2 to 5.
 *
 * The machine provides the delegate of a SWIM machine, through which it receives user messages,
 * push/pulls and acks, and sends its own. This file has the public API, joining and leaving. The
 * other components are members.ts (membership and intents), events.ts, queries.ts, internal.ts
 * (internal queries), delegate.ts (incoming messages), coordinates.ts (Vivaldi) and wire/. Intents,
 * events and queries each have their own Lamport clock. A message whose clock jumps too far is
 * rejected.
 *
 * The driver creates this machine, then a SWIM machine with its `delegate` and `meta`, and then
 * calls `start`. It passes SWIM's events to `handleSwimEvent`, and packets and streams to the SWIM
 * machine. One timer for `nextTimerMs` covers both machines.
 */
import type { SwimDelegate, SwimEvent } from "../swim/context.ts";
import type { Swim } from "../swim/machine.ts";
import type { SwimMember } from "../swim/table.ts";
import { utf8Length } from "../utf8.ts";
import {
  Context,
  type SerfClocks,
  type SerfCounters,
  SerfError,
  type SerfHandler,
  type SerfJoinReply,
  type SerfKeyReply,
  type SerfMember,
  type SerfOptions,
  type SerfQueryHandle,
  type SerfQueryListener,
  type SerfQueryRequest,
} from "./context.ts";
import { Coordinates, distance } from "./coordinates.ts";
import { Delegate } from "./delegate.ts";
import { UserEvents } from "./events.ts";
import {
  aggregateKeyResponses,
  answerInternal,
  conflictQuery,
  conflictVotes,
  type KeyOperation,
  keyQuery,
  maxUnansweredVotes,
} from "./internal.ts";
import { LamportClock } from "./lamport.ts";
import { Members } from "./members.ts";
import { IncomingQueries, OutgoingQueries } from "./queries.ts";
import { encodeIntent, encodeTags, maxNodeNameBytes, type Tags } from "./wire/messages.ts";

/** One member of a Serf cluster. See {@linkcode SerfOptions}, {@linkcode SerfHandler}. */
export class SerfMachine {
  /** The delegate to pass to the SWIM machine. */
  readonly delegate: SwimDelegate;
  /** The machine's counters. */
  readonly counters: Readonly<SerfCounters>;
  readonly #c: Context;
  readonly #clock: LamportClock;
  readonly #queryClock: LamportClock;
  readonly #members: Members;
  readonly #events: UserEvents;
  readonly #outgoing: OutgoingQueries;
  readonly #incoming: IncomingQueries;
  readonly #leave: GracefulLeave;
  readonly #joins: Joins;
  readonly #coordinates: Coordinates;
  #tags: Tags;
  #meta: Uint8Array<ArrayBuffer>;
  #resolving = false;
  /** The number of consecutive conflict queries without a response. */
  #unansweredVotes = 0;
  #reapAtMs = Infinity;
  #reconnectAtMs = Infinity;

  /**
   * Creates the machine; call `start` next.
   * @throws {RangeError} naming the invalid option, including tags that are too long.
   */
  constructor(options: SerfOptions, handler: SerfHandler) {
    const c = new Context(options, handler);
    const { clocks } = options;
    this.#c = c;
    this.counters = c.counters;
    this.#tags = { ...options.tags };
    this.#meta = encodeTags(this.#tags);
    this.#clock = new LamportClock(clocks === undefined ? 1 : clocks.member + 1);
    this.#queryClock = new LamportClock(clocks === undefined ? 1 : clocks.query + 1);
    this.#coordinates = new Coordinates(c);
    this.#members = new Members(c.name, c.config, (type, member) => {
      if (type === "reaped") this.#coordinates.forget(member.name);
      c.emit({ type, member });
    });
    this.#events = new UserEvents(c, clocks?.event);
    this.#outgoing = new OutgoingQueries(c, this.#members, this.#queryClock);
    this.#incoming = new IncomingQueries(
      c,
      this.#members,
      this.#queryClock,
      {
        internal: (query) => answerInternal(c, this.#members, query),
        own: (response) => this.#outgoing.handleResponse(response),
      },
      clocks?.query,
    );
    this.#leave = new GracefulLeave(c);
    this.#joins = new Joins(c, () => this.#announce());
    this.delegate = new Delegate(c, {
      clock: this.#clock,
      queryClock: this.#queryClock,
      members: this.#members,
      events: this.#events,
      outgoing: this.#outgoing,
      incoming: this.#incoming,
      coordinates: this.#coordinates,
      active: () => this.#leave.here,
      ignoresPast: () => this.#joins.ignoresPast,
      skipsOldEvents: () => options.skipsOldEvents === true && !this.#joins.replays,
      refute: () => this.#announce(),
    });
  }

  /** This node's encoded tags, to use as the SWIM machine's initial metadata. */
  get meta(): Uint8Array<ArrayBuffer> {
    return this.#meta;
  }

  /** The tags of this node. */
  get tags(): Tags {
    return this.#tags;
  }

  /** The lifecycle state: `active`, then `leaving`, then `left`. */
  get status(): "active" | "leaving" | "left" {
    return this.#leave.here ? "active" : this.#leave.gone ? "left" : "leaving";
  }

  /** The Lamport clocks. Persist them periodically and pass them to this node's next run. */
  get clocks(): SerfClocks {
    return {
      member: this.#clock.time - 1,
      event: this.#events.clock.time - 1,
      query: this.#queryClock.time - 1,
    };
  }

  /** Members in any state, this node included. */
  get size(): number {
    return this.#members.size;
  }

  /** The number of queued broadcasts. */
  get queued(): number {
    return this.#c.queued;
  }

  /** Queries of this node that are open. */
  get openQueries(): number {
    return this.#outgoing.size;
  }

  /**
   * When to call `handleTimer` next, for this machine and the SWIM machine. Read it after each call
   * to either.
   */
  get nextTimerMs(): number | undefined {
    if (!this.#c.started) return undefined;
    const swimTimerMs = this.#c.swim.nextTimerMs;
    if (swimTimerMs === undefined) return undefined; // Stopped.
    return Math.min(
      swimTimerMs,
      this.#reapAtMs,
      this.#reconnectAtMs,
      this.#events.nextMs,
      this.#outgoing.nextMs,
      this.#leave.nextMs,
      this.#joins.nextMs,
    );
  }

  /** Attaches the SWIM machine, which must have been created with `delegate` and `meta`. */
  start(swim: Swim, nowMs: number): void {
    const c = this.#c;
    if (swim.self.name !== c.name) {
      throw new RangeError(`the SWIM machine is named "${swim.self.name}", not "${c.name}"`);
    }
    c.swim = swim;
    c.nowMs = nowMs;
    this.#reapAtMs = nowMs + c.config.reapIntervalMs;
    this.#reconnectAtMs = nowMs + c.config.reconnectIntervalMs;
    for (const member of swim.members()) {
      if (member.state === "alive" || member.state === "suspect") {
        this.#members.handlePresent(member, nowMs);
      }
    }
  }

  /** All members, failed and left ones until they are reaped, this node too. */
  members(): SerfMember[] {
    return [...this.#members.all()];
  }

  /** Returns a member by name. */
  member(name: string): SerfMember | undefined {
    return this.#members.get(name);
  }

  /** True for a name that is no member here, but has left according to other members. */
  isSaidToHaveLeft(name: string): boolean {
    return this.#members.isSaidToHaveLeft(name);
  }

  /** The estimated round trip between two members, ms; undefined until coordinates of both are known. */
  distanceMs(a: string, b: string): number | undefined {
    const from = this.#coordinates.of(a);
    const to = this.#coordinates.of(b);
    return from === undefined || to === undefined ? undefined : distance(from, to) * 1000;
  }

  /** Handles an event from the SWIM machine. */
  handleSwimEvent(event: SwimEvent, nowMs: number): void {
    this.#c.enter(nowMs);
    switch (event.type) {
      case "joined":
      case "updated":
        return this.#members.handlePresent(event.member, nowMs);
      case "suspected":
        return this.#members.handleSuspicion(event.member, true, nowMs);
      case "recovered":
        return this.#members.handleSuspicion(event.member, false, nowMs);
      case "failed":
      case "left":
        this.#members.handleGone(event.member, event.type === "left", nowMs);
        if (this.#members.present <= 1) this.#leave.endIntent();
        return;
      case "conflict":
        return this.#handleConflict(event.member, event.other);
      case "synced":
        return event.join ? this.#joins.synced(event.address, event.error) : undefined;
      case "leave_sent":
        return this.#leave.swimLeft();
    }
  }

  /** Runs due timers, including the SWIM machine's. Safe to call at any time. */
  handleTimer(nowMs: number): void {
    if (!this.#c.started) return;
    this.#c.enter(nowMs);
    const { swim, config } = this.#c;
    if (swim.nextTimerMs !== undefined && swim.nextTimerMs <= nowMs) swim.handleTimer(nowMs);
    this.#events.timer();
    this.#outgoing.timer();
    this.#joins.timer();
    this.#leave.timer();
    if (nowMs >= this.#reapAtMs) {
      this.#reapAtMs = nowMs + config.reapIntervalMs;
      this.#members.reap(nowMs);
    }
    if (nowMs >= this.#reconnectAtMs) {
      this.#reconnectAtMs = nowMs + config.reconnectIntervalMs;
      this.#reconnect();
    }
  }

  /**
   * Joins through addresses (`host:port`); `done` receives the result. With `replay`, past user
   * events are delivered too.
   * @throws {SerfError} `leaving`.
   */
  join(
    addresses: readonly string[],
    nowMs: number,
    options: { readonly replay?: boolean; done?(reply: SerfJoinReply): void } = {},
  ): void {
    this.#requireActive(nowMs);
    this.#joins.begin(addresses, options.replay ?? false, (reply) => options.done?.(reply));
  }

  /** Leaves gracefully; `status` events report progress. Later calls do nothing. */
  leave(nowMs: number): void {
    this.#c.enter(nowMs);
    if (!this.#leave.here) return;
    const intent = {
      kind: "leave" as const,
      time: this.#clock.tick(),
      node: this.#c.name,
      prune: false,
    };
    const alone = this.#members.present <= 1;
    this.#leave.begin(alone ? undefined : encodeIntent(this.#c.writer, intent));
    this.#members.handleIntent(intent, false, nowMs);
  }

  /**
   * Marks a failed member as left across the cluster; `prune` also removes it. An alive member
   * refutes this. Returns false if the member is unknown locally, though others may know it.
   * @throws {SerfError} `leaving`; `bad_name` for this node itself.
   */
  forceLeave(name: string, nowMs: number, prune = false): boolean {
    this.#requireActive(nowMs);
    if (name === this.#c.name) {
      throw new SerfError("bad_name", "cannot force this node to leave: call leave()");
    }
    const bytes = utf8Length(name);
    if (bytes < 1 || bytes > maxNodeNameBytes) {
      throw new SerfError("bad_name", `a name has 1 to ${maxNodeNameBytes} bytes, not ${bytes}`);
    }
    const known = this.#members.get(name);
    // The intent must be newer than the member's status time, or it would be ignored.
    this.#clock.witness(known?.statusTime ?? 0);
    const intent = { kind: "leave" as const, time: this.#clock.tick(), node: name, prune };
    this.#c.broadcast("intents", encodeIntent(this.#c.writer, intent));
    this.#members.handleIntent(intent, true, nowMs);
    return known !== undefined;
  }

  /**
   * Replaces all tags of this node.
   * @throws {RangeError} if they do not fit into 512 bytes.
   */
  setTags(tags: Tags, nowMs: number): void {
    this.#c.enter(nowMs);
    const meta = encodeTags(tags);
    this.#tags = { ...tags };
    this.#meta = meta;
    if (!this.#c.started) return;
    this.#c.swim.updateMeta(meta, nowMs);
    this.#members.handlePresent(this.#c.swim.self, nowMs);
  }

  /**
   * Sends a user event to every member, this one included.
   * @throws {SerfError} `leaving`; `too_large` above 512 bytes of name and payload.
   */
  event(name: string, payload: Uint8Array, nowMs: number, coalesce = false): void {
    this.#requireActive(nowMs);
    this.#events.send(name, payload, coalesce);
  }

  /**
   * Sends a query to members, including this one. The listener may run before this returns.
   * @throws {SerfError} `leaving`, `too_large`, `bad_filter`, `too_many_queries`.
   */
  query(request: SerfQueryRequest, listener: SerfQueryListener, nowMs: number): SerfQueryHandle {
    this.#requireActive(nowMs);
    return this.#sendQuery(request, listener);
  }

  /**
   * Lists the gossip keys of all members, or installs, uses or removes a key (16, 24 or 32 bytes)
   * on all of them. `done` receives the result.
   * @throws {SerfError} as for `query`.
   */
  keys(
    operation: KeyOperation,
    key: Uint8Array | undefined,
    nowMs: number,
    done: (reply: SerfKeyReply) => void,
  ): SerfQueryHandle {
    const request = keyQuery(operation, key ?? new Uint8Array(0));
    return this.query(request, aggregateKeyResponses(done), nowMs);
  }

  #requireActive(nowMs: number): void {
    this.#c.enter(nowMs);
    if (this.#leave.here) return;
    throw new SerfError("leaving", "this node is leaving or has left: create a new one");
  }

  #sendQuery(request: SerfQueryRequest, listener: SerfQueryListener): SerfQueryHandle {
    const { message, handle } = this.#outgoing.ask(request, listener);
    this.#incoming.handle(message);
    return handle;
  }

  /** Broadcasts a join intent for this node, after a join or to refute a leave intent. */
  #announce(): void {
    const intent = {
      kind: "join" as const,
      time: this.#clock.tick(),
      node: this.#c.name,
      prune: false,
    };
    this.#members.handleIntent(intent, true, this.#c.nowMs);
    this.#c.broadcast("intents", encodeIntent(this.#c.writer, intent));
  }

  #reconnect(): void {
    const address = this.#leave.here ? this.#members.reconnect(this.#c.random) : undefined;
    if (address === undefined) return;
    this.#c.counters.reconnects++;
    this.#c.swim.join([address], this.#c.nowMs);
  }

  #handleConflict(member: SwimMember, other: SwimMember): void {
    const c = this.#c;
    if (member.name !== c.name || !this.#leave.here || this.#resolving) return;
    c.emit({ type: "conflict", address: other.address });
    if (!c.config.resolveConflicts) return;
    const lost = { type: "conflict_resolved", outcome: "lost", votes: 0, forUs: 0 } as const;
    // A later incarnation of this node wins without a vote.
    if (this.delegate.succeeds?.(other, member)) return c.emit(lost);
    this.#resolving = true;
    const votes = conflictVotes(c.swim.self.address, other.address, (event) => {
      this.#resolving = false;
      this.#unansweredVotes = event.votes === 0 && this.#members.present > 1
        ? this.#unansweredVotes + 1
        : 0;
      c.emit(this.#unansweredVotes < maxUnansweredVotes ? event : lost);
    });
    try {
      this.#sendQuery(conflictQuery(c.name), votes);
    } catch {
      this.#resolving = false; // Too many queries; the next conflict event retries.
    }
  }
}

/** The maximum number of concurrent joins. Beyond it, the oldest fails. */
const maxJoins = 64;

interface Join {
  readonly waiting: Set<string>;
  readonly errors: Record<string, string>;
  readonly replay: boolean;
  readonly untilMs: number;
  readonly done: ((reply: SerfJoinReply) => void) | undefined;
  contacted: number;
}

/** Tracks the joins in flight and the addresses that each one waits for. */
export class Joins {
  readonly #c: Context;
  readonly #joined: () => void;
  #joins: Join[] = [];

  /** @param joined called for each join that reached a member, before the join's `done`. */
  constructor(context: Context, joined: () => void) {
    this.#c = context;
    this.#joined = joined;
  }

  /** When to call `timer`; Infinity if no join is in flight. */
  get nextMs(): number {
    return this.#joins.reduce((nextMs, { untilMs }) => Math.min(nextMs, untilMs), Infinity);
  }

  /** True if a join without replay is in flight. */
  get ignoresPast(): boolean {
    return this.#joins.some(({ replay }) => !replay);
  }

  /** True if a join with replay is in flight. */
  get replays(): boolean {
    return this.#joins.some(({ replay }) => replay);
  }

  /** Starts a join. */
  begin(
    addresses: readonly string[],
    replay: boolean,
    done: ((reply: SerfJoinReply) => void) | undefined,
  ): void {
    const join: Join = {
      waiting: new Set(addresses),
      errors: Object.create(null),
      replay,
      untilMs: this.#c.nowMs + this.#c.config.joinTimeoutMs,
      done,
      contacted: 0,
    };
    if (join.waiting.size === 0) return this.#end(join);
    if (this.#joins.length >= maxJoins) this.#fail(this.#joins[0]!, "too many concurrent joins");
    this.#joins.push(join);
    this.#c.swim.join([...join.waiting], this.#c.nowMs);
  }

  /** Records the result of a join's push/pull. */
  synced(address: string, error: string | undefined): void {
    for (const join of [...this.#joins]) {
      if (!join.waiting.delete(address)) continue;
      if (error === undefined) join.contacted++;
      else join.errors[address] = error;
      if (join.waiting.size === 0) this.#end(join);
    }
  }

  /** Ends joins that have timed out. */
  timer(): void {
    for (const join of [...this.#joins]) {
      if (join.untilMs <= this.#c.nowMs) this.#fail(join, "timed out");
    }
  }

  #fail(join: Join, reason: string): void {
    for (const address of join.waiting) join.errors[address] = reason;
    this.#end(join);
  }

  #end(join: Join): void {
    this.#joins = this.#joins.filter((other) => other !== join);
    if (join.contacted > 0) this.#joined();
    join.done?.({ contacted: join.contacted, errors: join.errors });
  }
}

/**
 * A graceful leave, in three steps: broadcast the leave intent, so that the departure is not taken
 * for a failure; leave at the SWIM level; then keep responding until both messages have spread. A
 * step ends when its broadcast is complete or times out.
 */
export class GracefulLeave {
  readonly #c: Context;
  #step: "here" | "intent" | "swim" | "linger" | "gone" = "here";
  /** 0 if there are no other members to inform. */
  #lingerMs = 0;
  #untilMs = Infinity;

  constructor(context: Context) {
    this.#c = context;
  }

  /** True until the leave starts. */
  get here(): boolean {
    return this.#step === "here";
  }

  /** True once leaving is complete. */
  get gone(): boolean {
    return this.#step === "gone";
  }

  /** When to call `timer`. */
  get nextMs(): number {
    return this.#untilMs;
  }

  /**
   * Starts the leave. `intent` is the encoded leave intent, or undefined if there are no other
   * members.
   */
  begin(intent: Uint8Array | undefined): void {
    this.#step = "intent";
    this.#untilMs = this.#c.nowMs;
    this.#c.emit({ type: "status", status: "leaving" });
    if (intent === undefined) return;
    this.#lingerMs = this.#c.config.leavePropagateMs;
    this.#untilMs = this.#c.nowMs + this.#c.config.broadcastTimeoutMs;
    // The callback runs while the queue is being drained, so the next step is left to the timer.
    this.#c.broadcast("intents", intent, () => this.endIntent());
  }

  /** Stops waiting for the intent's broadcast, which is complete or has no one left to reach. */
  endIntent(): void {
    if (this.#step === "intent") this.#untilMs = this.#c.nowMs;
  }

  /** Records that SWIM's leave message has been sent. */
  swimLeft(): void {
    if (this.#step !== "swim") return;
    this.#step = "linger";
    this.#untilMs = this.#c.nowMs + this.#lingerMs;
  }

  /** Takes the next step if it is due. */
  timer(): void {
    const { nowMs, config, swim } = this.#c;
    if (nowMs < this.#untilMs) return;
    switch (this.#step) {
      case "intent":
        this.#step = "swim";
        this.#untilMs = nowMs + config.broadcastTimeoutMs;
        return swim.leave(nowMs);
      case "swim":
        return this.swimLeft();
      case "linger":
        this.#step = "gone";
        this.#untilMs = Infinity;
        this.#c.emit({ type: "status", status: "left" });
    }
  }
}
