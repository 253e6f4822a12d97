/** The `delivery` plugin: acknowledged messages over the node's links. */
import {
  databases,
  definePlugin,
  type Delivery,
  delivery,
  healthSources,
  holders,
  identity,
  live,
  liveConfig,
  memberStates,
  metricsSources,
  peers,
  type Plugin,
  policy,
  reloadGuards,
} from "../../../../core/mod.ts";
import { suspects } from "../../../shared/calls/suspects.ts";
import { deliveryConfig } from "./config.ts";
import { newSenders, NodeDelivery } from "./delivery.ts";
import { OutboxHolder } from "./outbox_holder.ts";

/**
 * The plugin that retransmits messages until they are acknowledged, and delivers them once and in
 * order.
 */
const plugin: Plugin<Delivery> = definePlugin({
  name: "delivery",
  summary:
    "Reliable messaging: resends messages until they are acknowledged, and deduplicates them.",
  provides: delivery,
  needs: { peers, databases, identity, policy, suspects, states: live(memberStates) },
  config: deliveryConfig.meta({
    "x-remote": [
      "window",
      "outbox",
      "waitingBytes",
      "retries",
      "ackTimeout",
      "maxBackoff",
      "attempts",
      "maxAge",
      "deadLetterBytes",
      "slowAfter",
      "maxSenders",
    ],
  }),
  setup(scope): Delivery {
    const { host, needs, own, contribute } = scope;
    const config = liveConfig(scope);
    const { identity, ...others } = needs;
    const { id: self, type, ephemeral = false } = identity.self;
    // Peers do not see a reload as a restart: they retransmit received messages that were not
    // acknowledged.
    const senders = scope.lasting("senders", newSenders);
    const node = own(new NodeDelivery({ ...others, host, self, type, ephemeral, config, senders }));
    contribute(metricsSources, {
      category: "communication",
      gauges: ["messages_in_flight", "outbox_messages", "outbox_bytes", "dead_letters"],
      read: () => node.metrics(),
    });
    contribute(reloadGuards, {
      holds: () =>
        node.waiting().some((it) => it.messages > 0) ? "undelivered messages" : undefined,
    });
    contribute(healthSources, () => node.health());
    contribute(holders, new OutboxHolder(host, node, ephemeral));
    return node;
  },
});

export default plugin;
