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
 * with the same stale data all pick the cheapest server.
 *
 * Draws are proportional to weight, and the first server drawn keeps the call unless the second is
 * cheaper. Shares follow the weights if as many calls move from a light server to a heavy one as
 * back. A light server is nearly always idle, so this takes two rules: the heavy server's requests
 * and load are scaled down to the light one's weight, and {@linkcode moveChance} limits the moves.
 *
 * A server that fails fast has few requests in flight and little load, and would attract calls. So
 * a server with more errors than the other is charged with part of the other's work.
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
  /** The share of its recent requests that ended with any error, 0 to 1. Default 0. */
  readonly errorRate?: number;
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
/** Bounds the rejection sampling by weight, which is slow if nearly all servers are light. */
const maxDraws = 8;
/** Latencies within this factor of each other count as equal. */
const latencyNoise = 1.5;
/** Queues within this factor of each other are no sign that a server is slow. */
const queueNoise = 3;
/**
 * Throughputs below this many bytes a second count as equal. They show how few calls a server got,
 * and preferring the higher one would starve a new server.
 */
const bandwidthNoise = 64 * 1024;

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
  const queue = 1 + server.inFlight / weightOf(server, exponents);
  return workRatio(queue, server.latencyMs, 1 + server.load, exponents) *
    networkRatio(server, unitCostServer, exponents, 0);
}

function isUnknown(server: Choosable, exponents: Exponents): boolean {
  return server.latencyMs === 0 && exponents.latency !== 0;
}

/** Combines the ratios of two servers' queues, latencies and loads into a ratio of costs. */
function workRatio(queue: number, latency: number, load: number, exponents: Exponents): number {
  let times = power(queue, exponents.connections);
  if (exponents.latency !== 0) times *= power(latency, exponents.latency);
  if (exponents.load !== 0) times *= power(load, exponents.load);
  return times;
}

/** Returns the part of cost(a) / cost(b) that is due to the network. */
function networkRatio(
  a: Choosable,
  b: Choosable,
  exponents: Exponents,
  leastBandwidth: number = bandwidthNoise,
): number {
  const { distance, roundTrip = 0, bandwidth } = exponents;
  let times = 1;
  if (distance !== 0) times *= power(a.distance / b.distance, distance);
  if (roundTrip !== 0) times *= power(stepsTo(a) / stepsTo(b), roundTrip);
  if (bandwidth === 0) return times;
  const ofA = 1 + Math.max(a.bandwidth, leastBandwidth);
  const ofB = 1 + Math.max(b.bandwidth, leastBandwidth);
  return times * power(ofB / ofA, bandwidth);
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
  if (isUnknown(one, exponents) !== isUnknown(two, exponents)) {
    return costOf(two, exponents) < costOf(one, exponents) ? other : index;
  }
  // Ties go to the first drawn, so that an idle cluster shares calls by weight.
  if (one.errorRate === two.errorRate && weightOf(one, exponents) === weightOf(two, exponents)) {
    const queue = (1 + two.inFlight) / (1 + one.inFlight);
    const latency = latencyRatio(two.latencyMs, one.latencyMs);
    const work = workRatio(queue, latency, (1 + two.load) / (1 + one.load), exponents);
    return work * networkRatio(two, one, exponents) < 1 ? other : index;
  }
  return movesToSecond(servers, one, two, exponents, random) ? other : index;
}

