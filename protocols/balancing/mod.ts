/**
 * Load balancing: server selection, circuit breakers, rate limits and retry budgets.
 * @module
 */
export * from "./breaker.ts";
export * from "./call_window.ts";
export * from "./cost.ts";
export * from "./latency.ts";
export * from "./quantile.ts";
export * from "./rates.ts";
export * from "./rendezvous.ts";
export * from "./retries.ts";
export * from "./round_robin.ts";
export * from "./rules.ts";
export * from "./work_queue.ts";
