/** The part of the `mycnet.shards` plugin that hosts types and serves operators. */
import { messageTypes } from "@mycnet/protocols/frame";
import {
  adminRoutes,
  errorFields,
  healthSources,
  metricFamilies,
  reloadGuards,
  transactions,
} from "../../../core/mod.ts";
import { isHalfLoaded, readStoredProgress } from "../../shared/backup/progress_record.ts";
import { nativeMemory } from "../../shared/node/memory_shortage.ts";
import { isReady } from "../../shared/node/readiness.ts";
import { dropRoutes } from "./admin/drop.ts";
import { lossRoutes } from "./admin/losses.ts";
import {
  conversionMetric,
  diskMetric,
  sessionMetrics,
  sessionRoutes,
  timerLagMetric,
} from "./admin/telemetry.ts";
import { ShardHost } from "./hosting/shard_host.ts";
import { outboxReceivers } from "./outbox/receiver.ts";
import { QueryScheduler } from "./queries/query_scheduler.ts";
import { isRunning } from "./requests/requests.ts";
import type { OpenShards } from "./requests/type_shards.ts";
import type { ShardsScope } from "./needs.ts";

/**
 * Creates the node's `ShardHost`, and contributes its request handler, health, routes and metrics.
 */
export function startServer(scope: ShardsScope, open: OpenShards): ShardHost {
  const { needs, host, signal, own, contribute } = scope;
  const { log, identity, control, engines } = needs;
  const hosting = own(
    new ShardHost({
      ...needs,
      host,
      signal,
      self: () => identity.self,
      queries: own(new QueryScheduler(host)),
      memoryLimitBytes: needs.settings?.memoryLimitBytes,
      isRunning: (run) => isRunning([...engines][0], run),
      isBeingLoaded: async (type, signal) =>
        isHalfLoaded(await readStoredProgress([...engines][0], signal), type),
      isReady: () => control === undefined || isReady(control),
    }),
  );
  const { store } = hosting;
  store.rewrite().catch((error) => {
    if (signal.aborted) return;
    host.log.warn("Could not rewrite the stored sessions for the state key.", errorFields(error));
  });
  own(needs.peers.handle(messageTypes["sessions.data"], hosting.dataHandler));
  own(log.onDropped((...args) => hosting.erase(...args)));
  contribute(nativeMemory, () => store.memoryBytes);
  contribute(reloadGuards, {
    holds: () => hosting.types.length > 0 ? "hosted sessions" : undefined,
    uses: [outboxReceivers, transactions],
  });
  contribute(
    healthSources,
    () => hosting.isReportedBySessions ? { status: "healthy" } : hosting.health(),
  );
  const statistics = () => hosting.statistics();
  contribute(adminRoutes, lossRoutes(open));
  contribute(adminRoutes, dropRoutes({ ...needs, signal }));
  contribute(adminRoutes, sessionRoutes(statistics, () => store.diskBytes));
  contribute(metricFamilies, diskMetric(() => store.diskBytes));
  contribute(metricFamilies, conversionMetric(() => store.shardsToConvert));
  contribute(metricFamilies, timerLagMetric(() => hosting.timerLags()));
  for (const family of sessionMetrics(statistics)) contribute(metricFamilies, family);
  return hosting;
}
