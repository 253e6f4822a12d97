/**
 * The `replication-log` plugin: sharded primary-backup logs, on which sessions are built.
 *
 * replicator.ts is the data path of a log, and placer.ts decides which nodes hold each shard.
 * `@mycnet/protocols/replication` has the rules that make both safe.
 */
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { holders } from "../../../core/contracts/holders.ts";
import { identity, policy } from "../../../core/contracts/identity.ts";
import { nodeControl, settings, stayHooks } from "../../../core/contracts/node.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { type ReplicationLog, replicationLog } from "../../../core/contracts/replication_log.ts";
import { store } from "../../../core/contracts/store.ts";
import { healthSources, metricFamilies } from "../../../core/contracts/telemetry.ts";
import { liveConfig } from "../../../core/kernel/config.ts";
import { definePlugin, live, maybe, type Plugin } from "../../../core/kernel/plugin.ts";
import { reloadGuards } from "../../../core/kernel/reload_guard.ts";
import { runningWork } from "../../shared/shards/running_work.ts";
import { config } from "./config.ts";
import { Logs } from "./logs.ts";
import { logFamilies, logHealth, logHoldings, logRoutes } from "./reports.ts";

/** Provides sharded primary-backup logs. */
const plugin: Plugin<ReplicationLog> = definePlugin({
  name: "replication-log",
  summary: "Replicates sharded logs to backups, which take over if a primary fails.",
  provides: replicationLog,
  needs: {
    identity,
    policy,
    peers,
    coordination,
    store: maybe(store),
    settings: maybe(settings),
    control: maybe(nodeControl),
    work: live(runningWork),
  },
  config,
  setup(scope): ReplicationLog {
    const { host, needs, own, contribute } = scope;
    const config = liveConfig(scope);
    const memoryLimitBytes = needs.settings?.memoryLimitBytes;
    const logs = own(new Logs({ ...needs, host, config, memoryLimitBytes }));
    contribute(stayHooks, (workMs, moved) => logs.jointStop.stay(workMs, moved));
    contribute(holders, {
      holdings: (absence) => logHoldings(logs, absence),
      handOver: logs.handOver,
    });
    contribute(reloadGuards, { holds: () => logs.hosted.size > 0 ? "shards" : undefined });
    contribute(healthSources, () => logHealth(logs, config));
    contribute(adminRoutes, logRoutes(logs));
    for (const family of logFamilies(logs)) contribute(metricFamilies, family);
    return logs;
  },
});
export default plugin;
