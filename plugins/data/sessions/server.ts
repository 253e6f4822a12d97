/** The part of the `sessions` plugin that hosts types and serves operators. */
import { messageTypes } from "@mycnet/protocols/frame";
import {
  adminRoutes,
  healthSources,
  holders,
  metricFamilies,
  reloadGuards,
  transactions,
} from "../../../core/mod.ts";
import { nativeMemory } from "../../shared/node/memory_shortage.ts";
import { isReady } from "../../shared/node/readiness.ts";
import { isRunning } from "../shards/requests/requests.ts";
import { outboxReceivers } from "../shards/outbox/receiver.ts";
import { QueryScheduler } from "../shards/queries/query_scheduler.ts";
import { applicationSources } from "../../shared/views/application_status.ts";
import { sessionBulkRoutes } from "./bulk/routes.ts";
import type { OpenClient } from "../shards/requests/client.ts";
import { lossRoutes } from "../shards/admin/losses.ts";
import { answer } from "../shards/hosting/request_server.ts";
import { dataHandler, dataRoutes } from "./requests/routes.ts";
import { dropRoutes } from "../shards/admin/drop.ts";
import { consumerRoutes } from "./history/consumer_routes.ts";
import { historyRoutes } from "./history/routes.ts";
import { historySource } from "./history/status.ts";
import { lagMetric } from "./history/type_history.ts";
import { SessionHost } from "../shards/hosting/shard_host.ts";
import {
  conversionMetric,
  diskMetric,
  sessionMetrics,
  sessionRoutes,
} from "../shards/admin/telemetry.ts";
import { indexRoutes } from "./indexes/routes.ts";
import type { SessionsScope } from "./needs.ts";
import { migrationRoutes } from "./schema/routes.ts";

/** What the rest of the plugin uses of this part. */
export interface SessionServer {
  readonly hosting: SessionHost;
  /** Answers this node's own request for data. */
  answer(body: Uint8Array, signal: AbortSignal): Promise<Uint8Array>;
}

/** Starts the part. */
export function startServer(scope: SessionsScope, open: OpenClient): SessionServer {
  const { needs, host, signal, own, contribute } = scope;
  const { services, log, databases, identity } = needs;
  const self = () => {
    const { cluster, type, id } = identity.self;
    return { cluster, type, id };
  };
  const queries = new QueryScheduler(host);
  const hosting: SessionHost = own(
    new SessionHost({
      host,
      services,
      log,
      databases,
      stores: needs.stores,
      self,
      queries,
      suspects: needs.suspects,
      memoryLimitBytes: needs.settings?.memoryLimitBytes,
      receivers: needs.receivers,
      transactions: needs.transactions,
      signal,
      isRunning: (run) => isRunning([...needs.engines][0], run),
      engines: needs.engines,
      isReady: () => needs.control === undefined || isReady(needs.control),
      openShards: open,
      openIndexHosts: open,
    }),
  );
  const access = { ...needs, host, signal, hosting, queries };
  own(needs.peers.handle(messageTypes["sessions.data"], dataHandler(access)));
  contribute(adminRoutes, dataRoutes(open, () => host.id()));
  contribute(adminRoutes, indexRoutes({ host, log, open }));
  contribute(adminRoutes, migrationRoutes(host, log, open));
  contribute(adminRoutes, consumerRoutes(log, open));
  contribute(adminRoutes, historyRoutes(host, log, open));
  contribute(metricFamilies, lagMetric(() => hosting.histories));
  contribute(applicationSources, historySource(log, open));
  contribute(adminRoutes, sessionBulkRoutes({ host, log, open }));
  contribute(adminRoutes, lossRoutes(open));
  contribute(adminRoutes, dropRoutes(access));
  if (log.onDropped) own(log.onDropped((type, generation) => hosting.erase(type, generation)));
  const statistics = () => hosting.statistics();
  contribute(nativeMemory, () => hosting.memoryBytes);
  contribute(reloadGuards, {
    holds: () => hosting.isHosting ? "hosted sessions" : undefined,
    uses: [outboxReceivers, transactions],
  });
  contribute(holders, {
    holdings: (absence) => absence === "short" ? hosting.pendingChecks : [],
  });
  contribute(healthSources, () => hosting.health());
  contribute(adminRoutes, sessionRoutes(statistics, () => hosting.diskBytes));
  contribute(metricFamilies, diskMetric(() => hosting.diskBytes));
  contribute(metricFamilies, conversionMetric(() => hosting.shardsToConvert));
  for (const family of sessionMetrics(statistics)) contribute(metricFamilies, family);
  return { hosting, answer: (body, ended) => answer(access, identity.self, body, ended) };
}
