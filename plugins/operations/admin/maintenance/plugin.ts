/**
 * The `upkeep` plugin: drains and restarts this node, and other nodes over their links.
 *
 * A node carries out a restart request itself: it drains, then exits with the code that makes its
 * supervisor start it again (`Node.restart`).
 *
 * A rolling restart (rolling_restart.ts) holds a lease, the `turn`, while it waits for each node to
 * return. Every node linked to the coordinating node records the lease for at most a minute and
 * refuses other holders. The lease expires even if its holder dies, and a node that forgets it does
 * no harm.
 *
 * Only full nodes may send these requests. Attempts by other nodes go to the audit log. Requests
 * bypass the messenger, which is paused on a draining node.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import {
  adminRoutes,
  anySignal,
  coordination,
  definePlugin,
  drained,
  emptyConfig,
  healthSources,
  holders,
  identity,
  live,
  type Maintenance,
  maintenance,
  messenger,
  metricsSources,
  nodeControl,
  peers,
  type Plugin,
  policy,
  rollingRestarts,
  services,
} from "../../../../core/mod.ts";
import { requestHandler } from "../../../shared/network/request_handler.ts";
import { deferOnClient } from "../../../shared/node/deferred_part.ts";
import { lazyModule } from "../../../shared/node/lazy_module.ts";
import { workAborted } from "../../../shared/node/running_work.ts";
import { maintenanceRoutes, NodeMaintenance } from "./node_maintenance.ts";
import { QuiescenceLease } from "./quiescence.ts";

const restartRoutesModule = lazyModule(() => import("./rolling_restart_routes.ts"));

/** The plugin. */
const plugin: Plugin<Maintenance> = definePlugin({
  name: "upkeep",
  summary: "Drains and restarts this node and other nodes.",
  provides: maintenance,
  needs: {
    control: nodeControl,
    identity,
    policy,
    peers,
    messenger,
    services,
    holders: live(holders),
    restarts: live(rollingRestarts),
    engines: live(coordination),
  },
  config: emptyConfig,
  async setup(scope): Promise<Maintenance> {
    const { needs, host, own, contribute, signal, closing, lasting } = scope;
    const departures = lasting("departures", () => ({}));
    const { self } = needs.identity;
    const stopped = anySignal(signal, closing);
    let isDrained = false;
    own(host.on(drained, () => void (isDrained = true)));
    const node = new NodeMaintenance({
      ...needs,
      departures,
      quiescence: own(new QuiescenceLease({ ...needs, host })),
      self,
      host,
      stopped,
      isDrained: () => isDrained,
    });
    contribute(adminRoutes, maintenanceRoutes(node, self.id));
    const handler = requestHandler((it) => node.answer(it), "the maintenance request failed");
    own(needs.peers.handle(messageTypes["node.upkeep"], handler));
    const counts = lasting("counts", () => ({ work_aborted: 0 }));
    own(host.on(workAborted, (count) => void (counts.work_aborted += count)));
    contribute(metricsSources, {
      category: "failover",
      read: () => ({ rolling_restarts: node.rollingRestarts, ...counts }),
    });
    const current = () => ({ maintenance: node, services: needs.services.list() });
    await deferOnClient(scope, self, restartRoutesModule, (it) => {
      const routes = it.rollingRestartRoutes(self.id, current, host, signal);
      needs.restarts.each(() => contribute(adminRoutes, routes));
    });
    contribute(
      healthSources,
      () =>
        needs.control.draining
          ? {
            status: "degraded",
            reason: "the node is draining and accepts no new work until it is restarted",
          }
          : { status: "healthy" },
    );
    return node;
  },
});

export default plugin;
