/**
 * The `mycnet.queues` plugin: durable job queues on the shards of sessions.
 *
 * state/ is a queue's rows and rules, and host/ runs that on the shard's primary. client.ts adds
 * and manages jobs, and worker.ts runs them.
 */
import { z } from "zod";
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
import { tracer } from "../../../core/contracts/telemetry.ts";
import { definePlugin, live, type Plugin, type Scope } from "../../../core/kernel/plugin.ts";
import { reloadGuards } from "../../../core/kernel/reload_guard.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { memoryShortages } from "../../shared/node/memory_shortage.ts";
import { upgrade } from "../../shared/node/cluster_format.ts";
import { engineHosts } from "../../shared/shards/engine.ts";
import { outboxReceivers } from "../../shared/shards/outbox.ts";
import { runningWork } from "../../shared/shards/running_work.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { unpublishedQueues } from "../../shared/shards/unpublished_queues.ts";
import { queueClient } from "./client.ts";
import { Connection } from "./connection.ts";
import { PublishedQueues } from "./published_queues.ts";
import { jobReceiver } from "./receiver.ts";
import { watchedJobs } from "../../shared/shards/watched_jobs.ts";
import { watchedJobsOf } from "./watched_jobs.ts";
import { checkWork } from "./check_work.ts";

const needs = {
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
};

/** The scope of this plugin, for its parts. */
export type QueuesScope = Scope<unknown, typeof needs>;

const serverModule = lazyModule(() => import("./server.ts"));

/** Stores and runs background jobs. */
const plugin: Plugin<Queues> = definePlugin({
  name: "mycnet.queues",
  summary: "Durable job queues, stored by the full nodes.",
  provides: queues,
  needs,
  config: z.strictObject({}).meta({ "x-remote": [] }),
  async setup(scope): Promise<Queues> {
    const { host, needs, signal, own, contribute } = scope;
    const connection = own(new Connection(host, needs, signal));
    const clients = new WeakMap<QueueDefinition, QueueClient>();
    const clientOf = (definition: QueueDefinition): QueueClient =>
      clients.get(definition) ??
        clients.getOrInsert(definition, queueClient(connection, definition));
    const draining = new AbortController();
    const published = new PublishedQueues(needs.services, connection, clientOf, draining.signal);
    const server = await deferOnClient(
      scope,
      needs.identity.self,
      serverModule,
      (it) => it.startServer(scope, connection, published, draining.signal),
    );
    const drain = async (limitMs: number): Promise<void> => {
      draining.abort();
      const untilMs = host.now() + limitMs;
      await server.current?.drain(limitMs);
      await connection.drain(Math.max(0, untilMs - host.now()));
    };
    own(connection.tracing.follow(needs.tracers));
    own({ [Symbol.asyncDispose]: () => drain(0) });
    contribute(holders, {
      holdings: () => [],
      handOver: ({ operation, workMs }) => operation === "leave" ? undefined : drain(workMs),
    });
    contribute(runningWork, () => connection.isAdding);
    contribute(watchedJobs, watchedJobsOf(connection));
    contribute(outboxReceivers, jobReceiver(connection));
    contribute(reloadGuards, { uses: [sessions, upgrade] });
    contribute(unpublishedQueues, (name: string) => published.lacks(name));
    return {
      queue: (definition) => clientOf(definition) as never,
      work(definition, handler, options = {}) {
        checkWork(definition, handler, options);
        return server.register((it) => it.work(definition, handler, options));
      },
    };
  },
});
export default plugin;
