/**
 * Building blocks for the plugins in `plugins/balancers/`, which differ only in a few exponents or
 * in their per-service state.
 */
import {
  cheaperOfTwo,
  costOf,
  type Exponents,
  RateLimiter,
  RoundRobin,
} from "@mycnet/protocols/balancing";
import { z } from "zod";
import {
  type Balancer,
  balancer,
  boundedNumber,
  type Candidate,
  definePlugin,
  emptyConfig,
  type MetricsSource,
  type Plugin,
} from "../../../core/mod.ts";
import { LruCache } from "../collections/lru_cache.ts";

/** Exponents that ignore every factor. */
const zeroExponents: Required<Exponents> = {
  connections: 0,
  latency: 0,
  load: 0,
  distance: 0,
  bandwidth: 0,
  roundTrip: 0,
  byCapacity: false,
};

/**
 * The exponents of `adaptive`: 30 % connections, 30 % latency, 20 % load and 20 % distance. Only
 * the proportions matter. They are defined outside that plugin because calls use them when no
 * balancer runs.
 */
export const adaptiveExponents: Exponents = {
  ...zeroExponents,
  connections: 3,
  latency: 3,
  load: 2,
  distance: 2,
  byCapacity: true,
};

/**
 * Creates a balancer that picks the cheaper of two random nodes. See `protocols/balancing/cost.ts`.
 */
export function byCost(
  id: string,
  exponents: () => Exponents,
  random: () => number,
): Balancer {
  return {
    id,
    select: (candidates) => cheaperOfTwo(candidates, exponents(), random),
    cost: (candidate) => costOf(candidate, exponents()),
  };
}

/**
 * Defines a cost-based balancer plugin, whose exponents can be configured and changed at runtime.
 */
export function costPlugin(
  { name, summary, exponents }: {
    readonly name: string;
    readonly summary: string;
    /** Omitted exponents are 0. */
    readonly exponents: Partial<Exponents>;
  },
): Plugin<Balancer> {
  const initial = { ...zeroExponents, ...exponents };
  const exponent = (key: Exclude<keyof Exponents, "byCapacity">, what: string) =>
    boundedNumber(0, 10).default(initial[key])
      .describe(`Weight of ${what} in a node's cost, as an exponent. 0 ignores it.`);
  return definePlugin({
    name,
    summary,
    provides: balancer,
    needs: {},
    config: z.strictObject({
      connections: exponent("connections", "in-flight requests from this node"),
      latency: exponent("latency", "response latency"),
      load: exponent("load", "reported load"),
      distance: exponent("distance", "distance (rack, datacenter)"),
      roundTrip: exponent("roundTrip", "ping round-trip time (in steps of 5 ms)"),
      bandwidth: exponent("bandwidth", "observed bandwidth"),
    }).meta({
      "x-remote": ["connections", "latency", "load", "distance", "roundTrip", "bandwidth"],
    }),
    setup({ id, config, host, onReconfigure }): Balancer {
      const { byCapacity } = initial;
      let current: Exponents = { ...config, byCapacity };
      onReconfigure((next) => {
        current = { ...next, byCapacity };
        return true;
      });
      return byCost(id, () => current, () => host.random());
    },
  });
}

/** Defines a round-robin balancer plugin without options, which gives turns by `weightOf`. */
export function roundRobinPlugin(
  name: string,
  summary: string,
  weightOf: (candidate: Candidate) => number,
): Plugin<Balancer> {
  return definePlugin({
    name,
    summary,
    provides: balancer,
    needs: {},
    config: emptyConfig,
    setup({ id }): Balancer {
      const turns = perSubjectState(1024, () => new RoundRobin<Candidate>(weightOf));
      return {
        id,
        select: (candidates, { subject, group }) => turns(group ?? subject).next(candidates),
      };
    },
  });
}

/**
 * Returns a lookup of a balancer's per-service state, which is created on first use. Beyond `most`
 * entries all state is cleared, which only resets the balancer's position.
 */
export function perSubjectState<T>(most: number, make: () => T): (subject: string) => T {
  const known = new Map<string, T>();
  return (subject) => {
    let it = known.get(subject);
    if (it !== undefined) return it;
    if (known.size >= most) known.clear();
    known.set(subject, it = make());
    return it;
  };
}

/** The period over which a call rate must exceed the limit before calls spill over, in seconds. */
const hotAfterSeconds = 60;
/** The maximum number of hot spots that are remembered, so that each is counted once. */
const maxHotSpots = 10_000;
/** Below this load a node has spare capacity, whatever its call rate. */
const spareBelow = 0.8;

/** The configuration field for the call rate above which {@linkcode HotSpots} spill over. */
export const spillAbove: z.ZodDefault<z.ZodNumber> = boundedNumber(1).default(1000).describe(
  "Maximum calls per second from this node for one affinity key or to one node, averaged " +
    "over a minute. Excess calls spill over to the next best node, unless the preferred node " +
    "reports spare capacity.",
);

function limiterOf(perSecond: number): RateLimiter {
  return new RateLimiter({ perSecond, burst: perSecond * hotAfterSeconds });
}

/**
 * Detects nodes that get too many calls, from one hot affinity key or from many keys on the same
 * node. Both overload the node, so calls are counted per node, and only while the node is busy.
 */
export class HotSpots {
  /** The number of hot spots that spilled. A node counts again after a minute without spilling. */
  readonly metrics: MetricsSource = {
    category: "load_balancer",
    read: () => ({ hotspots_spilled: this.#detected }),
  };
  #detected = 0;
  readonly #hot = new LruCache<true>(() => ({
    maxEntries: maxHotSpots,
    maxAgeMs: hotAfterSeconds * 1000,
  }));
  #nodes: RateLimiter;
  readonly #now: () => number;

  /** @param perSecond see {@linkcode spillAbove}. @param now monotonic milliseconds. */
  constructor(perSecond: number, now: () => number) {
    this.#nodes = limiterOf(perSecond);
    this.#now = now;
  }

  /** Changes the call rate above which calls spill over. */
  setLimit(perSecond: number): void {
    if (perSecond !== this.#nodes.rate.perSecond) this.#nodes = limiterOf(perSecond);
  }

  /** Whether a call should go to the next best node instead of its preferred node. */
  spills({ id, load }: Candidate): boolean {
    if (load < spareBelow) return false;
    const nowMs = this.#now();
    if (this.#nodes.take(id, nowMs) === 0) return false;
    if (this.#hot.get(id, nowMs)) return true;
    this.#detected++;
    this.#hot.set(id, true, nowMs);
    return true;
  }
}
