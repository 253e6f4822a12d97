/**
 * The `mycnet.workflows` plugin: durable workflows on the shards of sessions.
 *
 * run/ executes one run, and host/ stores and schedules the runs of a shard on its primary.
 * client.ts starts and manages runs from any node.
 */
import { z } from "zod";
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { type Coordination, coordination } from "../../../core/contracts/coordination.ts";
import { identity, policy } from "../../../core/contracts/identity.ts";
import { holders } from "../../../core/contracts/holders.ts";
import { settings } from "../../../core/contracts/node.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { queues } from "../../../core/contracts/queues.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { services } from "../../../core/contracts/services.ts";
import { sessions } from "../../../core/contracts/sessions.ts";
import { healthSources, metricFamilies, tracer } from "../../../core/contracts/telemetry.ts";
import { transactions } from "../../../core/contracts/transactions.ts";
import { type Workflows, workflows } from "../../../core/contracts/workflows.ts";
import { definePlugin, live, maybe, type Plugin } from "../../../core/kernel/plugin.ts";
import { reloadGuards } from "../../../core/kernel/reload_guard.ts";
import { RateLimitedLogger } from "../../../core/kit/rate_limited_logger.ts";
import { ChurnSet } from "../../shared/collections/churn_set.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import {
  decodePeriods,
  restoreComparisons,
  undonePeriods,
} from "../../shared/backup/partial_restores.ts";
import { followKey } from "../../shared/coordination/follow_key.ts";
import { engineHosts } from "../../shared/shards/engine.ts";
import { HeldCalls } from "../../shared/shards/held_calls.ts";
import { runningWork } from "../../shared/shards/running_work.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { Tracing } from "../../shared/calls/tracing.ts";
import { upgrade } from "../../shared/node/cluster_format.ts";
import { outboxReceivers } from "../../shared/shards/outbox.ts";
import { watchedJobs } from "../../shared/shards/watched_jobs.ts";
import { runReceiver } from "./receiver.ts";
import { runClient, runCollection } from "./client.ts";
import { Connection } from "./connection.ts";
import { runCacheBytes } from "./host/run_cache_size.ts";
import { WorkflowHost } from "./host/workflow_host.ts";
import { workflowRoutes } from "./routes.ts";
import { CommitComparison } from "./run_comparison.ts";
import type { NodeParts } from "./run/task.ts";
import { applicationSources } from "../../shared/views/application_status.ts";
import { workflowsSource } from "./application.ts";

/** Hosts and starts durable workflows. */
const plugin: Plugin<Workflows> = definePlugin({
  name: "mycnet.workflows",
  summary: "Durable workflows, written as async functions.",
  provides: workflows,
  needs: {
    identity,
    peers,
    policy,
    services,
    suspects,
    sessions: maybe(sessions),
    settings: maybe(settings),
    engineHosts: live(engineHosts),
    transactions: live(transactions),
    queues: live(queues),
    watchedJobs: live(watchedJobs),
    upgrades: live(upgrade),
    logs: live(replicationLog),
    engines: live(coordination),
    tracers: live(tracer),
    audits: live(auditLogs),
  },
  config: z.strictObject({}).meta({ "x-remote": [] }),
  setup({ host, needs, signal, own, contribute }): Workflows {
    const { id: node, type } = needs.identity.self;
    const connection = new Connection(host, needs, signal);
    const parts: NodeParts = {
      host,
      connection,
      node,
      tracing: new Tracing(),
      log: new RateLimitedLogger(host),
      transactions: needs.transactions,
      queues: needs.queues,
      watchedJobs: needs.watchedJobs,
      suspects: needs.suspects,
      runCacheBytes: () => runCacheBytes(hosting.shardCount, needs.settings?.memoryLimitBytes),
      undonePeriods: [],
      commitTokens: new Set(),
      attempts: new ChurnSet(),
      isDraining: false,
    };
    const hosting = new WorkflowHost({ ...needs, parts, held: own(new HeldCalls(host)) });
    own(parts.tracing.follow(needs.tracers));
    contribute(holders, {
      holdings: (absence) => absence === "short" ? hosting.pending() : [],
      handOver: ({ operation, workMs }) =>
        operation === "leave" ? undefined : hosting.drain(workMs),
    });
    contribute(runningWork, () => hosting.hasRunningSteps);
    contribute(applicationSources, workflowsSource(connection, needs));
    contribute(
      adminRoutes,
      workflowRoutes(connection, needs.services, (entry) => {
        for (const audit of needs.audits) audit.note({ ...entry, node, type });
      }),
    );
    contribute(outboxReceivers, runReceiver(connection, parts.tracing));
    contribute(reloadGuards, { uses: [transactions, queues, upgrade] });
    contribute(healthSources, () => hosting.health());
    for (const family of hosting.metrics()) contribute(metricFamilies, family);
    contribute(restoreComparisons, () => new CommitComparison());
    let following: AsyncDisposable | undefined;
    const followRestores = (engine: Coordination): Disposable =>
      followKey(host, engine, undonePeriods, (it) => parts.undonePeriods = decodePeriods(it));
    return {
      host(definition, body, options = {}) {
        following ??= needs.engines.each(followRestores);
        return hosting.host(definition, body as never, options);
      },
      run: (definition, id) => runClient(connection, definition, id) as never,
      runs: ({ name }) => runCollection(connection, name),
    };
  },
});
export default plugin;
