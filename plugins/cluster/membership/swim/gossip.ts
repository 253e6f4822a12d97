/**
 * Implements the membership contract on the gossip state machines.
 *
 * Commands are passed to the layer. The layer's events become topics, peer hints, persisted state
 * and handler calls. User handlers of events and queries run outside the machine's call, and their
 * exceptions are logged.
 */
import type { SerfJoinReply, SerfQuery } from "@mycnet/protocols/serf";
import type { GossipKeyring } from "@mycnet/protocols/swim";
import {
  bindMethods,
  clusterEvents,
  type CoalesceTimes,
  copyOf,
  didYouMean,
  errorFields,
  type GossipMessage,
  type Host,
  inCleanContext,
  type KeyringReply,
  type Member,
  type MemberChanges,
  type MemberEvent,
  memberEvent,
  MycnetError,
  type NodeState,
  type Peers,
  type QueryOptions,
  type QueryReply,
  RateLimitedLogger,
  runCallback,
  textOf,
  userEvent,
} from "../../../../core/mod.ts";
import { loadCipherFor } from "./cipher.ts";
import type { GossipDriver } from "./driver.ts";
import type { FailoverPort } from "./failover_port.ts";
import { FirstJoin } from "./first_join.ts";
import { parseKey } from "./key_text.ts";
import type { KeySource } from "./keys.ts";
import { endpointOf, type Layer, type LayerHandler, type LayerMember } from "./layer.ts";
import {
  followCoalesced,
  laterReplies,
  type MemberHints,
  PhiDetectors,
  repliesOf,
  shownMember,
} from "./members.ts";
import { checkEventSize, LinkedEvents } from "./linked_events.ts";
import { type MemberLimits, MemberView } from "./member_view.ts";
import type { GossipMemory } from "./memory.ts";
import type { NonGossipers } from "./non_gossipers.ts";
import { Reclaimer } from "./reclaim.ts";
import { generationOf, supersedes, type TagAnnouncement, type Tags } from "./tags.ts";
import type { DialOutStates } from "../../../shared/network/reachability.ts";
import type { JoiningMembership } from "../../../shared/node/joining.ts";
import { register } from "../../../shared/collections/registration.ts";

/** Pauses of this many probe intervals, the default minimum suspicion, have their own log limit. */
const longPauseProbes = 4;

/** Run-time overrides of the configured tags. An undefined value removes a tag. */
type TagChanges = Readonly<Record<string, string | undefined>>;

/** Serf changes keys by queries whose names start with this. */
const internalQueryPrefix = "_serf_";

/** Maximum addresses in one `join` call. */
const maxJoined = 256;

interface GossipDependencies {
  readonly host: Host;
  /** This node's id. */
  readonly self: string;
  readonly cluster: string;
  readonly peers: Peers;
  readonly limits: MemberLimits;
  readonly driver: GossipDriver;
  readonly memory: GossipMemory;
  readonly nonGossipers: NonGossipers;
  readonly hints: MemberHints;
  readonly port: Pick<FailoverPort, "update" | "remove">;
  readonly keyring: GossipKeyring;
  readonly keys: KeySource;
  /** The probe interval, from which the expected time between a member's acks is derived. */
  readonly probeIntervalMs: number;
  /** Returns all of this node's tags, with the overrides applied. @throws if they are too large. */
  readonly tags: (changes: TagChanges) => Tags;
  /** The overrides made by {@linkcode Gossip.setTags}. They survive a restart of the plugin. */
  readonly tagChanges: Record<string, string | undefined>;
  /** Raises this node's generation above another. False if that cannot be done. */
  readonly surpass: (generation: number) => boolean;
  /** Called when this node has refuted a suspicion or its death. */
  readonly refuted: () => void;
  /** False if the layer has no user events and queries. */
  readonly hasEvents: boolean;
  /** True if this node's policy confines the node itself. */
  readonly isConfined: () => boolean;
  /** How long to wait for the first join while no other node has linked, in ms. */
  readonly aloneMs: number;
  /** Creates the layer. */
  readonly layer: (handler: LayerHandler) => Layer;
}

