/**
 * The `mycnet.queues` plugin: durable job queues, stored in shards. README.md lists its folders.
 *
 * This file sets up what any node needs to add jobs. The rest is in server.ts, which a client node
 * loads only when it needs it, so `server.current` may be undefined.
 */
import {
  checkQueue,
  definePlugin,
  emptyConfig,
  type HandlerLog,
  holders,
  type JobHandler,
  type Plugin,
  type QueueClient,
  type QueueDefinition,
  type Queues,
  queues,
  reloadGuards,
  type WorkOptions,
} from "../../../core/mod.ts";
import { guardOnceUsed, guardOwner, runningWork } from "../../shared/node/owner_guard.ts";
import { deferOnClient, type DeferredPart } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { standaloneRefusal } from "../../shared/node/standalone.ts";
import { unpublishedQueues } from "../../shared/shards/unpublished_queues.ts";
import { queueClient } from "./client/client.ts";
import { PublishedQueues } from "./client/published_queues.ts";
import { jobReceiver } from "./client/receiver.ts";
import { watchedJobsOf } from "./client/watched_jobs.ts";
import { Connection } from "./requests/connection.ts";
import { checkWork } from "./worker/check_work.ts";
import { shards } from "../shards/contract.ts";
import { outboxReceivers } from "../shards/outbox/receiver.ts";
import { watchedJobs } from "../shared/watched_jobs.ts";
import { needs } from "./needs.ts";
import { type ReloadGate, ReloadGates } from "../../shared/node/reload_gate.ts";
import type { QueueServer } from "./server.ts";

const serverModule = lazyModule(() => import("./server.ts"));

/** Stores and runs background jobs. */
const plugin: Plugin<Queues> = definePlugin({
  name: "mycnet.queues",
  summary: "Durable job queues, stored by the full nodes.",
  provides: queues,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Queues> {
    const { host, needs, signal, own, contribute } = scope;
    const draining = new AbortController();
    const connection = own(new Connection(host, needs, signal));
    // No other node can run the jobs of a standalone node.
    const checkRunnable = (queue: string): void => {
      if (!needs.control?.standalone || server.current?.hasWorker(queue)) return;
      throw standaloneRefusal(`no worker for the queue "${queue}"`, "node.work()");
    };
    const clients = new WeakMap<QueueDefinition, QueueClient>();
    const clientOf = (definition: QueueDefinition): QueueClient =>
      clients.get(definition) ??
        clients.getOrInsert(definition, queueClient(connection, definition, checkRunnable));
    const published = new PublishedQueues(needs.services, connection, clientOf, draining.signal);
    own(connection.tracing.follow(needs.tracers));
    contribute(watchedJobs, watchedJobsOf(connection));
    contribute(outboxReceivers, jobReceiver(connection, checkRunnable));
    contribute(unpublishedQueues, (name: string) => published.isUnpublished(name));
    const server = await deferOnClient(
      scope,
      needs.identity.self,
      serverModule,
      (it) => it.startServer(scope, connection, published, draining.signal),
    );
    // The workers go first, since their jobs may still add others. Then the adds in flight finish.
    const drain = async (limitMs: number): Promise<void> => {
      draining.abort();
      const untilMs = host.now() + limitMs;
      await server.current?.drain(limitMs);
      await connection.drain(Math.max(0, untilMs - host.now()));
    };
    own({ [Symbol.asyncDispose]: () => drain(0) });
    contribute(holders, {
      holdings: () => [],
      handOver: ({ operation, workMs }) => operation === "leave" ? undefined : drain(workMs),
      isBusy: () => connection.isAdding,
    });
    contribute(reloadGuards, { uses: [shards] });
    const gates = new ReloadGates(host, "background");
    // From the first use on, a reload guard protects this plugin.
    const noteUse = guardOnceUsed(scope, "queues");
    return {
      queue(definition) {
        if (!clients.has(definition)) checkQueue("queue", definition);
        noteUse();
        gates.noteSentWork();
        return clientOf(definition) as never;
      },
      work(definition, handler, options = {}) {
        checkWork(definition, handler, options);
        noteUse();
        return startWorker(gates.create(), server, definition, handler as never, options);
      },
    };
  },
});
export default plugin;

/** Registers a worker, which takes no jobs while a plugin that it needs restarts. */
function startWorker(
  gate: ReloadGate,
  server: DeferredPart<QueueServer>,
  definition: QueueDefinition,
  handler: JobHandler<QueueDefinition, HandlerLog>,
  options: WorkOptions,
): ReturnType<Queues["work"]> {
  const { name } = definition;
  const gatedHandler: typeof handler = (...args) => gate.run(() => handler(...args));
  const worker = server.register((it) => it.work(definition, gatedHandler, options, gate));
  // A job counts until the queue has its outcome. During a reload, only running handlers count.
  const isBusy = () => gate.isHolding ? gate.isRunning : server.current?.hasRunningJobs(name);
  return guardOwner(
    {
      notReady: () => worker.notReady?.(),
      [Symbol.asyncDispose]: () => worker[Symbol.asyncDispose](),
    },
    runningWork(() => isBusy() ? `running jobs of "${name}"` : undefined),
    gate.addOwner,
  );
}
