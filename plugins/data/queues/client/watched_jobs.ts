/** The queues as an engine that waits for jobs uses them. */
import type { QueueDefinition } from "../../../../core/mod.ts";
import { newJob, settingsOf } from "../../shared/jobs.ts";
import type { WatchedJobs } from "../../shared/watched_jobs.ts";
import { Adder } from "./adder.ts";
import type { Connection } from "../requests/connection.ts";
import { longPollMs } from "../requests/wire.ts";

/** The engine repeats a request, and holds nothing in memory meanwhile. */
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
      const job = watch.wasAdded
        ? { id: options.id, version: definition.queue.version, input: new Uint8Array() }
        : newJob(definition, input, options, connection.trace, requestId);
      return await adder.add([{ ...job, watch }], timeout);
    },
    outcomes: (queue, request, signal) =>
      connection.ask(queue, "outcomes", request, {
        signal,
        timeout: request.waitsIn === undefined ? timeout : longPollMs + timeout,
      }),
  };
}
