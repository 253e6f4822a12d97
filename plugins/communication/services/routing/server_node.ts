/**
 * The caller's state for one server of one method: the view that balancers get, updated by each
 * call's outcome.
 *
 * Latency and failures differ by method, so each method has its own {@linkcode ServerNode} and
 * circuit breaker. The methods of a service share their in-flight count ({@linkcode ServiceUsage}),
 * and all services share the node's connection state ({@linkcode ServerConnectionState}).
 *
 * A server-side failure counts as a slow response, and several in a row open the breaker. Overload
 * does not open it, because that would shift the load to the other servers. A lost link is not held
 * against the server: the next dial shows whether it is down. Any other error, such as a declared
 * one, opens no breaker, but never counts as a fast response.
 */
import { Breaker, type BreakerGroup, hashText, PeakEwma, score } from "@mycnet/protocols/balancing";
import type { Candidate, HealthStatus, PeerLink } from "../../../../core/mod.ts";
import { HotSpotDetector } from "./hot_spot.ts";
import { SlowStart } from "./slow_start.ts";

/** The value of the frame's load field for a fully loaded node. */
export const fullLoad = 0xffff;
/**
 * How long a reported load is valid. Reports come only with responses, so a node that is avoided
 * for being busy could otherwise never recover.
 */
const loadLastsMs = 10_000;
/** Failures that are attributed to the server, because another one might have succeeded. */
export const serverFailures: ReadonlySet<string> = new Set([
  "unavailable",
  "overloaded",
  "internal",
  "deadline_exceeded",
]);

/**
 * A caller's shortened timeout below this never opens a breaker, because a brief pause can last as
 * long.
 */
const leastTimeoutMs = 100;

/** For how long a server counts as full after `overloaded`, in ms. It doubles until it answers. */
const refusalMs = { initial: 250, cap: 4000 };

/** The weight of one call in the error rate, and the rate that is rounded down to 0. */
const errorRates = { step: 1 / 16, least: 0.01 };

/** The distance of a node in another datacenter. */
export const otherDatacenterDistance = 4;

/** Routing counters since the node started. */
export interface RoutingCounts {
  /** Requests that were sent to a server. */
  routed: number;
  /** Requests that stayed in this datacenter. */
  near: number;
  /** Calls that failed because no server was found. */
  stranded: number;
  /** Changes of a service's weights, caused by rules or by health. */
  rebalanced: number;
  /** Times that a server became a hot spot. */
  hotSpots: number;
}

/** The link, dial failures and load of one server node, shared by all services. */
export class ServerConnectionState {
  readonly id: string;
  link: PeerLink | undefined;
  /** The dial in progress, shared by all calls that wait for it. */
  dialling: Promise<PeerLink> | undefined;
  /** The latest incarnation that is known to serve. */
  generation = 0;
  /** True if the node said goodbye. It is then not dialled in the background. */
  left = false;
  /** Consecutive failed dials. */
  failures = 0;
  /** The monotonic time until which the node is avoided. */
  avoidUntil = 0;
  /** See {@linkcode Candidate}. */
  load = 0;
  /** The monotonic time at which `load` was reported. */
  loadAt = 0;
  readonly hotSpot = new HotSpotDetector();

  constructor(id: string) {
    this.id = id;
  }
}

/** The state shared by all servers of one method. */
export class MethodServers {
  readonly breakers: BreakerGroup;
  /** Undefined for choices that name no method. */
  readonly method: string | undefined;
  readonly nodes = new Map<string, ServerNode>();
  /** The moving average of the latency over all servers; undefined before the first response. */
  usualMs: number | undefined;

  constructor(method: string | undefined, breakers: BreakerGroup) {
    this.method = method;
    this.breakers = breakers;
  }

  /**
   * Sets the servers that can be reached. The limit on open breakers is a share of those, so that
   * some always remain, and a server that has gone must not use it up.
   */
  setPresent(present: readonly ServerNode[]): void {
    this.breakers.servers = present.length;
    if (this.breakers.open === 0) return;
    for (const node of this.nodes.values()) {
      if (node.breaker.state !== "closed" && !present.includes(node)) node.breaker.close();
    }
  }
}

/** This node's use of one service on one server, over all methods. */
export class ServiceUsage {
  readonly methods: ServerNode[] = [];
  /** Calls in flight, without streams and uploads. */
  inFlight = 0;
  /** Requests sent so far. */
  asks = 0;
  /** The weight at the last ranking. */
  weight = 1;
  readonly slowStart = new SlowStart();

