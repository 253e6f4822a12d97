/** The `delivery` plugin: acknowledged messages over the node's links. */
import {
  databases,
  definePlugin,
  type Delivery,
  delivery,
  healthSources,
  holders,
  identity,
  liveConfig,
  metricsSources,
  peers,
  type Plugin,
  policy,
  reloadGuards,
} from "../../../../core/mod.ts";
import { suspects } from "../../../shared/calls/suspects.ts";
import { deferOnClient } from "../../../shared/node/deferred_part.ts";
import { lazyModule } from "../../../shared/node/lazy_module.ts";
import { Counters, deliveryConfig, fileName } from "./config.ts";
import { DeferredDelivery } from "./deferred_delivery.ts";
import type { NodeDelivery } from "./delivery.ts";
import { OutboxHolder } from "./outbox_holder.ts";

const gauges = ["messages_in_flight", "outbox_messages", "outbox_bytes", "dead_letters"];

const deliveryModule = lazyModule(() => import("./delivery.ts"));

/**
 * The plugin that retransmits messages until they are acknowledged, and delivers them once and in
 * order.
 */
const plugin: Plugin<Delivery> = definePlugin({
  name: "delivery",
  summary:
    "Reliable messaging: resends messages until they are acknowledged, and deduplicates them.",
  provides: delivery,
  needs: { peers, databases, identity, policy, suspects },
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
  async setup(scope): Promise<Delivery> {
    const { host, needs, own, contribute } = scope;
    const config = liveConfig(scope);
    const { peers, databases, identity, policy, suspects } = needs;
    const { id: self } = identity.self;
    let standIn: DeferredDelivery | undefined;
    const part = await deferOnClient(scope, identity.self, deliveryModule, (it): NodeDelivery => {
      // Peers do not see a reload as a restart: they retransmit received messages that were not
      // acknowledged.
      const senders = scope.lasting("senders", it.newSenders);
      const create = () =>
        new it.NodeDelivery({ host, self, peers, databases, policy, suspects, config, senders });
      return own(standIn?.handOver(create) ?? create());
    });
    // An earlier process may have left messages in the outbox.
    if (databases.exists(fileName)) await part.get();
    if (part.current === undefined) standIn = own(new DeferredDelivery(host, peers, part));
    const node: Delivery = standIn ?? await part.get();
    contribute(metricsSources, {
      category: "communication",
      gauges,
      read: () =>
        part.current?.metrics() ??
          { ...new Counters().metrics(), ...Object.fromEntries(gauges.map((it) => [it, 0])) },
    });
    contribute(reloadGuards, {
      holds: () =>
        part.hasWaitingCalls || node.waiting().some((it) => it.messages > 0)
          ? "undelivered messages"
          : undefined,
    });
    contribute(healthSources, () => part.current?.health() ?? { status: "healthy" });
    contribute(holders, new OutboxHolder(host, part));
    return node;
  },
});

export default plugin;
