/**
 * Takes the jobs that sessions' handlers and transactions add.
 *
 * Such a job must exist only if its sender commits. A handler's jobs are stored with its change,
 * and its shard delivers them later (a transactional outbox). A transaction stages its jobs as a
 * session in the queue's shard, and the queue adds them after the commit.
 */
import { queuesTypeName } from "../../../shared/shards/internal_types.ts";
import { BatchSize, type JobReceiver, newJob } from "../../shared/jobs.ts";
import type { CheckRunnable } from "./client.ts";
import type { Connection } from "../requests/connection.ts";
import { queuesType } from "../requests/wire.ts";
import { currentRequestId } from "../../../../core/mod.ts";

/** Returns the receiver of all queues. */
export function jobReceiver(connection: Connection, checkRunnable: CheckRunnable): JobReceiver {
  return {
    type: queuesTypeName,
    newLimit() {
      const size = new BatchSize();
      return { tryAdd: ({ jobs }) => size.tryAdd(jobs), add: ({ jobs }) => size.add(jobs) };
    },
    merge: (batches) => ({
      settings: batches.at(-1)!.settings,
      jobs: batches.flatMap((it) => it.jobs),
    }),
    deliver: ({ key }, batch, signal) => connection.request(key, "deliver", batch, { signal }),
    prepare(definition, input, options) {
      checkRunnable(definition.name);
      const job = newJob(definition, input, options, connection.trace, currentRequestId());
      return job.id === undefined ? { ...job, randomId: connection.host.id() } : job;
    },
    async stage(queue, batch, tx) {
      await connection.enable();
      return await tx.session(queuesType(), `${queue}/staged/${tx.id}`).stage(batch);
    },
  };
}