  /** Counts calls for every method. Candidates hold plain numbers, since balancers may copy them. */
  addInFlight(count: number): void {
    this.inFlight += count;
    const { methods } = this;
    for (let at = 0; at < methods.length; at++) methods[at].inFlight += count;
  }
}

/** One server of one method, as balancers see it. */
export class ServerNode implements Candidate {
  readonly id: string;
  readonly usage: ServiceUsage;
  readonly connectionState: ServerConnectionState;
  readonly breaker: Breaker;
  /** The hash score that decides whether the server is in this node's subset. */
  readonly score: number;
  health: HealthStatus = "healthy";
  roundTripMs: number | undefined;
  inFlight: number;
  latencyMs = 0;
  load = 0;
  distance = 1;
  bandwidth = 0;
  weight = 1;
  capacityWeight = 1;
  errorRate = 0;
  /** `node.capacity.cpus`; 0 if it declares none. */
  cpus = 0;
  trust = 0;
  datacenter: string | undefined;
  rack: string | undefined;
  /** True while it counts as full for having refused a call, or for failing with no breaker left. */
  isRefusing = false;
  #refusingUntil = 0;
  #refusalMs = refusalMs.initial;
  #wasAsked = false;
  readonly #group: MethodServers;
  readonly #latency = new PeakEwma();
  readonly #counts: RoutingCounts;
  readonly #changed: () => void;
  #generation = 0;

  /** @param changed Runs when the server's availability changes, which invalidates rankings. */
  constructor(
    connectionState: ServerConnectionState,
    self: string,
    usage: ServiceUsage,
    group: MethodServers,
    counts: RoutingCounts,
    changed: () => void,
  ) {
    this.id = connectionState.id;
    this.connectionState = connectionState;
    this.score = score(hashText(self), hashText(connectionState.id));
    this.breaker = new Breaker(group.breakers, this.score / 2 ** 32);
    this.usage = usage;
    this.inFlight = usage.inFlight;
    usage.methods.push(this);
    this.#group = group;
    this.#counts = counts;
    this.#changed = changed;
  }

  /** The latest incarnation that is known to serve. */
  get generation(): number {
    return this.connectionState.generation;
  }

  /** The link that takes the next call. */
  get link(): PeerLink | undefined {
    return this.connectionState.link;
  }

  set link(link: PeerLink | undefined) {
    this.connectionState.link = link;
  }

