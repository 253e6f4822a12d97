/** The configuration of the `memory-exchange` plugin. */
import { z } from "zod";
import { duration } from "../../../core/mod.ts";

export const exchangeConfig = z.strictObject({
  maxConnectionsPerNode: z.int().min(1).max(4).default(4)
    .describe("Number of links to each address of the backup and through each relay."),
  maxRelays: z.int().min(0).max(8).default(3)
    .describe(
      "Maximum number of rhizomorph nodes used as additional relay paths. Requires the relay " +
        "plugin.",
    ),
  connectionTimeout: duration("5s", { minMs: 10 }).describe("Timeout for dialling a link."),
  bandwidthMonitorInterval: duration("1s", { minMs: 10 })
    .describe("How often to measure path throughput and look for new paths."),
  healthCheckInterval: duration("100ms", { minMs: 10 }).describe(
    "Time between link health checks.",
  ),
  silenceTimeout: duration("3s", { minMs: 50 })
    .describe("The other node is considered lost after this long without a message on any path."),
  loadBalancing: z.enum(["adaptive_bandwidth", "weighted", "least_connections"])
    .default("adaptive_bandwidth")
    .describe(
      "How chunks are assigned to links: earliest expected completion (adaptive_bandwidth), in " +
        "turn (weighted) or least busy (least_connections).",
    ),
  failureThresholds: z.strictObject({
    maxLatency: duration("100ms", { minMs: 1 })
      .describe(
        "A link with higher latency gets half its load. A response that is this late counts as " +
          "a missed health check.",
      ),
    maxPacketLoss: z.number().min(0).max(1).default(0.01)
      .describe(
        "A link that misses more than this fraction of its health checks gets half its load.",
      ),
    consecutiveFailures: z.int().min(1).max(1000).default(3)
      .describe("Number of consecutive missed health checks after which a link has failed."),
  }).prefault({}),
  recovery: z.strictObject({
    retryInterval: duration("5s", { minMs: 10 }).describe(
      "Initial delay before redialling a lost link.",
    ),
    maxRetryAttempts: z.int().min(0).max(100).default(10)
      .describe("Number of failed dials after which redialling pauses for ten minutes."),
    backoffMultiplier: z.number().min(1).max(10).default(1.5)
      .describe("Factor by which the redial delay grows after each attempt."),
  }).prefault({}),
  compression: z.enum(["auto", "always", "never"]).default("auto")
    .describe(
      "When to compress pages (XOR delta and zstd). auto compresses while the combined " +
        "throughput of all paths is below 2 Gbit/s.",
    ),
  deltaCacheBytes: z.int().min(4096).max(2 ** 32).default(64 * 1024 * 1024)
    .describe(
      "Size of the cache of sent pages used for XOR deltas, in bytes per replicated memory.",
    ),
}).refine((it) => it.silenceTimeout >= 3 * it.healthCheckInterval, {
  path: ["silenceTimeout"],
  message: "must be at least three times healthCheckInterval",
});

/** The parsed configuration. Times are in ms. */
export type ExchangeConfig = z.output<typeof exchangeConfig>;
