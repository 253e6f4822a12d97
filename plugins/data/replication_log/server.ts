/** The part of the `replication-log` plugin that hosts logs and serves operators. */
import {
  adminRoutes,
  healthSources,
  holders,
  metricFamilies,
  reloadGuards,
  stayHooks,
} from "../../../core/mod.ts";
import type { LogConfig } from "./settings/config.ts";
import { diskHealth } from "./hosting/disk_space.ts";
import type { FollowedLogs } from "./routing/followed_logs.ts";
import { BusyHolders } from "./node/busy_holders.ts";
import { Logs } from "./node/logs.ts";
import type { LogScope } from "./needs.ts";
import {
  growthHealth,
  logFamilies,
  logHealth,
  logHoldings,
  logRoutes,
  unavailableShards,
} from "./node/reports.ts";

/** Creates the node's `Logs`, and contributes their health, metrics, routes and drain hooks. */
export function startServer(scope: LogScope, config: LogConfig, followed: FollowedLogs): Logs {
  const { host, needs, own, contribute } = scope;
  const memoryLimitBytes = needs.settings?.memoryLimitBytes;
  const busy = new BusyHolders(host, needs.holders);
  const logs = own(new Logs({ ...needs, host, config, followed, memoryLimitBytes, busy }));
  contribute(holders, busy);
  contribute(stayHooks, (workMs, moved) => logs.jointStop.stay(workMs, moved));
  contribute(holders, {
    holdings: (absence) => logHoldings(logs, absence),
    handOver: logs.handOver,
  });
  contribute(reloadGuards, { holds: () => logs.hosted.size > 0 ? "shards" : undefined });
  contribute(healthSources, () => logHealth(logs, config));
  const usesDisk = (): boolean => logs.hosted.values().some((it) => it.replicator.isDurable);
  contribute(healthSources, () => diskHealth(usesDisk() ? needs.disk : undefined));
  contribute(healthSources, () => growthHealth(logs));
  contribute(healthSources, () => logs.unheld.health());
  contribute(adminRoutes, logRoutes(logs));
  for (const family of logFamilies(logs)) contribute(metricFamilies, family);
  followed.hostedSamples = () => unavailableShards(logs);
  return logs;
}