  /** Updates the values that decay over time, and resets them for a new incarnation. */
  refresh(generation: number, nowMs: number): void {
    if (generation > this.#generation) {
      this.#generation = generation;
      this.#latency.forget();
      this.breaker.close();
      this.#refusingUntil = 0;
      this.errorRate = 0;
    }
    this.isRefusing = nowMs < this.#refusingUntil;
    // A light server is rarely called. If its latency decayed to 0, it would seem the fastest.
    const floorMs = (1 - this.capacityWeight) * (this.#group.usualMs ?? 0);
    this.latencyMs = this.#group.method === undefined
      ? this.#meanLatencyMs(nowMs)
      : this.#latency.at(nowMs, floorMs);
    this.load = nowMs - this.connectionState.loadAt < loadLastsMs ? this.connectionState.load : 0;
  }

  /**
   * Returns true if the circuit breaker admits a call. Without a method, that of any called method
   * suffices.
   */
  admits(nowMs: number): boolean {
    if (this.#group.method !== undefined || this.#wasAsked) return this.breaker.admits(nowMs);
    const called = this.#called();
    return called.length === 0 || called.some(({ breaker }) => breaker.admits(nowMs));
  }

  /** Describes the breakers that are not closed. Without a method, it covers all called methods. */
  breakerNotes(): string[] {
    const nodes = this.#group.method === undefined ? this.#called() : [this];
    return nodes.filter(({ breaker }) => breaker.state !== "closed").map((it) => {
      const state = it.breaker.state.replace("_", "-");
      return `its circuit breaker is ${state}${it === this ? "" : ` for ${it.#group.method}`}`;
    });
  }

  /** The methods that were called on this incarnation of the server. */
  #called(): ServerNode[] {
    return this.usage.methods.filter((it) => it.#wasAsked && it.#generation === this.#generation);
  }

  /** The mean over the methods whose latency is known; 0 if there is none. */
  #meanLatencyMs(nowMs: number): number {
    const known = this.#called().map((it) => it.#latency.at(nowMs)).filter((ms) => ms > 0);
    return known.reduce((sum, ms) => sum + ms, 0) / Math.max(1, known.length);
  }

  /**
   * Records that a request was sent.
   * @param hasItems True for a stream or an upload. It may be idle for long, so it counts only for
   * its own method.
   */
  asked(hasItems: boolean): void {
    if (hasItems) this.inFlight++;
    else this.usage.addInFlight(1);
    this.#wasAsked = true;
    this.usage.asks++;
    this.connectionState.hotSpot.calls++;
    this.#counts.routed++;
    if (this.distance < otherDatacenterDistance) this.#counts.near++;
    if (this.breaker.asked()) this.#changed();
  }

  /**
   * Records a response.
   * @param tookMs Undefined for a stream or an upload, whose duration depends on the caller.
   * @param load The frame's load field. Absent: idle.
   */
  answered(tookMs: number | undefined, nowMs: number, load = 0): void {
    this.load = this.connectionState.load = load / fullLoad;
    this.connectionState.loadAt = nowMs;
    this.#refusalMs = refusalMs.initial;
    if (tookMs !== undefined) {
      this.latencyMs = this.#latency.answered(tookMs, nowMs);
      const usualMs = this.#group.usualMs ?? tookMs;
      this.#group.usualMs = usualMs + (tookMs - usualMs) / 8;
    }
    this.serves();
  }

  /** Records a success without a latency sample, such as a stream that is being served. */
  serves(): void {
    const rate = this.errorRate;
    if (rate > 0) this.errorRate = rate < errorRates.least ? 0 : rate * (1 - errorRates.step);
    if (this.breaker.answered()) this.#changed();
  }

  /**
   * Records an error that is not the server's fault, such as a declared one.
   * @param tookMs Undefined for a stream or an upload.
   */
  declined(tookMs: number | undefined, nowMs: number): void {
    this.#countError();
    if (tookMs === undefined) return;
    const sampleMs = Math.max(tookMs, this.#latency.at(nowMs), this.#group.usualMs ?? 0);
    this.latencyMs = this.#latency.answered(sampleMs, nowMs);
  }

  #countError(): void {
    this.errorRate += (1 - this.errorRate) * errorRates.step;
  }

  /** Records a failure of the server after `tookMs` of a timeout of `timeoutMs`. */
  failed(code: string, tookMs: number, timeoutMs: number, nowMs: number): void {
    this.#countError();
    const sampleMs = Math.max(tookMs, this.#group.usualMs ?? 0);
    this.latencyMs = this.#latency.failed(sampleMs, timeoutMs, nowMs);
    if (code === "overloaded") return this.#refused(nowMs);
    if (!this.breaker.failed(nowMs)) {
      // Otherwise it would keep all calls of its datacenter or canary, while other servers work.
      if (this.breaker.isOverLimit) this.#refused(nowMs);
      return;
    }
    // Reset the latency, so that the penalty does not outlast the open breaker.
    this.#latency.forget();
    this.#changed();
  }

  #refused(nowMs: number): void {
    if (nowMs < this.#refusingUntil) return;
    this.isRefusing = true;
    this.#refusingUntil = nowMs + this.#refusalMs;
    this.#refusalMs = Math.min(refusalMs.cap, 2 * this.#refusalMs);
    this.#changed();
  }

  /**
   * Records the expiry of a timeout shorter than the method's own. It counts against the server
   * only if the method usually responds sooner.
   */
  timedOutEarly(tookMs: number, timeoutMs: number, nowMs: number): void {
    const { usualMs = Infinity } = this.#group;
    if (tookMs >= Math.max(2 * usualMs, leastTimeoutMs)) {
      this.failed("deadline_exceeded", tookMs, timeoutMs, nowMs);
    } else if (tookMs > usualMs && tookMs > this.#latency.at(nowMs)) {
      this.latencyMs = this.#latency.failed(tookMs, tookMs, nowMs);
    }
  }

  /** Records the end of a request, whatever its outcome. */
  released(hasItems: boolean): void {
    if (hasItems) this.inFlight--;
    else this.usage.addInFlight(-1);
    if (this.breaker.unanswered()) this.#changed();
  }
}
