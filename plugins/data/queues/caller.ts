/** The part of the plugin that adds and manages jobs. */
import type { QueueClient, QueueDefinition } from "../../../core/mod.ts";
import { outboxReceivers } from "../../shared/shards/outbox.ts";
import { unpublishedQueues } from "../../shared/shards/unpublished_queues.ts";
import { queueClient } from "./client.ts";
import { Connection } from "./connection.ts";
import type { QueuesScope } from "./plugin.ts";
import { PublishedQueues } from "./published_queues.ts";
import { jobReceiver } from "./receiver.ts";
import { watchedJobs } from "../../shared/shards/watched_jobs.ts";
import { watchedJobsOf } from "./watched_jobs.ts";

/** A node's access to the queues. */
export interface QueueCaller {
  readonly connection: Connection;
  readonly published: PublishedQueues;
  clientOf(definition: QueueDefinition): QueueClient;
}

/** Starts the part. */
export function startCaller(
  { host, needs, signal, own, contribute }: QueuesScope,
  draining: AbortSignal,
): QueueCaller {
  const connection = own(new Connection(host, needs, signal));
  const clients = new WeakMap<QueueDefinition, QueueClient>();
  const clientOf = (definition: QueueDefinition): QueueClient =>
    clients.get(definition) ??
      clients.getOrInsert(definition, queueClient(connection, definition));
  const published = new PublishedQueues(needs.services, connection, clientOf, draining);
  own(connection.tracing.follow(needs.tracers));
  contribute(watchedJobs, watchedJobsOf(connection));
  contribute(outboxReceivers, jobReceiver(connection));
  contribute(unpublishedQueues, (name: string) => published.lacks(name));
  return { connection, published, clientOf };
}
