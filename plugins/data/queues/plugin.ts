/** The `mycnet.queues` plugin: durable job queues, stored in shards. README.md lists its folders. */
import {
  checkQueue,
  definePlugin,
  emptyConfig,
  holders,
  type Plugin,
  type QueueClient,
  type QueueDefinition,
  type Queues,
  queues,
  reloadGuards,
} from "../../../core/mod.ts";
import { guardOwner } from "../../shared/node/owner_guard.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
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
    const clients = new WeakMap<QueueDefinition, QueueClient>();
    const clientOf = (definition: QueueDefinition): QueueClient =>
      clients.get(definition) ??
        clients.getOrInsert(definition, queueClient(connection, definition));
    const published = new PublishedQueues(needs.services, connection, clientOf, draining.signal);
    own(connection.tracing.follow(needs.tracers));
    contribute(watchedJobs, watchedJobsOf(connection));
    contribute(outboxReceivers, jobReceiver(connection));
    contribute(unpublishedQueues, (name: string) => published.lacks(name));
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
    own({ [Symbol.asyncDispose]: () => drain(0) });
    contribute(holders, {
      holdings: () => [],
      handOver: ({ operation, workMs }) => operation === "leave" ? undefined : drain(workMs),
      isBusy: () => connection.isAdding,
    });
    contribute(reloadGuards, { uses: [shards] });
    return {
      queue(definition) {
        if (!clients.has(definition)) checkQueue("queue", definition);
        return clientOf(definition) as never;
      },
      work(definition, handler, options = {}) {
        checkWork(definition, handler, options);
        const { name } = definition;
        const worker = server.register((it) => it.work(definition, handler, options));
        const isBusy = () => server.current?.hasRunningJobs(name) ?? false;
        return guardOwner(worker, () => isBusy() ? `running jobs of "${name}"` : undefined);
      },
    };
  },
});
export default plugin;
