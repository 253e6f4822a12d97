/** Registers histories with the shards of session types, and serves their operators. */
import { adminRoutes, healthSources, metricFamilies } from "../../../../core/mod.ts";
import { applicationSources } from "../../../shared/views/application_status.ts";
import { SessionType } from "../handlers/session_type.ts";
import type { RequestRule, ShardFeature } from "../../shards/primary/feature.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { consumerRoutes } from "./consumer_routes.ts";
import { HistoryDiskUse } from "./disk_use.ts";
import type { HistoryPrimary } from "./history_primary.ts";
import type { HistoryShards, HistoryStatus } from "./requests.ts";
import { historyRoutes } from "./routes.ts";
import { settingsRow } from "./rows.ts";
import type { HistoryScope } from "./scope.ts";
import { historyReads, historyWrites } from "./shard_requests.ts";
import { historySource } from "./status.ts";
import { lagMetric, TypeHistory } from "./type_history.ts";

const noHistory: HistoryStatus = { retentionMs: 0, bytes: 0, consumers: [] };
const read: RequestRule = { access: "read" };

const rules: Record<string, RequestRule> = {
  ...Object.fromEntries(Object.keys(historyReads).map((it) => [it, read])),
  history: { ...read, reads: "read a session's history" },
  deletedKeys: { ...read, reads: "listed deleted sessions" },
  claimConsumer: { ...read, reads: "followed changes" },
  historyStatus: { ...read, otherwise: () => noHistory },
  keepHistory: { access: "host" },
  undo: { writes: "undid changes", hasDryRun: true },
  revert: { writes: "reverted a session" },
  trimHistory: { writes: "shortened a history", hasDryRun: true },
  dropHistory: { writes: "dropped a history" },
  setAside: { writes: "set a consumer's key aside" },
  retryConsumer: { writes: "retried a parked consumer" },
  dropConsumer: { writes: "dropped a consumer" },
};

/** Adds the routes, metrics and health of histories to a plugin, and returns the feature. */
export function startHistory(
  { host, needs, own, contribute }: HistoryScope,
  open: OpenShards<HistoryShards>,
): ShardFeature<HistoryPrimary> {
  const { log, stores, databases: disk } = needs;
  const hosted = new Set<TypeHistory>();
  const histories = (): TypeHistory[] => [...hosted];
  const diskUse = own(new HistoryDiskUse({ host, stores, disk, histories }));
  contribute(adminRoutes, consumerRoutes(open));
  contribute(adminRoutes, historyRoutes(host, log, open));
  contribute(metricFamilies, lagMetric(histories));
  contribute(applicationSources, historySource(log, open));
  contribute(healthSources, () => {
    const reason = diskUse.warning;
    return reason ? { status: "degraded", reason, allowsDeploy: true } : { status: "healthy" };
  });
  return {
    name: "history",
    rowPrefix: settingsRow,
    host(context) {
      const { type } = context;
      if (!(type instanceof SessionType)) return undefined;
      const history = new TypeHistory(type, context, open);
      hosted.add(history);
      history.signal.addEventListener("abort", () => hosted.delete(history));
      const { history: retention, durability } = type.definition.session;
      if (retention !== undefined && durability !== "memory") diskUse.start();
      return history;
    },
    handlers: { ...historyReads, ...historyWrites },
    hostHandlers: { releaseBallast: () => diskUse.releaseBallast() },
    rules,
  };
}
