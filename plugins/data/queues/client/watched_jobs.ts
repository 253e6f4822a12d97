/**
 * Lets workflows add jobs and fetch their outcomes. plugins/data/shared/watched_jobs.ts has the
 * contract.
 */
import type { QueueDefinition } from "../../../../core/mod.ts";
import { newJob, settingsOf } from "../../shared/jobs.ts";
import type { WatchedJobs } from "../../shared/watched_jobs.ts";
import { Adder } from "./adder.ts";
import type { Connection } from "../requests/connection.ts";
import { longPollMs } from "../requests/wire.ts";

/**
 * The timeout of a request, in ms. It can be short, because the workflow's shard repeats a request.
 */
const timeout = 10_000;

/** Returns this node's access to watched jobs. */
export function watchedJobsOf(connection: Connection): WatchedJobs {
  const adders = new WeakMap<QueueDefinition, Adder>();
  return {
    async add(definition, input, options, watch, requestId) {
      const adder = adders.getOrInsertComputed(
        definition,
        () => new Adder(connection, definition.name, settingsOf(definition)),
      );
      // A job that was added before is only watched again, which needs no input.
      const job = watch.wasAdded
        ? { id: options.id, version: definition.queue.version, input: new Uint8Array() }
        : newJob(definition, input, options, connection.trace, requestId);
      return await adder.add([{ ...job, watch }], timeout);
    },
    outcomes: (queue, request, signal) =>
      connection.request(queue, "outcomes", request, {
        signal,
        timeout: request.waitsIn === undefined ? timeout : longPollMs + timeout,
      }),
  };
}
