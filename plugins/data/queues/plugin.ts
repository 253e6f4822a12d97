/**
 * The `mycnet.queues` plugin: durable job queues on the shards of sessions.
 *
 * state/ is a queue's rows and rules, and host/ runs that on the shard's primary. client.ts adds
 * and manages jobs, and worker.ts runs them.
 */
import { z } from "zod";
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { identity, policy } from "../../../core/contracts/identity.ts";
import { holders } from "../../../core/contracts/holders.ts";
import { peers } from "../../../core/contracts/peers.ts";
import {
  type QueueClient,
  type QueueDefinition,
  type Queues,
  queues,
} from "../../../core/contracts/queues.ts";
import { services } from "../../../core/contracts/services.ts";
import { sessions } from "../../../core/contracts/sessions.ts";
import { healthSources, metricFamilies, tracer } from "../../../core/contracts/telemetry.ts";
import { definePlugin, live, type Plugin } from "../../../core/kernel/plugin.ts";
import { reloadGuards } from "../../../core/kernel/reload_guard.ts";
import { defaultTimeoutMs } from "../../../core/kit/time.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { memoryShortages } from "../../shared/node/memory_shortage.ts";
import { queuesEnabled } from "../../shared/shards/internal_types.ts";
import { upgrade } from "../../shared/node/cluster_format.ts";
import { followKey } from "../../shared/coordination/follow_key.ts";
import { engineHosts } from "../../shared/shards/engine.ts";
import { outboxReceivers } from "../../shared/shards/outbox.ts";
import { runningWork } from "../../shared/shards/running_work.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { unpublishedQueues } from "../../shared/shards/unpublished_queues.ts";
import { queueClient } from "./client.ts";
import { Connection } from "./connection.ts";
import { HeldCalls } from "../../shared/shards/held_calls.ts";
import { QueueHost } from "./host/queue_host.ts";
import { JobStarts } from "./job_starts.ts";
import { PublishedQueues } from "./published_queues.ts";
import { jobReceiver } from "./receiver.ts";
import { queueRoutes } from "./routes.ts";
import { watchedJobs } from "../../shared/shards/watched_jobs.ts";
import { watchedJobsOf } from "./watched_jobs.ts";
import { Worker } from "./worker.ts";
import { applicationSources } from "../../shared/views/application_status.ts";
import { queuesSource } from "./application.ts";

/** Stores and runs background jobs. */
const plugin: Plugin<Queues> = definePlugin({
  name: "mycnet.queues",
  summary: "Durable job queues, stored by the full nodes.",
  provides: queues,
  needs: {
    identity,
    policy,
    peers,
    services,
    suspects,
    sessions: live(sessions),
    engineHosts: live(engineHosts),
    engines: live(coordination),
    upgrades: live(upgrade),
    tracers: live(tracer),
    audits: live(auditLogs),
    shortages: live(memoryShortages),
  },
  config: z.strictObject({}).meta({ "x-remote": [] }),
  setup({ host, needs, signal, own, contribute }): Queues {
    const { id: node, type } = needs.identity.self;
    const connection = own(new Connection(host, needs, signal));
    const held = own(new HeldCalls(host));
    const hosting = new QueueHost({ ...needs, host, held });
    const clients = new WeakMap<QueueDefinition, QueueClient>();
    const clientOf = (definition: QueueDefinition): QueueClient =>
      clients.get(definition) ??
        clients.getOrInsert(definition, queueClient(connection, definition));
    const starts = new JobStarts(host);
    const isShortOfMemory = (): boolean => [...needs.shortages].some((it) => it());
    const workers = new Set<Worker>();
    const draining = new AbortController();
    const drain = async (limitMs: number): Promise<void> => {
      draining.abort();
      held.drain();
      const untilMs = host.now() + limitMs;
      await Promise.all(workers.values().map((it) => it.drain(limitMs)));
      workers.clear();
      await connection.drain(Math.max(0, untilMs - host.now()));
    };
    if (type === "sclerotia") {
      let hosted: AsyncDisposable | undefined;
      const start = () => hosted ??= needs.engineHosts.each((it) => hosting.host(it));
      needs.engines.each((it) => followKey(host, it, queuesEnabled, (marker) => marker && start()));
    }
    own(connection.tracing.follow(needs.tracers));
    own({ [Symbol.asyncDispose]: () => drain(0) });
    contribute(holders, {
      holdings: () => [],
      handOver: ({ operation, workMs }) => operation === "leave" ? undefined : drain(workMs),
    });
    contribute(runningWork, () => hosting.attempts.hasAny());
    contribute(runningWork, () => connection.isAdding);
    contribute(watchedJobs, watchedJobsOf(connection));
    contribute(outboxReceivers, jobReceiver(connection));
    contribute(applicationSources, queuesSource(connection));
    contribute(
      adminRoutes,
      queueRoutes(connection, (entry) => {
        for (const audit of needs.audits) audit.note({ ...entry, node, type });
      }),
    );
    for (const family of hosting.metrics()) contribute(metricFamilies, family);
    contribute(reloadGuards, { uses: [sessions, upgrade] });
    contribute(healthSources, () => {
      const reason = hosting.problem ?? workers.values().find((it) => it.problem)?.problem;
      return reason === undefined ? { status: "healthy" } : { status: "degraded", reason };
    });
    const published = new PublishedQueues(needs.services, connection, clientOf, draining.signal);
    contribute(unpublishedQueues, (name: string) => published.lacks(name));
    return {
      queue: (definition) => clientOf(definition) as never,
      work(definition, handler, options = {}) {
        const { generation } = needs.identity.self;
        const { suspects } = needs;
        const dependencies = { connection, suspects, starts, generation, isShortOfMemory };
        const worker = new Worker(dependencies, definition, handler, options);
        if (draining.signal.aborted) void worker.drain(0);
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
  },
});
export default plugin;
