/** The settings under `mycnet.plugins.peers.paths`. */
import { isIP } from "node:net";
import { z } from "zod";
import {
  boundedInt,
  boundedNumber,
  duration,
  isFullAddress,
  isWildcard,
} from "../../../../core/mod.ts";

const address = z.string().refine(
  (it) => isIP(it) === 0 ? isFullAddress(it) : !isWildcard(it),
  "must be an IP address of this node, or scheme://host:port",
);

/** The schema of the multi-homing settings. */
export const pathsConfig = z.strictObject({
  enabled: z.boolean().default(true)
    .describe("Set to false to keep each new link on the connection that it was opened on."),
  addresses: z.array(address).max(4).default([])
    .describe(
      "This node's addresses, one per network, best first. An IP address applies to every " +
        "transport that listens on all interfaces. Default: detected from the interfaces.",
    ),
  strategy: z.enum(["latency", "round_robin", "load", "operation"]).default("latency")
    .describe(
      "How traffic uses the paths to a peer: all on the fastest, calls in turn, calls to the " +
        "least loaded, or calls on the fastest and bulk transfers on the widest.",
    ),
  checkInterval: duration("100ms", { minMs: 10, maxMs: 1000 })
    .describe("Time between probes on each path to a peer with traffic."),
  failureThreshold: boundedInt(1, 50).default(3)
    .describe("Number of consecutive missed checks after which a path loses its traffic."),
  recoveryTime: duration("5s", { minMs: 1 })
    .describe(
      "Time over which a path gets its traffic back after a failure. It doubles, up to 8 " +
        "times, if the path fails again within a minute.",
    ),
  idleTimeout: duration("30s", { minMs: 1000 })
    .describe("Standby connections to a peer are closed after this long without regular traffic."),
  bufferBytes: boundedInt(64 * 1024, 2 ** 28).default(4 * 2 ** 20)
    .describe(
      "Unacknowledged bytes kept per link while a second path exists. Writers wait above it, " +
        "so set it to at least twice the bandwidth times the round-trip time.",
    ),
  latencyInterval: duration("5s", { minMs: 100 })
    .describe("Period over which the latency of a path is measured."),
  bandwidthInterval: duration("10s", { minMs: 1000 })
    .describe("Time between bandwidth measurements, of at most 128 KiB each."),
  lossInterval: duration("15s", { minMs: 1000 })
    .describe("Period over which the loss of a path is measured."),
  optimizeInterval: duration("60s", { minMs: 100 })
    .describe("Time between runs of the route optimiser."),
  minImprovement: boundedNumber(0, 1).default(0.2)
    .describe(
      "Fraction by which another path must lower the expected call time before traffic moves " +
        "to it. The gain must also be at least 5 ms.",
    ),
});

/** The multi-homing settings, with times in ms. */
export type PathsConfig = z.output<typeof pathsConfig>;
