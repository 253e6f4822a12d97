/**
 * The cost function of the load balancer, and selection by the power of two choices.
 *
 * ```text
 * cost = (1 + connections)^a x latency^b x (1 + load)^c x distance^d x round trip^e / bandwidth^f
 * ```
 *
 * The cost is a product. In a weighted sum, a server that is ten times slower could compensate by
 * being near and idle, and its calls would dominate the 99th percentile. Only the order of costs
 * matters, so exponents of 0.3 and 0.2 choose as 3 and 2 do. An exponent of 0 omits its factor, so
 * "least connections", "latency" and similar strategies are this formula with other exponents.
 *
 * Two servers are drawn at random and the cheaper one is called (Mitzenmacher, "The power of two
 * choices in randomized load balancing", 2001). The longest queue then grows with log log n instead
 * of log n / log log n, and selection takes constant time. It also avoids herding, in which clients
 * with the same stale data all pick the cheapest server. Draws are proportional to weight, and
 * requests in flight are divided by weight, so half the weight means half the load.
 *
 * Latencies within 50 % plus 0.25 ms of each other count as equal. Otherwise noise would starve one
 * of several equal servers, because it would lose every comparison.
 *
 * A server with unknown latency gets one call, and no more until it responds. This is Finagle's
 * rule (`PeakEwma.scala`), and protects a server that has just started from a burst.
 */

/** A server's load-balancing metrics. */
export interface Choosable {
  /** This client's requests in flight to the server. */
  readonly inFlight: number;
  /** Response time in ms, from {@linkcode PeakEwma}; 0 if unknown. */
  readonly latencyMs: number;
  /** Self-reported load, 0 (idle) to 1 (full). */
  readonly load: number;
  /** Topological distance; 1 is the nearest. */
  readonly distance: number;
  /** Ping round-trip time in ms, if known. */
  readonly roundTripMs?: number | undefined;
  /** Observed throughput of its links in bytes per second; 0 if unknown. */
  readonly bandwidth: number;
  /** Weight relative to the heaviest server, which has 1. Greater than 0. */
  readonly weight: number;
  /** Its weight scaled by its capacity, with 1 for the heaviest server. Default: `weight`. */
  readonly capacityWeight?: number;
}

/**
 * The exponent of each factor in the cost, which is their product. 0 ignores a factor. Integers up
 * to 3 are the fastest to compute.
 */
export interface Exponents {
  /** Exponent of requests in flight. */
  readonly connections: number;
  /** Exponent of response time. */
  readonly latency: number;
  /** Exponent of self-reported load. */
  readonly load: number;
  /** Exponent of topological distance. */
  readonly distance: number;
  /** Exponent of round-trip time. Default 0. */
  readonly roundTrip?: number;
  /** Exponent of bandwidth, which lowers the cost. */
  readonly bandwidth: number;
  /** True: servers are weighted by `capacityWeight` instead of `weight`. Default false. */
  readonly byCapacity?: boolean;
}

/** Higher than any known cost. Applies to servers whose first response is pending. */
const unknownCost = 1e30;
/** Round trips are quantized to this step. Smaller differences are scheduling noise. */
const roundTripStepMs = 5;
/**
 * Bounds the rejection sampling by weight, which would be slow if nearly all servers were light.
 */
const maxDraws = 8;

/** A server that costs 1. */
const unitCostServer: Choosable = {
  inFlight: 0,
  latencyMs: 1,
  load: 0,
  distance: 1,
  bandwidth: 0,
  weight: 1,
};

/** Returns the cost of one more request. Costs are only meaningful relative to each other. */
export function costOf(server: Choosable, exponents: Exponents): number {
  if (isUnknown(server, exponents)) return server.inFlight * unknownCost;
  return costRatio(server, unitCostServer, exponents, true);
}

function isUnknown(server: Choosable, exponents: Exponents): boolean {
  return server.latencyMs === 0 && exponents.latency !== 0;
}

/** Returns cost(a) / cost(b), which needs half as many exponentiations as computing both costs. */
function costRatio(a: Choosable, b: Choosable, exponents: Exponents, byLatency: boolean): number {
  const { connections, latency, load, distance, roundTrip = 0, bandwidth } = exponents;
  const queueA = 1 + a.inFlight / weightOf(a, exponents);
  let times = power(queueA / (1 + b.inFlight / weightOf(b, exponents)), connections);
  if (latency !== 0 && byLatency) times *= power(a.latencyMs / b.latencyMs, latency);
  if (load !== 0) times *= power((1 + a.load) / (1 + b.load), load);
  if (distance !== 0) times *= power(a.distance / b.distance, distance);
  if (roundTrip !== 0) times *= power(stepsTo(a) / stepsTo(b), roundTrip);
  if (bandwidth !== 0) times *= power((1 + b.bandwidth) / (1 + a.bandwidth), bandwidth);
  return times;
}

function weightOf(server: Choosable, { byCapacity }: Exponents): number {
  return byCapacity === true ? server.capacityWeight ?? server.weight : server.weight;
}

function stepsTo({ roundTripMs = 0 }: Choosable): number {
  return 1 + Math.floor(roundTripMs / roundTripStepMs);
}

/**
 * Power of two choices: picks two servers at random and returns the index of the cheaper.
 * @param servers at least one.
 * @param random returns numbers in [0, 1).
 */
export function cheaperOfTwo(
  servers: readonly Choosable[],
  exponents: Exponents,
  random: () => number,
): number {
  if (servers.length === 1) return 0;
  const index = draw(servers, -1, exponents, random);
  const other = draw(servers, index, exponents, random);
  const one = servers[index];
  const two = servers[other];
  // Ties go to the first drawn, so that an idle cluster shares calls by weight.
  if (isUnknown(one, exponents) || isUnknown(two, exponents)) {
    return costOf(two, exponents) < costOf(one, exponents) ? other : index;
  }
  return costRatio(two, one, exponents, !similarLatency(one, two)) < 1 ? other : index;
}

/** True if the difference between two latencies is noise. */
function similarLatency(
  { latencyMs: oneMs }: Choosable,
  { latencyMs: otherMs }: Choosable,
): boolean {
  return Math.abs(oneMs - otherMs) < 0.5 * Math.min(oneMs, otherMs) + 0.25;
}

/** Draws a server's index by weight, excluding the index `except` (-1 for none). */
function draw(
  servers: readonly Choosable[],
  except: number,
  exponents: Exponents,
  random: () => number,
): number {
  const count = except < 0 ? servers.length : servers.length - 1;
  let index = 0;
  for (let draws = 0; draws < maxDraws; draws++) {
    index = Math.floor(random() * count);
    if (except >= 0 && index >= except) index++;
    const weight = weightOf(servers[index], exponents);
    if (weight >= 1 || random() < weight) break;
  }
  return index;
}

function power(base: number, exponent: number): number {
  if (exponent === 3) return base * base * base;
  if (exponent === 2) return base * base;
  return exponent === 1 ? base : base ** exponent;
}
