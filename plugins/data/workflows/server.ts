/** The part of the `mycnet.workflows` plugin that hosts workflows and serves operators. */
import { ChurnMap } from "@mycnet/protocols/churn-map";
import {
  adminRoutes,
  type Coordination,
  healthSources,
  holders,
  mebibyte,
  metricFamilies,
  RateLimitedLogger,
  type Workflows,
} from "../../../core/mod.ts";
import { QuiesceState } from "../../shared/node/running_work.ts";
import { decodePeriods, restoreComparisons, undonePeriods } from "../shared/partial_restores.ts";
import { followKey } from "../../shared/coordination/follow_key.ts";
import { LongPolls } from "../shards/engines/long_polls.ts";
import { Tracing } from "../../shared/calls/tracing.ts";
import type { WorkflowsScope } from "./needs.ts";
import { Connection } from "./requests/connection.ts";
import { WorkflowHost } from "./host/workflow_host.ts";
import { workflowRoutes } from "./admin/routes.ts";
import { wrapGlobals } from "./run/body_globals.ts";
import { hideBodyRejections } from "./run/rejections.ts";
import { CommitComparison } from "./admin/run_comparison.ts";
import type { NodeParts } from "./run/task.ts";
import { applicationSources } from "../../shared/views/application_status.ts";
import { ClusterClock, withAgreedTime } from "../../shared/node/cluster_clock.ts";
import { TimeSlicer } from "../../shared/node/time_slicer.ts";
import { workflowsSource } from "./admin/application.ts";
import { ReloadGates } from "../../shared/node/reload_gate.ts";

const maxShardBytes = 16 * mebibyte;
/** The share of the limit that the caches take if the node leads every shard. */
const limitShare = 1 / 8;

/** Registers routes, metrics and health. The globals are wrapped only once a workflow is hosted. */
export function startServer(
  { host, needs, own, contribute }: WorkflowsScope,
  connection: Connection,
  tracing: Tracing,
): Pick<Workflows, "host"> {
  const { id: node, type } = needs.identity.self;
  const parts: NodeParts = {
    host: withAgreedTime(host, new ClusterClock(host, needs.clocks)),
    connection,
    node,
    tracing,
    log: new RateLimitedLogger(host),
    transactions: needs.transactions,
    watchedJobs: needs.watchedJobs,
    suspects: needs.suspects,
    runCacheBytes: () => runCacheBytes(hosting.shardCount, needs.settings?.memoryLimitBytes),
    undonePeriods: [],
    slicer: new TimeSlicer(host),
    commitTokens: new Set(),
    attempts: new ChurnMap(),
    quiescing: new QuiesceState(),
    gate: new ReloadGates(host, "background").create(),
    isDraining: false,
  };
  const hosting = new WorkflowHost({ ...needs, parts, longPolls: own(new LongPolls(host)) });
  contribute(holders, {
    holdings: () => [],
    handOver: ({ operation, workMs }) => operation === "leave" ? undefined : hosting.drain(workMs),
    isBusy: () => hosting.hasRunningSteps,
    quiesce(signal, wait) {
      parts.quiescing.add(signal, wait);
      return () => hosting.runningSteps();
    },
  });
  contribute(applicationSources, workflowsSource(connection, needs));
  contribute(
    adminRoutes,
    workflowRoutes(connection, needs.services, (entry) => {
      for (const audit of needs.audits) audit.note({ ...entry, node, type });
    }),
  );
  contribute(healthSources, () => hosting.health());
  for (const family of hosting.metrics()) contribute(metricFamilies, family);
  contribute(restoreComparisons, () => new CommitComparison());
  let hiding: Disposable | undefined;
  let following: AsyncDisposable | undefined;
  const followRestores = (engine: Coordination): Disposable =>
    followKey(host, engine, undonePeriods, (it) => {
      parts.undonePeriods = decodePeriods(it);
    });
  return {
    host(definition, body, options = {}) {
      hiding ??= own(hideBodyRejections());
      wrapGlobals();
      following ??= needs.engines.each(followRestores);
      return hosting.host(definition, body as never, options);
    },
  };
}

/** Returns the size of one shard's cache on a node that hosts this many shards, in bytes. */
function runCacheBytes(shards: number, memoryLimitBytes: number = Infinity): number {
  return Math.min(maxShardBytes, limitShare * memoryLimitBytes / shards);
}
