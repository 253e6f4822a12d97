/**
 * Load balancing: server selection, circuit breakers, rate limits and retry budgets.
 * @module
 */
import { LatencyQuantile } from "./quantile.ts";
import type { AffinityServer } from "./rendezvous.ts";

export * from "./breaker.ts";
export * from "./cost.ts";
export * from "./latency.ts";
export * from "./quantile.ts";
export * from "./rates.ts";
export * from "./rendezvous.ts";
export * from "./retries.ts";
export * from "./round_robin.ts";
export * from "./rules.ts";
export * from "./work_queue.ts";

/**
 * A streaming estimate of a high latency quantile, in constant memory.
 * @deprecated Use {@linkcode LatencyQuantile}.
 */
export const UsualTime: typeof LatencyQuantile = LatencyQuantile;
/**
 * A streaming estimate of a high latency quantile, in constant memory.
 * @deprecated Use {@linkcode LatencyQuantile}.
 */
export type UsualTime = LatencyQuantile;

/**
 * A server in an `AffinityTable`.
 * @deprecated Use {@linkcode AffinityServer}.
 */
export type Keeper = AffinityServer;
