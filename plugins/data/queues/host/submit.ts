/** Adds the job of an operator, who has no definition of the queue. */
import { type AddedJob, CallError, type SessionCallContext } from "../../../../core/mod.ts";
import type { NewJob } from "../../shared/jobs.ts";
import { addJob, needsRoom } from "../state/adding.ts";
import { queueFull } from "../requests/wire.ts";
import type { HostedQueue } from "./hosted_queue.ts";

/** Adds the job with the version of the queue's workers. The queue's settings stay as they are. */
export function submitJob(
  hosted: HostedQueue,
  job: Omit<NewJob, "version">,
  context: SessionCallContext,
): AddedJob {
  const stored = hosted.catchUp().meta.settings.version;
  // Just after a rollback, no worker could read a job of the stored version.
  const version = Math.min(stored, hosted.workers.highestVersion ?? stored);
  if (version === 0) {
    throw new CallError("not_found", `the queue "${hosted.name}" has no stored settings`, {
      remedy: "Start one of its workers first.",
    });
  }
  const added = hosted.step(({ queue, time }) => {
    const fits = queue.room > 0 || !needsRoom(queue, job, time);
    return fits ? addJob(queue, { ...job, version }, time) : null;
  }, context);
  if (added === null) throw queueFull(hosted.name);
  return added;
}
