/** The deferred part of the plugin, which a client loads when it first uses a topic. */
import { adminRoutes, metricsSources } from "../../../core/mod.ts";
import { TopicCounters } from "./counters.ts";
import type { TopicsScope } from "./needs.ts";
import { topicRoutes } from "./routes.ts";
import { TopicNode } from "./topic_node.ts";

/** Starts publishing and subscribing, with the metrics and admin routes. */
export function startServer(scope: TopicsScope): TopicNode {
  const counters = scope.lasting("counters", () => new TopicCounters());
  const node = scope.own(new TopicNode(scope, counters));
  scope.contribute(metricsSources, {
    category: "communication",
    gauges: ["topic_subscriptions"],
    read: () => counters.read(),
  });
  scope.contribute(adminRoutes, topicRoutes(scope.host, node, scope.signal));
  return node;
}
