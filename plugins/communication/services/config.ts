/** The configuration schema of the `services` plugin. */
import { defaultBreakerConfig } from "@mycnet/protocols/balancing";
import { defaultHealthLimits } from "@mycnet/protocols/health";
import { z } from "zod";
import { boundedInt, boundedNumber, duration, nonEmptyString } from "../../../core/mod.ts";
import { defaultResultLimits } from "../../shared/calls/keyed.ts";
import { defaultHotSpotRate } from "./routing/hot_spot.ts";
import { jsonRules, serviceProblem } from "./rules/schema.ts";

const weights = z.record(z.string(), boundedNumber(0, 1000)).default({});

const route = z.lazy(() =>
  z.strictObject({
    balancer: nonEmptyString().optional(),
    weights,
    rules: jsonRules.optional().describe("Routing rules, tried in order."),
  })
);

export const config = z.strictObject({
  maxConcurrentCalls: boundedInt(1, 1_000_000).default(10_000)
    .describe(
      "Maximum concurrent calls per caller; the total for all callers is twice this. Further " +
        "calls fail as overloaded.",
    ),
  maxEndlessStreams: boundedInt(1, 1_000_000).optional()
    .describe(
      "Maximum subscriptions and endless streams per caller, which do not count as calls; the " +
        "total for all callers is twice this. Default: 50000, or maxConcurrentCalls if that is " +
        "higher.",
    ),
  balancer: nonEmptyString().default("adaptive")
    .describe(
      "The default load balancer, used when a client specifies none: the id of a balancer " +
        "under plugins.",
    ),
  weights: weights.describe(
    "Relative load balancing weights, by node id. Unlisted nodes have weight 1, and a node " +
      "with weight 0 is used only as a last resort. If no weights are set, `adaptive`, " +
      "`weighted`, `load`, `latency`, `least_connections` and `sticky` use each node's " +
      "`capacity.cpus`.",
  ),
  routes: z.record(z.string(), route)
    .superRefine((routes, context) => {
      for (const [service, { rules }] of Object.entries(routes)) {
        const message = rules && serviceProblem(service);
        if (message) context.addIssue({ code: "custom", path: [service, "rules"], message });
      }
    })
    .default({})
    .describe("Routing rules, and balancer and weight overrides, by service name."),
  subset: boundedInt(12, 10_000).default(48)
    .describe("Maximum number of servers per service that this node keeps links to (subsetting)."),
  hotSpotAbove: boundedNumber(1).default(defaultHotSpotRate).describe(
    "Call rate from this node to one server above which that server counts as a hot spot, in " +
      "calls per second averaged over a minute.",
  ),
  slowStart: duration(0, { maxMs: 3_600_000 }).describe(
    "Time over which a new or restarted server's share of the calls grows from a tenth to " +
      "all of it. Calls with an affinity key are not affected. 0 turns slow start off.",
  ),
  breaker: z.strictObject({
    failureThreshold: boundedInt(1).default(defaultBreakerConfig.failureThreshold)
      .describe(
        "Number of consecutive failures of a method that open a server's circuit breaker for " +
          "that method.",
      ),
    successThreshold: boundedInt(1).default(defaultBreakerConfig.successThreshold)
      .describe("Number of consecutive successes that close the circuit breaker again."),
    timeout: duration(defaultBreakerConfig.timeoutMs, { minMs: 1 })
      .describe("How long the circuit breaker stays open before a trial call."),
    maxOpenShare: boundedNumber(0, 1).default(defaultBreakerConfig.maxOpenShare)
      .describe(
        "Maximum fraction of a service's servers whose circuit breakers may be open at once. 0 " +
          "means none.",
      ),
  }).prefault({ timeout: undefined }).describe("Circuit breaker settings for failing servers."),
  check: z.strictObject({
    interval: duration("1s", { minMs: 10 }).describe("Time between health checks of a service."),
    timeout: duration("500ms", { minMs: 1 }).describe("Timeout for one health check."),
    failureThreshold: boundedInt(1).default(defaultHealthLimits.failureThreshold)
      .describe(
        "Number of consecutive failed checks after which the service is unhealthy on this node.",
      ),
  }).prefault({ interval: undefined, timeout: undefined })
    .describe("Health checks of the services on this node (the `check` option of `serve`)."),
  rates: z.record(
    z.string(),
    z.strictObject({
      perSecond: boundedNumber(0.001, 1e6).describe("Sustained rate, in calls per second."),
      burst: boundedNumber(1, 1e6).optional()
        .describe("Maximum burst, in calls. Default: one second's worth."),
    }),
  ).default({}).describe(
    "Per-caller rate limits on this node, by service name. They override the limits set by " +
      "the application.",
  ),
  maxDepth: boundedInt(1, 1000).default(32)
    .describe("Maximum depth of nested calls. This stops call cycles."),
  drainTimeout: duration("5s").describe(
    "How long a node that stops waits for running calls, jobs, steps and cron runs. It is also " +
      "the default of messenger, bulk and public-gateway.",
  ),
  maxResults: boundedInt(1, 1_000_000).default(defaultResultLimits.maxEntries)
    .describe(
      "Maximum idempotency keys kept in memory per caller, where the cluster does not record them. " +
        "The total for all callers is twice this.",
    ),
  maxResultBytes: boundedInt(0, 1024 * 1024 * 1024).default(defaultResultLimits.maxBytes)
    .describe(
      "Maximum bytes of responses cached per caller for repeated calls. The total for all " +
        "callers is twice this.",
    ),
  resultTtl: duration("10m", { minMs: 1000 })
    .describe("How long a response stays cached for repeated calls after its last use."),
});

/** The parsed configuration in the form that the plugin's components use, with durations in ms. */
export type LayerSettings = ReturnType<typeof settingsOf>;

export function settingsOf(it: z.output<typeof config>) {
  const { timeout, ...breaker } = it.breaker;
  return {
    maxConcurrentCalls: it.maxConcurrentCalls,
    maxEndlessStreams: it.maxEndlessStreams ?? Math.max(50_000, it.maxConcurrentCalls),
    balancer: it.balancer,
    weights: it.weights,
    routes: it.routes,
    subset: it.subset,
    hotSpotAbove: it.hotSpotAbove,
    slowStartMs: it.slowStart,
    breaker: { ...breaker, timeoutMs: timeout },
    check: {
      intervalMs: it.check.interval,
      timeoutMs: it.check.timeout,
      failureThreshold: it.check.failureThreshold,
    },
    rates: new Map(Object.entries(it.rates)),
    maxDepth: it.maxDepth,
    drainTimeoutMs: it.drainTimeout,
    results: {
      maxEntries: it.maxResults,
      maxBytes: it.maxResultBytes,
      maxAgeMs: it.resultTtl,
    },
  };
}
