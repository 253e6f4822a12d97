/**
 * The part of the `mycnet.queues` plugin that stores and runs jobs, and serves operators.
 *
 * It wires two independent halves. `QueueHost` stores the queues, on full nodes only. Each `Worker`
 * runs jobs, on any node, and reaches its queue through the `Connection` as a client does.
 */
import {
  adminRoutes,
  defaultTimeoutMs,
  type HandlerLog,
  healthSources,
  holders,
  type JobHandler,
  metricFamilies,
  type QueueDefinition,
  type Queues,
  type WorkOptions,
} from "../../../core/mod.ts";
import { followKey } from "../../shared/coordination/follow_key.ts";
import { ClusterClock, withAgreedTime } from "../../shared/node/cluster_clock.ts";
import type { ReloadGate } from "../../shared/node/reload_gate.ts";
import { QuiescingWorkers } from "./worker/quiescing_workers.ts";
import { queuesEnabled } from "../../shared/shards/internal_types.ts";
import { applicationSources } from "../../shared/views/application_status.ts";
import { queuesSource } from "./admin/application.ts";
import { queueRoutes } from "./admin/routes.ts";
import type { PublishedQueues } from "./client/published_queues.ts";
import { JobCounts } from "./host/job_counts.ts";
import { QueueHost } from "./host/queue_host.ts";
import type { Connection } from "./requests/connection.ts";
import { JobStarts } from "./worker/job_starts.ts";
import { Worker } from "./worker/worker.ts";
import { healthOf } from "../../shared/node/health.ts";
import { LongPolls } from "../shards/engines/long_polls.ts";
import type { QueuesScope } from "./needs.ts";

/** What the rest of the plugin uses of this part. */
export interface QueueServer {
  /** Like `Queues.work`. The worker takes no jobs while `gate` is holding work for a reload. */
  work(
    definition: QueueDefinition,
    handler: JobHandler<QueueDefinition, HandlerLog>,
    options: WorkOptions,
    gate: ReloadGate,
  ): ReturnType<Queues["work"]>;
  /** True while this node has a worker of a queue. */
  hasWorker(queue: string): boolean;
  /** True while this node runs a job of a queue. */
  hasRunningJobs(queue: string): boolean;
  /** Answers the long polls, and waits for the running jobs. */
  drain(limitMs: number): Promise<void>;
}

/** Starts the hosting of shards on a full node, and registers routes, metrics and health. */
export function startServer(
  scope: QueuesScope,
  connection: Connection,
  published: PublishedQueues,
  draining: AbortSignal,
): QueueServer {
  const { host, needs, own, contribute } = scope;
  const { id: node, type } = needs.identity.self;
  const longPolls = own(new LongPolls(host));
  const hosting = new QueueHost({
    ...needs,
    host: withAgreedTime(host, new ClusterClock(host, needs.clocks)),
    longPolls,
    counts: new JobCounts(),
  });
  const starts = new JobStarts(host);
  const isShortOfMemory = (): boolean => [...needs.shortages].some((it) => it());
  const workers = new Set<Worker>();
  if (type === "sclerotia") hostShardsOnceEnabled(scope, hosting);
  const quiescing = new QuiescingWorkers(connection, node);
  contribute(holders, {
    holdings: () => [],
    isBusy: () => hosting.attempts.hasAny(),
    outcomes: () => Array.from(workers, (it) => it.outcomes),
    // While the node quiesces, its workers are held back (see `mustWait`). The returned function
    // lists the jobs that they still run.
    quiesce(signal, wait) {
      quiescing.begin(Array.from(workers, (it) => it.queue), signal, wait);
      for (const worker of workers) worker.reconsider();
      return () => Array.from(workers, (it) => it.runningWork);
    },
  });
  serveOperators(scope, connection, hosting, workers);
  return {
    hasWorker: (queue) => workers.values().some((it) => it.queue === queue),
    hasRunningJobs: (queue) => workers.values().some((it) => it.runsJobOf(queue)),
    async drain(limitMs) {
      longPolls.drain();
      await Promise.all(workers.values().map((it) => it.drain(limitMs)));
      workers.clear();
    },
    work(definition, handler, options, gate) {
      const { generation } = needs.identity.self;
      const { suspects } = needs;
      const mustWait = (): boolean =>
        isShortOfMemory() || gate.isHolding || quiescing.holdsBack(definition.name);
      const dependencies = { connection, suspects, starts, generation, mustWait };
      const worker = new Worker(dependencies, definition, handler, options);
      // A worker that is created during the node's drain takes no job.
      if (draining.aborted) void worker.drain(0);
      else workers.add(worker);
      const stop = async (): Promise<void> => {
        await worker.drain(needs.services.drainTimeoutMs ?? defaultTimeoutMs);
        workers.delete(worker);
      };
      return published.add(definition, options.authorize, {
        notReady: () =>
          worker.problem ?? (worker.isKnown ? undefined : "its queue has not answered yet"),
        [Symbol.asyncDispose]: stop,
      });
    },
  };
}

/** The shards are hosted only once some node has used a queue. See requests/connection.ts. */
function hostShardsOnceEnabled({ host, needs }: QueuesScope, hosting: QueueHost): void {
  let hosted: AsyncDisposable | undefined;
  const start = () => {
    hosted ??= needs.shards.each((it) => hosting.host(it.hostEngine));
  };
  needs.engines.each((it) => followKey(host, it, queuesEnabled, (marker) => marker && start()));
}

/** Registers the queues' status, admin routes, metrics and health. */
function serveOperators(
  { needs, contribute }: QueuesScope,
  connection: Connection,
  hosting: QueueHost,
  workers: ReadonlySet<Worker>,
): void {
  const { id: node, type } = needs.identity.self;
  contribute(applicationSources, queuesSource(connection));
  contribute(
    adminRoutes,
    queueRoutes(connection, (entry) => {
      for (const audit of needs.audits) audit.note({ ...entry, node, type });
    }),
  );
  for (const family of hosting.metrics()) contribute(metricFamilies, family);
  contribute(healthSources, () => {
    const reason = hosting.problem ?? workers.values().find((it) => it.problem)?.problem;
    return healthOf(reason, reason === undefined ? hosting.warning : undefined);
  });
}
