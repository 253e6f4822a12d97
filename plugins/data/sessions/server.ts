/** The part of the `sessions` plugin that hosts types and serves operators. */
import type { Principal } from "@mycnet/protocols/identity";
import {
  adminRoutes,
  healthSources,
  holders,
  type HostSessionOptions,
  isSessionType,
  MycnetError,
  RateLimitedLogger,
  reloadGuards,
  type ReshardOptions,
  type ReshardReport,
  type SessionDefinition,
} from "../../../core/mod.ts";
import { Semaphore } from "../../shared/collections/semaphore.ts";
import { ClusterClock, withAgreedTime } from "../../shared/node/cluster_clock.ts";
import { formatOf } from "../../shared/shards/layout.ts";
import { sessionBulkRoutes } from "./bulk/routes.ts";
import { bulkFeature } from "./bulk/shard_writes.ts";
import { expiryHealth, HostRules } from "./expiry/host_rules.ts";
import { type AnyHandlers, SessionType } from "./handlers/session_type.ts";
import { startHistory } from "./history/feature.ts";
import { indexesFeature } from "./indexes/feature.ts";
import { findFilter, indexRoutes } from "./indexes/routes.ts";
import { stateIndexing } from "./indexes/state_indexing.ts";
import { sessionsFeature } from "./primary/feature.ts";
import { sessionCode } from "./primary/session_runner.ts";
import { dataRoutes } from "./requests/routes.ts";
import { reshardFeature } from "./reshard/feature.ts";
import { reshardRoutes } from "./reshard/routes.ts";
import { reshard } from "./reshard/run.ts";
import { SchemaChecks } from "./schema/feature.ts";
import { migrationRoutes } from "./schema/routes.ts";
import { tableHandlers } from "./tables/handlers.ts";
import { RunningTimers } from "./timers/running_timers.ts";
import type { Hosting, ShardHost } from "../shards/hosting/shard_host.ts";
import { outboxReceivers } from "../shards/outbox/receiver.ts";
import type { ShardType } from "../shards/term/shard_type.ts";
import type { SessionsScope } from "./needs.ts";

/** The functions that the plugin's public API delegates to this part. */
export interface SessionServer {
  host(definition: SessionDefinition, handlers: AnyHandlers, options?: HostSessionOptions): Hosting;
  reshard(type: string, options: ReshardOptions): Promise<ReshardReport>;
}

/**
 * Registers the features of sessions with the shard runtime, and their routes and health checks.
 */
export function startServer(scope: SessionsScope, hosting: ShardHost): SessionServer {
  const { needs, host, signal, own, contribute } = scope;
  const { shards: { open }, log, identity, engines, receivers, suspects } = needs;
  const self = (): Principal => {
    const { cluster, type, id } = identity.self;
    return { cluster, type, id };
  };
  const schemas = new SchemaChecks({ log, engines, openShards: open, self });
  const clock = new ClusterClock(host, needs.clocks);
  const typeDependencies = {
    // With the cluster's time, a host whose clock is wrong neither fires timers nor expires
    // sessions.
    host: withAgreedTime(host, clock),
    isTimeKnown: () => clock.confirm(),
    receivers,
    indexing: stateIndexing,
    standardHandlers: tableHandlers,
  };
  const { features } = hosting;
  own(features.register(sessionsFeature));
  own(features.register(schemas.feature));
  own(features.register(bulkFeature));
  own(features.register(indexesFeature(open)));
  own(features.register(startHistory(scope, open)));
  own(features.register(reshardFeature({ log, engines })));
  const resharding = { host, identity, log, engines, open, signal };
  const isSessions = (type: ShardType): boolean => type instanceof SessionType;
  own({ [Symbol.asyncDispose]: () => hosting.stop(isSessions) });

  contribute(adminRoutes, dataRoutes(open, () => host.id()));
  contribute(adminRoutes, indexRoutes({ host, log, open }));
  contribute(adminRoutes, migrationRoutes(host, log, open));
  contribute(adminRoutes, sessionBulkRoutes({ host, open }, findFilter));
  contribute(adminRoutes, reshardRoutes(resharding));
  contribute(reloadGuards, {
    holds: () => hosting.types.some(isSessions) ? "hosted sessions" : undefined,
    uses: [outboxReceivers],
  });
  // Only a short absence, such as a rolling restart, waits for the checks of schemas.
  contribute(holders, { holdings: (absence) => absence === "short" ? schemas.holdings : [] });
  const runningTimers = new RunningTimers(host);
  for (const holder of runningTimers.holders) contribute(holders, holder);
  contribute(healthSources, () => schemas.health());
  contribute(healthSources, () => hosting.health());
  const rulesByType = new WeakMap<ShardType, HostRules>();
  contribute(healthSources, () => expiryHealth(hosting.types.map((it) => rulesByType.get(it))));
  // This plugin reports the shard runtime's health above, so the runtime must not do so too.
  hosting.isReportedBySessions = true;
  own({ [Symbol.dispose]: () => hosting.isReportedBySessions = false });
  return {
    reshard: (type, options) => reshard(resharding, type, options),
    host(definition, handlers, options = {}) {
      // The shard runtime may still run, and would host the type without its features.
      if (signal.aborted) throw new MycnetError("closed", "the sessions plugin has stopped");
      if (!isSessionType(definition)) {
        throw new MycnetError("invalid_argument", "host: expected a definition from defineSession");
      }
      const clusterFormat = (): number => formatOf(log.routes(definition.name));
      const type = new SessionType(definition, handlers, { ...typeDependencies, clusterFormat });
      const hostRules = new HostRules(type, { log, open });
      rulesByType.set(type, hostRules);
      const code = sessionCode(type, {
        hostRules,
        self,
        suspects,
        log: new RateLimitedLogger(host),
        timerSlots: new Semaphore(options.maxConcurrentTimers ?? Infinity),
        runningTimers,
        open: (options) => open(definition.name, options),
      });
      return hosting.host(code, options);
    },
  };
}