/** Implements the membership contract on the gossip state machines. */
export class Gossip implements JoiningMembership, DialOutStates {
  static {
    bindMethods(this);
  }

  readonly layer: Layer;
  readonly reclaimer: Reclaimer;
  readonly view: MemberView;
  readonly linkedEvents: LinkedEvents;
  readonly firstJoin: FirstJoin;
  readonly #dependencies: GossipDependencies;
  readonly #phi = new PhiDetectors();
  readonly #handlers: UserHandlers;
  readonly #rareLog: RateLimitedLogger;
  readonly #memberLog: RateLimitedLogger;
  readonly #pauseLog: RateLimitedLogger;
  #conflicts = 0;
  #refutations = 0;
  #nameLost = false;
  #partitions = 0;
  readonly #failedTogether = new Map<string, number>();
  #partitionReported = false;
  #sentTags: string;
  #left: Promise<void> | undefined;
  /** When this node last stopped being the only member. */
  #companyMs = 0;

  constructor(dependencies: GossipDependencies) {
    this.#dependencies = dependencies;
    this.#rareLog = new RateLimitedLogger(dependencies.host);
    this.#memberLog = new RateLimitedLogger(dependencies.host, clusterEvents);
    this.#pauseLog = new RateLimitedLogger(dependencies.host, { burst: 2, everyMs: 60_000 });
    this.#handlers = new UserHandlers(
      dependencies.host,
      (run) => void dependencies.driver.enter(run),
    );
    this.#sentTags = JSON.stringify(dependencies.tags(dependencies.tagChanges));
    this.reclaimer = new Reclaimer({
      host: dependencies.host,
      ask: () => this.#askAnyMember(),
      reclaim: (generation) => this.#reclaim(generation),
    });
    this.view = new MemberView({
      ...dependencies,
      layer: () => this.layer,
      isLeaving: () => this.leaving,
      changed: (type, member) => this.#announce(type, member),
    });
    this.linkedEvents = new LinkedEvents({
      ...dependencies,
      view: this.view,
      broadcast: (name, payload, coalesce) => this.event(name, payload, coalesce),
      deliver: (message) => this.#handlers.event(message),
    });
    this.firstJoin = new FirstJoin({ ...dependencies, hasJoined: () => this.#hasJoined() });
    this.layer = dependencies.layer(this.#handler());
  }

  /** True when the cluster has decided that this node's id belongs to another. */
  get nameLost(): boolean {
    return this.#nameLost;
  }

  /**
   * True if there are other members but none has probed this node for a long time. They probably
   * cannot reach its advertised address.
   */
  get unreached(): boolean {
    const { swim } = this.layer;
    const sinceMs = Math.max(this.#companyMs, swim.probedMs);
    const silentMs = this.#dependencies.host.now() - sinceMs;
    return swim.liveCount > 1 && silentMs > unprobedPeriods * this.#dependencies.probeIntervalMs;
  }

  /** True if the local health score has been poor for longer than one pause would explain. */
  get isSlow(): boolean {
    const { poorHealthSinceMs, liveCount } = this.layer.swim;
    // Only answered probes lower the score, so it says nothing while there is nobody to probe.
    if (poorHealthSinceMs === undefined || liveCount <= 1) return false;
    const poorMs = this.#dependencies.host.now() - Math.max(this.#companyMs, poorHealthSinceMs);
    return poorMs > recoveryPeriods * this.#dependencies.probeIntervalMs;
  }

  /** True once this node was told to leave. */
  get leaving(): boolean {
    return this.#left !== undefined;
  }

  members(): readonly Member[] {
    const members = this.view.members().filter(({ name }) => !this.view.isGossipOff(name));
    return members.map((it) => this.#shown(it));
  }

  member(id: string): Member | undefined {
    const member = this.view.member(id);
    return member === undefined ? undefined : this.#shown(member);
  }

  stateOf(id: string): NodeState | undefined {
    return this.view.stateOf(id);
  }

  dialsOut(id: string = this.#dependencies.self): boolean {
    return this.view.dialsOut(id);
  }

  phi(id: string): number | undefined {
    if (!this.view.followsGossip(id)) return undefined;
    return this.#phi.phi(id, this.#dependencies.host.now());
  }

  doubt(id: string): void {
    this.#dependencies.driver.enter((nowMs) => void this.layer.swim.doubt(id, nowMs));
  }

  async join(addresses: readonly string[]): Promise<number> {
    const wanted = [...new Set(addresses)];
    if (wanted.length > maxJoined) {
      throw new MycnetError(
        "invalid_argument",
        `addresses: at most ${maxJoined} are allowed, got ${wanted.length}; one reachable ` +
          "address is enough",
      );
    }
    const { contacted, errors } = await new Promise<SerfJoinReply>((done) =>
      this.#dependencies.driver.command(({ protocol }, nowMs) =>
        protocol.join(wanted, nowMs, { done })
      )
    );
    if (contacted > 0 || wanted.length === 0) return contacted;
    const reasons = Object.entries(errors).slice(0, 5).map(([at, why]) => `${at}: ${why}`);
    throw new MycnetError("unreachable", `failed to join any member; ${reasons.join("; ")}`);
  }

  async leave(): Promise<void> {
    this.#dependencies.memory.left();
    await this.depart();
  }

  /** Leaves gracefully without persisting the leave, so the next run rejoins the known members. */
  depart(): Promise<void> {
    this.#left ??= new Promise((resolve) =>
      this.#dependencies.driver.command((layer, nowMs) => layer.leave(nowMs, resolve))
    );
    this.view.witnesses.gossipChanged(this.#dependencies.self);
    this.view.witnesses.reports.flush();
    return this.#left;
  }

  async forceLeave(id: string, prune = false): Promise<void> {
    await Promise.resolve(); // Makes errors reject instead of throwing synchronously.
    this.#refuseIfConfined("make a member leave");
    if (this.view.member(id) === undefined) {
      throw noMember(id, this.members());
    }
    this.#dependencies.driver.command(({ protocol }, nowMs) =>
      protocol.forceLeave(id, nowMs, prune)
    );
    this.view.forceLeave(id, prune);
    this.#dependencies.memory.forget(id);
  }

  /**
   * Stops a mistake at its source: receivers cannot tell who sent a packet. A layer without queries
   * applies these commands to this node alone, and needs them run on every member.
   */
  #refuseIfConfined(action: string): void {
    const { self, hasEvents, isConfined } = this.#dependencies;
    if (!hasEvents || !isConfined()) return;
    throw new MycnetError("permission_denied", `"${self}" is confined, and may not ${action}`, {
      remedy: "Run the command on a full node.",
    });
  }

  setTags(tags: TagChanges): void {
    const changes = { ...this.#dependencies.tagChanges, ...tags };
    const all = this.#dependencies.tags(changes);
    const told = JSON.stringify(all);
    // Unchanged tags would cost every member a needless broadcast.
    if (told !== this.#sentTags) {
      this.#dependencies.driver.command((layer, nowMs) => layer.setTags(all, nowMs));
      this.view.witnesses.gossipChanged(this.#dependencies.self);
    }
    this.#sentTags = told;
    Object.assign(this.#dependencies.tagChanges, tags);
  }

  /** Gossips the runtime's own tags if they have changed. Returns true if so. */
  refreshTags(): boolean {
    const before = this.#sentTags;
    this.setTags({});
    return this.#sentTags !== before;
  }

  /** Advertises a new gossip address. */
  move(address: string): void {
    this.#dependencies.driver.command((layer, nowMs) =>
      layer.swim.updateAddress(...endpointOf(address), nowMs)
    );
  }

  joining(): Promise<void> | undefined {
    return this.firstJoin.wait();
  }

  event(name: string, payload: Uint8Array, coalesce = false): void {
    if (!this.#mustHold()) return this.#sendEvent(name, payload, coalesce);
    checkEventSize(name, payload);
    const copy = copyOf(payload);
    this.firstJoin.hold(() =>
      runCallback(() => this.#sendEvent(name, copy, coalesce), (error) => {
        const fields = { event: name, reason: textOf(error) };
        this.#rareLog.say("warn", "Failed to send an event that waited for the join.", fields);
      })
    );
  }

  query(
    name: string,
    payload: Uint8Array,
    options: QueryOptions = {},
  ): AsyncIterableIterator<QueryReply> {
    if (name.startsWith(internalQueryPrefix)) this.#refuseIfConfined("send internal queries");
    if (!this.#mustHold()) return this.#sendQuery(name, payload, options);
    const copy = copyOf(payload);
    const { promise, resolve } = Promise.withResolvers<AsyncIterableIterator<QueryReply>>();
    this.firstJoin.hold(() => resolve(Promise.try(() => this.#sendQuery(name, copy, options))));
    return laterReplies(promise);
  }

  onMember(handler: (event: MemberEvent) => void): Disposable {
    return this.#dependencies.host.on(memberEvent, handler);
  }

  onMembers(handler: (changes: MemberChanges) => void, times: CoalesceTimes = {}): Disposable {
    return followCoalesced(this.#dependencies.host, handler, times);
  }

  onEvent(name: string, handler: (message: GossipMessage) => void): Disposable {
    return this.#handlers.onEvent(name, handler);
  }

  onQuery(name: string, handler: QueryHandler): Disposable {
    return this.#handlers.onQuery(name, handler);
  }

  async keyring(
    operation: "list" | "install" | "use" | "remove",
    key?: string,
  ): Promise<KeyringReply> {
    if (operation !== "list") this.#refuseIfConfined("change the gossip keys");
    const bytes = key === undefined ? undefined : parseKey(key);
    if (operation !== "list" && bytes === undefined) {
      throw new MycnetError("invalid_argument", "key: must be 16, 24 or 32 bytes in base64");
    }
    const { members, replies, failures, keys, primaryKeys } = await new Promise<KeyringReply>(
      (resolve) =>
        this.#dependencies.driver.command(({ protocol }, nowMs) =>
          protocol.keys(operation, bytes, nowMs, resolve)
        ),
    );
    // Copied into plain objects, which is safe for any member name.
    return {
      members,
      replies,
      failures: { ...failures },
      keys: { ...keys },
      primaryKeys: { ...primaryKeys },
    };
  }

  distanceMs(a: string, b: string): number | undefined {
    return this.layer.protocol.distanceMs(a, b);
  }

  /** The metrics of the category `topology`. */
  metrics(): Readonly<Record<string, number>> {
    return topologyMetrics(this.layer, {
      partitions: this.#partitions,
      dropped: this.#dependencies.driver.dropped,
      conflicts: this.#conflicts,
    });
  }

  /** A layer without events, and a node that leaves, refuse at once. */
  #mustHold(): boolean {
    return this.#dependencies.hasEvents && !this.leaving && this.joining() !== undefined;
  }

  #hasJoined(): boolean {
    if (this.dialsOut()) return this.linkedEvents.gossipingLink() !== undefined;
    return this.layer.swim.counters.syncs > 0 && this.layer.swim.liveCount > 1;
  }

  #sendEvent(name: string, payload: Uint8Array, coalesce: boolean): void {
    if (this.dialsOut()) return this.linkedEvents.submit(name, payload, coalesce);
    this.#dependencies.driver.command(({ protocol }, nowMs) =>
      protocol.event(name, payload, nowMs, coalesce)
    );
  }

  #sendQuery(
    name: string,
    payload: Uint8Array,
    { nodes, tags, ack = false, timeoutMs, signal }: QueryOptions,
  ): AsyncIterableIterator<QueryReply> {
    if (this.dialsOut()) {
      throw new MycnetError("unavailable", "replies cannot reach a node that can only dial out", {
        remedy: "Send the query from a node whose gossip port is reachable, or call a service.",
      });
    }
    const request = { name, payload, ack, nodes, tags, timeoutMs };
    return repliesOf(
      (listener) =>
        this.#dependencies.driver.command(({ protocol }, nowMs) =>
          protocol.query(request, listener, nowMs)
        ),
      signal,
    );
  }

  #shown(member: LayerMember): Member {
    const { host, self } = this.#dependencies;
    const other = member.name !== self;
    return shownMember(host, member, {
      phi: other ? this.phi(member.name) : undefined,
      distanceMs: other ? this.layer.protocol.distanceMs(self, member.name) : undefined,
    });
  }

