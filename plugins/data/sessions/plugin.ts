/** The `sessions` plugin: hosts and calls keyed state that has one owner at a time. */
import { messageTypes } from "@mycnet/protocols/frame";
import { z } from "zod";
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { holders } from "../../../core/contracts/holders.ts";
import { identity, policy } from "../../../core/contracts/identity.ts";
import { messenger } from "../../../core/contracts/messenger.ts";
import { nodeControl, settings } from "../../../core/contracts/node.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { services } from "../../../core/contracts/services.ts";
import { type Sessions, sessions } from "../../../core/contracts/sessions.ts";
import { databases } from "../../../core/contracts/store.ts";
import { healthSources, metricFamilies } from "../../../core/contracts/telemetry.ts";
import { sessionBranches, transactions } from "../../../core/contracts/transactions.ts";
import { definePlugin, live, maybe, type Plugin } from "../../../core/kernel/plugin.ts";
import { reloadGuards } from "../../../core/kernel/reload_guard.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { nativeMemory } from "../../shared/node/memory_shortage.ts";
import { isReady } from "../../shared/node/readiness.ts";
import { isRunning, sessionShards } from "../../shared/backup/shard_requests.ts";
import { engineHosts } from "../../shared/shards/engine.ts";
import { outboxReceivers } from "../../shared/shards/outbox.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { sessionClients } from "./client.ts";
import { type OpenClient, shardOpener } from "./data/client.ts";
import { lossRoutes } from "./data/losses.ts";
import { collectionOf, dataHandler, dataRoutes } from "./data_access.ts";
import { dropRoutes } from "./drop.ts";
import { SessionHost } from "./host/session_host.ts";
import type { AnyHandlers } from "./host/session_type.ts";
import { conversionMetric, diskMetric, sessionMetrics, sessionRoutes } from "./host/telemetry.ts";
import { IndexClient } from "./indexes/client.ts";
import { indexRoutes } from "./indexes/routes.ts";
import { transactionalSessions } from "./participant/branches.ts";
import { migrationRoutes } from "./schema/routes.ts";

/** Hosts and calls sessions: keyed, replicated state with one owner at a time. */
const plugin: Plugin<Sessions> = definePlugin({
  name: "sessions",
  summary: "Keyed, replicated state with one owner at a time (virtual actors).",
  provides: sessions,
  needs: {
    services,
    log: replicationLog,
    databases,
    identity,
    policy,
    peers,
    messenger,
    suspects,
    settings: maybe(settings),
    control: maybe(nodeControl),
    engines: live(coordination),
    audits: live(auditLogs),
    receivers: live(outboxReceivers),
    transactions: live(transactions),
  },
  config: z.strictObject({}).meta({ "x-remote": [] }),
  setup({ needs, host, signal, own, contribute }): Sessions {
    const { services, log, databases, identity } = needs;
    const self = () => {
      const { cluster, type, id } = identity.self;
      return { cluster, type, id };
    };
    const hosting: SessionHost = own(
      new SessionHost({
        host,
        services,
        log,
        databases,
        self,
        suspects: needs.suspects,
        memoryLimitBytes: needs.settings?.memoryLimitBytes,
        receivers: needs.receivers,
        transactions: needs.transactions,
        signal,
        isRunning: (run) => isRunning([...needs.engines][0], run),
        engines: needs.engines,
        isReady: () => needs.control === undefined || isReady(needs.control),
        openShards: (type, options) => open(type, options),
        openIndexHosts: (type, options) => open(type, options),
      }),
    );
    const access = { ...needs, host, signal, hosting };
    const open: OpenClient = shardOpener(access);
    const indexes = new IndexClient({ host, log, open, signal });
    own(needs.peers.handle(messageTypes["sessions.data"], dataHandler(access)));
    contribute(sessionShards, open);
    contribute(engineHosts, (type, engine, options) => hosting.hostEngine(type, engine, options));
    contribute(adminRoutes, dataRoutes(open, () => host.id()));
    contribute(adminRoutes, indexRoutes({ host, log, open }));
    contribute(adminRoutes, migrationRoutes(host, log, open));
    contribute(adminRoutes, lossRoutes(open));
    contribute(adminRoutes, dropRoutes(access));
    if (log.onDropped) own(log.onDropped((type, generation) => hosting.erase(type, generation)));
    contribute(sessionBranches, transactionalSessions({ host, services, log }));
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
    return {
      host: (definition, handlers, options) =>
        hosting.host(definition, handlers as unknown as AnyHandlers, options),
      session: sessionClients(services),
      collection: (definition) => collectionOf(open, definition),
      query: (definition, name, conditions) => indexes.query(definition, name, conditions),
    };
  },
});

export default plugin;