/** Compares two servers that differ in weight or in error rate. */
function movesToSecond(
  servers: readonly Choosable[],
  one: Choosable,
  two: Choosable,
  exponents: Exponents,
  random: () => number,
): boolean {
  const weightRatio = weightOf(two, exponents) / weightOf(one, exponents);
  const chargeOne = errorCharge(one, two);
  const chargeTwo = errorCharge(two, one);
  const queueOne = scaledQueue(one, weightRatio, random);
  const queueTwo = scaledQueue(two, 1 / weightRatio, random);
  const queue = chargedRatio(queueTwo, chargeTwo, queueOne, chargeOne);
  const loadOne = scaledLoad(one, two, weightRatio);
  const loadTwo = scaledLoad(two, one, 1 / weightRatio);
  const load = chargedRatio(loadTwo, chargeTwo, loadOne, chargeOne);
  const latency = latencyRatio(
    Math.max(two.latencyMs, chargeTwo * one.latencyMs),
    Math.max(one.latencyMs, chargeOne * two.latencyMs),
  );
  // Errors also cancel an advantage in the network. Fast ones raise the observed bandwidth.
  const uncharged = networkRatio(two, one, exponents);
  const network = power(uncharged, 1 - (uncharged < 1 ? chargeTwo : chargeOne));
  if (workRatio(queue, latency, load, exponents) * network >= 1) return false;
  const isNearer = two.distance < one.distance || stepsTo(two) < stepsTo(one);
  if (weightRatio >= 1 || (isNearer && network < 1)) return true;
  // The limit fades as the first server proves to be slow.
  const slowness = Math.max(1, 1 / (latency * latencyNoise), 1 / (queue * queueNoise));
  return random() < moveChance(servers, one, two, exponents) * power(slowness, 3);
}

/**
 * Returns the part of the other server's work that a server is charged with, 0 to 1. The excess of
 * errors counts twice, because a moving average lags and never reaches 1.
 */
function errorCharge({ errorRate = 0 }: Choosable, other: Choosable): number {
  return Math.min(1, 2 * Math.max(0, errorRate - (other.errorRate ?? 0)));
}

/** Returns (1 + a) / (1 + b), after each was charged with its part of the other. */
function chargedRatio(a: number, chargeA: number, b: number, chargeB: number): number {
  return (1 + a + chargeA * b) / (1 + b + chargeB * a);
}

/**
 * Scales the heavier server's requests in flight down. They are rounded at random, because any
 * fraction of a request would lose against an idle server.
 */
function scaledQueue({ inFlight }: Choosable, scale: number, random: () => number): number {
  return scale >= 1 ? inFlight : Math.floor(inFlight * scale + random());
}

/** Takes off as much of the heavier server's extra load as its weight explains. */
function scaledLoad({ load }: Choosable, other: Choosable, scale: number): number {
  return Math.min(load, Math.max(load * scale, other.load));
}

/**
 * Returns the chance that a call may move to a lighter server. A pair is drawn more often with the
 * heavy server first, and this evens that out, as in the Metropolis-Hastings algorithm.
 */
function moveChance(
  servers: readonly Choosable[],
  heavy: Choosable,
  light: Choosable,
  exponents: Exponents,
): number {
  const total = totalWeight(servers, -1, exponents);
  return (total - weightOf(heavy, exponents)) / (total - weightOf(light, exponents));
}

/** Returns a / b, or 1 if one is unknown or their difference is noise. */
function latencyRatio(aMs: number, bMs: number): number {
  const lowerMs = Math.min(aMs, bMs);
  return lowerMs === 0 || Math.max(aMs, bMs) < latencyNoise * lowerMs + 0.25 ? 1 : aMs / bMs;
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
    if (weight >= 1 || count === 1 || random() < weight) return index;
  }
  let left = random() * totalWeight(servers, except, exponents);
  for (let at = 0; at < servers.length; at++) {
    if (at !== except) left -= weightOf(servers[at], exponents);
    if (left < 0) return at;
  }
  return index;
}

function totalWeight(servers: readonly Choosable[], except: number, exponents: Exponents): number {
  let total = 0;
  for (let at = 0; at < servers.length; at++) {
    if (at !== except) total += weightOf(servers[at], exponents);
  }
  return total;
}

function power(base: number, exponent: number): number {
  if (exponent === 3) return base * base * base;
  if (exponent === 2) return base * base;
  return exponent === 1 ? base : base ** exponent;
}
