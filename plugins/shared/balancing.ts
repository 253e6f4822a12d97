/**
 * What balancers are made of: the plugins of `plugins/balancers/` differ in a few numbers, or in
 * what they remember of each service.
 */
import { cheaperOfTwo, costOf, type Exponents, RateLimiter } from "@mycnet/protocols/balancing";
import { z } from "zod";
import { type Balancer, balancer, type Candidate } from "../../core/contracts/services.ts";
import type { MetricsSource } from "../../core/contracts/telemetry.ts";
import { definePlugin, type Plugin } from "../../core/kernel/plugin.ts";
import { LruCache } from "./lru_cache.ts";

/** Nothing counts. */
const nothing: Required<Exponents> = {
  connections: 0,
  latency: 0,
  load: 0,
  distance: 0,
  bandwidth: 0,
  roundTrip: 0,
  byCapacity: false,
};

/**
 * The exponents of `adaptive`: 30 % connections, 30 % latency, 20 % load and 20 % distance, of
 * which only the proportions count. It stands here, and not with its plugin, since calls go by it
 * where no balancer runs.
 */
export const adaptiveExponents: Exponents = {
  ...nothing,
  connections: 3,
  latency: 3,
  load: 2,
  distance: 2,
  byCapacity: true,
};

/**
 * A balancer by costs: the cheaper of two nodes drawn at random. See `protocols/balancing/cost.ts`.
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

/** A plugin of one, whose exponents may be configured, and changed while it runs. */
export function costPlugin(
  { name, summary, exponents }: {
    readonly name: string;
    readonly summary: string;
    /** Those left out are 0. */
    readonly exponents: Partial<Exponents>;
  },
): Plugin<Balancer> {
  const initial = { ...nothing, ...exponents };
  const exponent = (key: Exclude<keyof Exponents, "byCapacity">, what: string) =>
    z.number().min(0).max(10).default(initial[key])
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

/**
 * What a balancer remembers of each service, made when it is first asked for. Of more than `most`
 * all are forgotten, which costs them their place and nothing else.
 */
export function eachSubject<T>(most: number, make: () => T): (subject: string) => T {
  const known = new Map<string, T>();
  return (subject) => {
    let it = known.get(subject);
    if (it !== undefined) return it;
    if (known.size >= most) known.clear();
    known.set(subject, it = make());
    return it;
  };
}

/** For how long there may be too much before it spills, in seconds. */
const hotAfterSeconds = 60;
/** Hot spots that are remembered, so that each is counted once. */
const mostHot = 10_000;
/** The load below which a node has room, whatever it gets. */
const spareBelow = 0.8;

/** The field of a balancer that says from when on {@linkcode HotSpots} spill. */
export const spillAbove: z.ZodDefault<z.ZodNumber> = z.number().min(1).default(1000).describe(
  "Maximum calls per second from this node for one affinity key or to one node, averaged " +
    "over a minute. Excess calls spill over to the next best node, unless the preferred node " +
    "reports spare capacity.",
);

/**
 * Finds work that is too much for one node: of an affinity that everybody wants, or of many that met.
 * Either way it is too much at their node, so only nodes are counted, and only while they are busy.
 */
export class HotSpots {
  /** How many spilled. One that has spilled nothing for a minute is another when it does again. */
  readonly metrics: MetricsSource = {
    category: "load_balancer",
    read: () => ({ hotspots_spilled: this.#detected }),
  };
  #detected = 0;
  readonly #hot = new LruCache<true>(() => ({
    maxEntries: mostHot,
    maxAgeMs: hotAfterSeconds * 1000,
  }));
  readonly #nodes: RateLimiter;
  readonly #now: () => number;

  /** @param perSecond see {@linkcode spillAbove}. @param now monotonic milliseconds. */
  constructor(perSecond: number, now: () => number) {
    this.#nodes = new RateLimiter({ perSecond, burst: perSecond * hotAfterSeconds });
    this.#now = now;
  }

  /** Whether a call is to go to the next best node rather than to the one that has its affinity. */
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