  #handler(): LayerHandler {
    const { host, driver, memory, keyring, keys, self, cluster } = this.#dependencies;
    return {
      packet: (to, bytes) => driver.packet(to, bytes),
      open: (stream) => driver.open(stream),
      member: (type, member) => this.#memberChanged(type, member),
      answered: (name, nowMs) => {
        const others = Math.max(1, this.layer.swim.liveCount - 1);
        this.#phi.heard(name, nowMs, others * this.#dependencies.probeIntervalMs);
      },
      paused: (ms) => {
        this.#phi.excuse(ms);
        driver.stalls.note(ms, host.now());
        this.#pauseLog.say(
          "warn",
          "This process was paused; the pause does not count against other members.",
          { ms },
          // Short pauses must not hide one that can outlast a suspicion.
          ms >= longPauseProbes * this.#dependencies.probeIntervalMs ? "long" : "",
        );
      },
      incarnation: (incarnation) => {
        memory.incarnated(incarnation);
        queueMicrotask(() => this.#noteRefutations());
      },
      userEvent: (name, payload, time) => {
        memory.ticked();
        this.linkedEvents.forward({ name, payload, time });
        this.#handlers.event({ name, payload, time });
      },
      query: (query) => {
        memory.ticked();
        void this.#handlers.query(query);
      },
      keyring: () => {
        loadCipherFor(keyring.keys).catch((error) => {
          this.#rareLog.say(
            "error",
            "Failed to load the cipher of a gossip key.",
            errorFields(error),
          );
        });
        void keys.changed(keyring);
      },
      refused: (address, reason) =>
        this.#rareLog.say("warn", "Rejected gossip from another cluster.", {
          address,
          reason,
          remedy: "Check the sender's join addresses, and that plugins.swim.interop matches it.",
        }),
      conflict: (address) => {
        this.#conflicts++;
        this.#rareLog.say(
          "error",
          "Another member uses this node's id; change the id of one of them.",
          {
            node: self,
            address,
          },
        );
      },
      nameLost: () => {
        if (this.#nameLost) return;
        this.#nameLost = true;
        host.log.error("Node id conflict: the cluster recognizes another member under this id.", {
          node: self,
          remedy: "Stop one of the two processes, or give it another id.",
        });
      },
      nameKept: () => void (this.#nameLost = false),
      succeeds: (other, known) => this.#supersedes(other, known),
      admit: (name, tags) =>
        tags.cluster === undefined || tags.cluster === cluster
          ? undefined
          : `"${name}" belongs to cluster "${tags.cluster}", not "${cluster}"`,
    };
  }

  #noteRefutations(): void {
    const { refutations } = this.layer.swim.counters;
    if (refutations > this.#refutations) this.#dependencies.refuted();
    this.#refutations = refutations;
  }

  #supersedes(other: TagAnnouncement, known: TagAnnouncement): boolean | undefined {
    const isLater = supersedes(other, known);
    if (isLater && known.name === this.#dependencies.self) {
      this.reclaimer.outranked(generationOf(other)!);
    }
    return isLater;
  }

  async #askAnyMember(): Promise<boolean> {
    const { host, self } = this.#dependencies;
    const others = this.layer.members().filter((it) => it.name !== self && it.state !== "left");
    const chosen = others[Math.floor(host.random() * others.length)];
    return chosen !== undefined && !this.leaving && await this.join([chosen.address]) > 0;
  }

  #reclaim(generation: number): void {
    if (this.leaving || !this.#dependencies.surpass(generation)) return;
    this.#nameLost = false;
    // Members have probed the other process meanwhile.
    this.#companyMs = this.#dependencies.host.now();
    this.#dependencies.host.log.warn(
      "The other process with this node's id is gone; reclaimed the id.",
    );
  }

  #memberChanged(type: MemberEvent["type"], member: LayerMember): void {
    const { host, self, memory, port, nonGossipers } = this.#dependencies;
    const { name, address } = member;
    if (type === "joined" || type === "recovered" || type === "updated") {
      // This node itself is reported while the layer is being constructed.
      memory.saw(name, address, name === self ? 1 : this.layer.swim.liveCount);
    }
    // Nodes that stop together must find each other again, even if their seed does not return.
    if (type === "left" && !this.leaving) memory.forget(name);
    if (type === "reaped") this.#phi.forget(name);
    if (name === self) return;
    if (type === "joined" && this.layer.swim.liveCount <= 2) this.#companyMs = host.now();
    if (!this.leaving && (type === "joined" || type === "recovered")) memory.returned();
    port.update(member);
    if (type === "reaped") port.remove(name);
    this.view.gossipChanged(type, member);
    // Both may call into the machines, from which this event comes.
    if (type === "failed") queueMicrotask(() => void nonGossipers.ask(name));
    if (type === "joined" || type === "recovered") queueMicrotask(() => nonGossipers.gossips(name));
  }

  /** Tells the rest of the node about a change in the view. */
  #announce(type: MemberEvent["type"], member: LayerMember): void {
    const { host, hints } = this.#dependencies;
    const { name, address, state } = member;
    if (type === "failed" && this.view.followsGossip(name)) this.#noteFailure(name);
    else if (state === "alive") this.#failedTogether.delete(name);
    hints.update(member);
    if (type === "reaped") hints.remove(name);
    const level = type === "failed" ? "warn" : type === "suspected" ? "debug" : "info";
    this.#memberLog.say(level, sentences[type], { node: name, address, state });
    host.emit(memberEvent, { type, member: this.#shown(member) });
  }

  /**
   * Detects a partition: at least two members, and a third of the view, fail within
   * `partitionWithinMs`.
   */
  #noteFailure(name: string): void {
    const { host } = this.#dependencies;
    const now = host.now();
    const { liveCount } = this.layer.swim;
    for (const [earlier, atMs] of this.#failedTogether) {
      if (now - atMs < partitionWithinMs) break;
      this.#failedTogether.delete(earlier);
    }
    if (this.#failedTogether.size === 0) this.#partitionReported = false;
    const lost = this.#failedTogether.set(name, now).size;
    if (this.#partitionReported || lost < 2 || lost * 3 < liveCount + lost) return;
    this.#partitionReported = true;
    this.#partitions++;
    host.log.warn("Many members failed at once; possible network partition.", {
      lost,
      left: liveCount,
    });
  }
}

/**
 * A member is probed about once per period, so this many periods without a probe have a probability
 * of e^-30.
 */
const unprobedPeriods = 30;

/**
 * Probe intervals in which the local health score recovers from one pause. A pause adds up to 4,
 * and the three stretched probes that bring that down to 1 take 5 + 4 + 3 intervals.
 */
const recoveryPeriods = 15;
/** Failures within this window may have a common cause. */
const partitionWithinMs = 30_000;

const sentences: Readonly<Record<MemberEvent["type"], string>> = {
  joined: "Member joined.",
  left: "Member left.",
  failed: "Member failed.",
  recovered: "Member recovered.",
  suspected: "Member suspected.",
  updated: "Member updated.",
  reaped: "Member reaped.",
};

// Dispatches user events and queries. Handlers run outside the machine's call, so they may call the
// machine. Their exceptions are logged.

/** Returns the response to a query, or undefined to send none. */
export type QueryHandler = (
  message: GossipMessage,
) => Uint8Array | undefined | Promise<Uint8Array | undefined>;

/** The event and query handlers of one node. */
export class UserHandlers {
  readonly #host: Host;
  readonly #enter: (run: (nowMs: number) => void) => void;
  readonly #events = new Map<string, Set<(message: GossipMessage) => void>>();
  readonly #queries = new Map<string, QueryHandler>();

  /** @param enter Runs a call into the machines. */
  constructor(host: Host, enter: (run: (nowMs: number) => void) => void) {
    this.#host = host;
    this.#enter = enter;
  }

  /** See `Membership.onEvent`. */
  onEvent(name: string, handler: (message: GossipMessage) => void): Disposable {
    let handlers = this.#events.get(name);
    if (handlers === undefined) this.#events.set(name, handlers = new Set());
    // Wrapped so that one function can be registered twice.
    const own = (message: GossipMessage) => inCleanContext(() => handler(message));
    handlers.add(own);
    return {
      [Symbol.dispose]: () => {
        handlers.delete(own);
        if (handlers.size === 0 && this.#events.get(name) === handlers) {
          this.#events.delete(name);
        }
      },
    };
  }

  /** See `Membership.onQuery`. */
  onQuery(name: string, handler: QueryHandler): Disposable {
    if (this.#queries.has(name)) {
      throw new MycnetError(
        "duplicate_handler",
        `a handler for "${name}" queries is already registered`,
      );
    }
    return register(this.#queries, name, handler);
  }

  /** Dispatches a user event. */
  event(message: GossipMessage): void {
    const host = this.#host;
    host.emit(userEvent, message);
    for (const handler of [...this.#events.get(message.name) ?? []]) {
      queueMicrotask(() =>
        runCallback(() => handler(message), (error) => {
          host.log.error("User event handler threw.", {
            event: message.name,
            ...errorFields(error),
          });
        })
      );
    }
  }

  /** Dispatches a query, and sends the handler's response. */
  async query(query: SerfQuery): Promise<void> {
    const host = this.#host;
    const { name, payload, time } = query;
    const handler = this.#queries.get(name);
    if (handler === undefined) return;
    await Promise.resolve(); // Outside the machine's call.
    try {
      const answer = await inCleanContext(() => handler({ name, payload, time }));
      if (answer === undefined) return;
      let result = "";
      this.#enter((nowMs) => void (result = query.respond(answer, nowMs)));
      if (result !== "sent") {
        host.log.warn("Failed to send a query response.", { query: name, result });
      }
    } catch (error) {
      host.log.error("Query handler threw.", { query: name, ...errorFields(error) });
    }
  }
}

/** The counters that are kept outside the machines. */
export interface OwnCounts {
  /** Suspected partitions. */
  readonly partitions: number;
  /** Packets that could not be sent. */
  readonly dropped: number;
  /** Times that another member used this node's id. */
  readonly conflicts: number;
}

/** The topology metrics that are gauges. */
export const topologyGauges: readonly string[] = ["members", "members_alive", "local_health_score"];

/** Collects the topology metrics under their snake_case names. */
export function topologyMetrics(
  { swim, protocol }: Layer,
  own: OwnCounts,
): Readonly<Record<string, number>> {
  const it = swim.counters;
  return {
    ping_count: it.pingCount,
    ack_count: it.ackCount,
    suspect_count: it.suspectCount,
    failed_ping_count: it.failedPingCount,
    gossip_messages_sent: it.gossipMessagesSent,
    gossip_messages_received: it.gossipMessagesReceived,
    topology_changes: it.topologyChanges,
    partition_detections: own.partitions,
    members: swim.size,
    members_alive: swim.liveCount,
    local_health_score: swim.healthScore,
    packets_sent: it.packetsSent,
    packets_received: it.packetsReceived,
    packets_dropped: own.dropped,
    packet_bytes_sent: it.bytesSent,
    packet_bytes_received: it.bytesReceived,
    state_syncs: it.syncs,
    pauses: it.pauses,
    refutations: it.refutations,
    malformed: it.malformed,
    undecryptable: it.undecryptable,
    incarnation_jumps: it.incarnationJumps,
    rumours_refused: it.refused,
    requests_from_strangers: it.strangers,
    requests_limited: it.limited,
    name_conflicts: own.conflicts,
    user_events: protocol.counters.events,
    queries: protocol.counters.queries,
    reconnects: protocol.counters.reconnects,
    clock_jumps: protocol.counters.clockJumps,
    leave_refutations: protocol.counters.refutations,
  };
}

/** The error for an unknown member id. */
export function noMember(id: string, members: readonly Member[]): MycnetError {
  const hint = didYouMean(id, members.map((it) => it.id));
  return new MycnetError("not_found", `unknown member ${JSON.stringify(id)}${hint}`, {
    remedy: "`mycnet members` lists the members.",
  });
}
