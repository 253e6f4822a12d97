/** The `messenger` plugin: named messages over the node's links. */
import { z } from "zod";
import {
  boundedInt,
  definePlugin,
  delivery,
  duration,
  identity,
  live,
  locks,
  membership,
  type Messenger,
  messenger,
  metricsSources,
  peers,
  type Plugin,
  reloadGuards,
  requiredDuration,
  spores,
  tracer,
} from "../../../../core/mod.ts";
import { defaultResultLimits, KeyedRequests } from "../../../shared/calls/keyed.ts";
import { Tracing } from "../../../shared/calls/tracing.ts";
import { KnownServers } from "./known_servers.ts";
import { NodeMessenger } from "./messenger.ts";
import { fencesOf } from "../../../shared/calls/fences.ts";
import { pauseInStops } from "../../../shared/node/pausable.ts";
import { typedMessenger } from "./typed_messenger.ts";

/**
 * The plugin that provides named messages: send, request, broadcast, scatter, quorum and handle.
 */
const plugin: Plugin<Messenger> = definePlugin({
  name: "messenger",
  summary: "Named messages between nodes: send, request, broadcast, scatter and quorum.",
  provides: messenger,
  needs: {
    peers,
    delivery,
    identity,
    tracers: live(tracer),
    memberships: live(membership),
    sporeTables: live(spores),
    locks: live(locks),
  },
  config: z.strictObject({
    maxResults: boundedInt(1, 1_000_000).default(defaultResultLimits.maxEntries)
      .describe(
        "Maximum idempotency keys remembered per sender. The total for all senders is twice this.",
      ),
    maxResultBytes: boundedInt(0, 1024 * 1024 * 1024).default(defaultResultLimits.maxBytes)
      .describe(
        "Maximum bytes of responses cached per sender for repeated requests. The total for " +
          "all senders is twice this.",
      ),
    resultTtl: duration("10m", { minMs: 1000 })
      .describe("How long a response stays cached for repeated requests after its last use."),
    drainTimeout: requiredDuration().optional().describe(
      "How long to wait for running handlers when the node stops or reloads. Default: " +
        "services.drainTimeout for a stop, and 5s for a reload.",
    ),
    handlerTimeout: duration("30m", { minMs: 10 })
      .describe(
        "Timeout for the handler of a guaranteed message. Exceeding it counts as a failed " +
          "attempt.",
      ),
  }).meta({
    "x-remote": ["maxResults", "maxResultBytes", "resultTtl", "drainTimeout", "handlerTimeout"],
  }),
  setup(scope): Messenger {
    const { peers, delivery, identity, tracers, memberships, sporeTables } = scope.needs;
    const tracing = new Tracing();
    scope.own(tracing.follow(tracers));
    const keyed = scope.lasting("keys", () => new KeyedRequests(scope.host));
    const limit = (config: typeof scope.config) => {
      const { maxResults: maxEntries, maxResultBytes: maxBytes, resultTtl: maxAgeMs } = config;
      keyed.limits = () => ({ maxEntries, maxBytes, maxAgeMs });
      return true;
    };
    limit(scope.config);
    scope.onReconfigure(limit);
    const servers = scope.own(
      new KnownServers(scope.host, identity.self, memberships, sporeTables),
    );
    const node = scope.own(
      new NodeMessenger(
        scope.host,
        peers,
        delivery,
        tracing,
        keyed,
        () => scope.config,
        servers,
        identity.self.id,
      ),
    );
    const counts = scope.lasting("counts", () => ({ messages_invalid: 0 }));
    scope.contribute(metricsSources, {
      category: "communication",
      read: () => ({ ...node.metrics(), ...counts }),
    });
    pauseInStops(scope, node);
    scope.contribute(reloadGuards, {
      holds: () => node.hasOpenRequests ? "requests in flight" : undefined,
    });
    return typedMessenger(node, fencesOf(scope.needs.locks), () => void counts.messages_invalid++);
  },
});

export default plugin;
