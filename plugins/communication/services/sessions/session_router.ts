/**
 * The state that a node's outgoing session calls share (outgoing_session_call.ts).
 *
 * `SessionType` has the routes of one session type, its call numbers, and its _lanes_: the queues
 * that keep this node's changes to one key in order. A call is _active_ when it is first in its
 * lane, or has no lane. To _review_ a call is to let it decide again where to go.
 *
 * `SessionRouter` finds the links to the owners, and caches what the directory says about each
 * host.
 */
import { ChurnMap } from "@mycnet/protocols/churn-map";
import {
  type Host,
  type LogRoutes,
  type PeerLink,
  type Peers,
  type Policy,
  type ReplicationLog,
  sessionLimits,
  textOf,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { IntrusiveSet } from "../../../shared/collections/intrusive_set.ts";
import { nearestHost, readableCopies } from "../../../shared/shards/local_reads.ts";
import type { AuthorizingServers } from "../authorization/authorizing_servers.ts";
import type { CallDependencies } from "../caller/attempts.ts";
import { LossTracker } from "./call_losses.ts";
import { CallNumbers } from "./call_numbers.ts";
import type { Offer, Offers } from "../directory/offers.ts";
import { Lane, type RoutedCall } from "./session_lane.ts";

/** The maximum number of unfinished session calls of one node. */
const maxOpenCalls = 100_000;
/** The most session types, dials, or hosts of one link that are kept before some are dropped. */
const maxCachedEntries = 1024;
/** The minimum time between a failed dial and the next one to the same node, in ms. */
const redialMs = 100;
/** The minimum time between two requests to move one shard, in ms. */
const askAgainMs = 500;

/** The dependencies of session calls. */
export interface SessionCallDependencies extends CallDependencies {
  readonly sessions: SessionRouter;
  readonly authorizing: AuthorizingServers;
}

/** What is known about a node as the host of one session type. */
export interface KnownHost {
  /** The revision of the policy and the directory that this is based on. */
  readonly revision: number;
  /** Why the policy does not let it host the type, if it does not. */
  readonly refusal: string | undefined;
  /** Its latest known offer. The directory may lag behind a failover. */
  readonly offer: Offer | undefined;
  /** True if the directory lists that offer now. */
  readonly isListed: boolean;
}

/** The unfinished calls of this node to one session type. */
export class SessionType {
  readonly name: string;
  /** Undefined while no replication log runs. */
  routes: LogRoutes | undefined;
  /** True once a backup has refused a read because of its rate limit. */
  isRateLimited = false;
  /** The calls whose turn has come. */
  readonly active = new IntrusiveSet<RoutedCall>();
  /** Reads are numbered apart from `changes`: they store no result, and some are long polls. */
  readonly reads: CallNumbers;
  readonly changes: CallNumbers;
  /** The lanes that have an active call. A lane with one call so far is stored as that call. */
  readonly #lanes = new ChurnMap<string, Lane | RoutedCall>();
  /** The calls that `#startQueued` still has to review. */
  readonly #starting: RoutedCall[] = [];
  /** When each shard was last asked to move to a newer host. */
  readonly #movesAsked = new Map<number, number>();
  #watch: Disposable | undefined;

  constructor(name: string, newClient: () => string) {
    this.name = name;
    this.reads = new CallNumbers(newClient);
    this.changes = new CallNumbers(newClient);
  }

  /** Takes the routes from this log from now on. */
  follow(log: ReplicationLog | undefined): void {
    this.#watch?.[Symbol.dispose]();
    withoutCallContext(() => {
      this.routes = log?.routes(this.name);
      this.#watch = this.routes?.onChange(() => this.review());
    });
    this.review();
  }

  review(): void {
    for (const call of [...this.active]) call.review();
  }

  /** Limits the rate of requests to move a shard. Returns true if one may be sent now. */
  tryStartMoveRequest(shard: number, nowMs: number): boolean {
    if (nowMs - (this.#movesAsked.get(shard) ?? -Infinity) < askAgainMs) return false;
    this.#movesAsked.set(shard, nowMs);
    return true;
  }

  /** Starts a call, or queues it in the lane with this name. Returns false if the lane is full. */
  enter(name: string | undefined, call: RoutedCall): boolean {
    let lane = name === undefined ? undefined : this.#lanes.get(name);
    if (lane === undefined) {
      if (name !== undefined) this.#lanes.set(name, call);
      this.active.add(call);
      call.review();
      return true;
    }
    if (!(lane instanceof Lane)) {
      lane = new Lane(lane);
      this.#lanes.set(name!, lane);
    }
    if (lane.calls.length > sessionLimits.queuedCalls) return false;
    lane.calls.push(call);
    lane.fill(); // It may be pipelined behind the calls in flight.
    return true;
  }

  /** Returns a lane, if it has had more than one call. */
  lane(name: string | undefined): Lane | undefined {
    const lane = name === undefined ? undefined : this.#lanes.get(name);
    return lane instanceof Lane ? lane : undefined;
  }

  /** Removes a finished call. If it was its lane's active call, the next one gets its turn. */
  leave(name: string | undefined, call: RoutedCall): void {
    // `setIndex` is the call's index in `active`, or -1.
    const wasActive = call.setIndex >= 0;
    this.active.delete(call);
    if (name === undefined) return;
    const lane = this.lane(name);
    lane?.remove(call);
    if (!wasActive) return;
    if (lane === undefined || lane.calls.length === 0) {
      this.#lanes.delete(name);
      return;
    }
    this.#startQueued(lane.calls[0]);
    lane.fill();
  }

  /**
   * Activates a lane's next call. That call may fail at once and so start another. A nested
   * invocation only adds to the list, so that a long lane cannot overflow the stack.
   */
  #startQueued(call: RoutedCall): void {
    this.active.add(call);
    this.#starting.push(call);
    const isNested = this.#starting.length > 1;
    if (isNested) return;
    for (const next of this.#starting) next.review();
    this.#starting.length = 0;
  }

  /**
   * Tells the calls that the node stops, in the order of each lane. The queued calls of a pipelined
   * lane learn of it only at their turn. Otherwise a reload could take one over before an earlier
   * call that is still in flight and will be refused.
   */
  stop(): void {
    const queued = this.#lanes.values()
      .flatMap((it) => it instanceof Lane && !it.isPipelined ? it.calls.slice(1) : []);
    for (const call of [...this.active, ...queued]) call.nodeStopped();
  }
}

interface SessionRouterDependencies {
  readonly host: Host;
  readonly peers: Peers;
  readonly policy: Policy;
  readonly directory: Offers;
  /** The id of this node. */
  readonly self: string;
  readonly server: { hasRate(name: string): boolean };
}

/** A dial that is in flight, or that failed. */
interface Dial {
  /** The earliest time for the next dial. Infinity while this one is in flight. */
  retryAtMs: number;
  /** Why the node has no usable link, for the errors of calls. */
  problem: string;
}

/** Numbers a node's session calls, and finds the links to their owners. */
export class SessionRouter implements Disposable {
  readonly losses: LossTracker;
  /** The number of unfinished unary calls. */
  openCalls = 0;
  readonly #deps: SessionRouterDependencies;
  readonly #types = new Map<string, SessionType>();
  readonly #dials = new Map<string, Dial>();
  /** Each link's peer as a host, by type. */
  readonly #hosts = new WeakMap<PeerLink, Map<string, KnownHost>>();
  #log: ReplicationLog | undefined;
  #clientPrefix: string | undefined;
  #clients = 0;

  constructor(deps: SessionRouterDependencies) {
    this.#deps = deps;
    this.losses = new LossTracker(deps.host, deps.peers);
  }

  /** True if no more calls may be made for now. */
  get isFull(): boolean {
    return this.openCalls >= maxOpenCalls;
  }

  /** Routes by this log until disposed. */
  use(log: ReplicationLog): Disposable {
    this.#follow(log);
    return {
      [Symbol.dispose]: () => {
        if (this.#log === log) this.#follow(undefined);
      },
    };
  }

  /** Returns the calls and routes of a session type. */
  type(name: string): SessionType {
    const known = this.#types.get(name);
    if (known !== undefined) return known;
    if (this.#types.size >= maxCachedEntries) {
      for (const idle of this.#types.values().filter((it) => it.active.size === 0)) {
        idle.follow(undefined);
        this.#types.delete(idle.name);
      }
    }
    const type = new SessionType(name, () => this.#newClient());
    type.follow(this.#log);
    this.#types.set(name, type);
    return type;
  }

  /** Returns a usable link to a node. If there is none, starts a dial and returns the reason. */
  linkOrProblem(node: string, streaming: boolean): PeerLink | string {
    const use = streaming ? "stream" : "spread";
    const link = this.#deps.peers.link(node, use);
    // A stream avoids a link that has too many already, and dials a further one.
    if (link?.usable && !(streaming && link.crowded)) return link;
    return this.#dialIfDue(node, use).problem;
  }

  /** Returns the latest dial to a node. Once a dial succeeds, all active calls are reviewed. */
  #dialIfDue(node: string, use: "stream" | "spread"): Dial {
    const { peers, host } = this.#deps;
    if (this.#dials.size >= maxCachedEntries) this.#dials.clear();
    const dial = this.#dials.get(node) ?? { retryAtMs: 0, problem: `${node} is not responding` };
    if (host.now() < dial.retryAtMs) return dial;
    this.#dials.set(node, dial);
    dial.retryAtMs = Infinity; // No other dial starts until this one has ended.
    withoutCallContext(async () => {
      try {
        await peers.connect(node, { use });
      } catch (error) {
        dial.problem = `${node} could not be reached: ${textOf(error)}`;
        return;
      } finally {
        dial.retryAtMs = host.now() + redialMs;
      }
      for (const type of this.#types.values()) type.review();
    });
    return dial;
  }

  /** This node's link to itself. */
  get ownLink(): PeerLink | undefined {
    return this.#deps.peers.link(this.#deps.self);
  }

  /**
   * Returns the link to a shard's nearest in-sync copy, unless that is the primary. Each host has a
   * rate limit of its own, so the reads of a rate-limited type stay spread over the primaries.
   */
  nearerBackup({ name, routes, isRateLimited }: SessionType, shard: number): PeerLink | undefined {
    const { peers, self, server } = this.#deps;
    if (routes === undefined || isRateLimited || server.hasRate(name)) return undefined;
    const node = nearestHost(readableCopies(routes, shard), self, peers);
    return node === undefined || node === routes.owner(shard) ? undefined : peers.link(node);
  }

  /** Returns what is known of a link's peer as a host of a type. */
  hostOn(link: PeerLink, name: string): KnownHost {
    const { policy, directory, self } = this.#deps;
    // Both only rise, so their sum changes whenever either does.
    const revision = policy.revision + directory.revision;
    let hosts = this.#hosts.get(link);
    if (hosts === undefined) {
      hosts = new Map();
      this.#hosts.set(link, hosts);
    }
    const cached = hosts.get(name);
    if (cached?.revision === revision) return cached;
    const { id, generation } = link.peer;
    const refusal = id === self ? undefined : policy.refusal(link.peer, "host", name);
    const listed = directory.serving(name)
      .find((it) => it.node === id && it.generation === generation);
    // A host that drains withdraws its offer before its shards have moved.
    const offer = listed ?? cached?.offer;
    const known = { revision, refusal, offer, isListed: !!listed };
    if (hosts.size >= maxCachedEntries) hosts.clear();
    hosts.set(name, known);
    return known;
  }

  /** True if some running node offers this version of a type, or a higher one. */
  isOffered(name: string, version: number): boolean {
    const { directory, peers } = this.#deps;
    // The offer of a crashed node stays in the directory.
    return directory.serving(name)
      .some((it) => it.version >= version && peers.get(it.node)?.state !== "dead");
  }

  /** Fails the calls that are not in flight. */
  [Symbol.dispose](): void {
    for (const type of this.#types.values()) type.stop();
    this.#follow(undefined);
    this.losses[Symbol.dispose]();
  }

  /** Returns a cluster-wide unique id for a series of call numbers. */
  #newClient(): string {
    this.#clientPrefix ??= this.#deps.host.randomBytes(12).toBase64();
    this.#clients++;
    return `${this.#clientPrefix}${this.#clients.toString(36)}`;
  }

  #follow(log: ReplicationLog | undefined): void {
    this.#log = log;
    for (const type of this.#types.values()) type.follow(log);
  }
}
