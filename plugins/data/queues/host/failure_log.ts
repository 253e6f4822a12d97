/** Logs the jobs that have failed for good, and the failed jobs that the retention has deleted. */
import { type Host, RateLimitedLogger, requestFields } from "../../../../core/mod.ts";
import type { Job } from "../state/jobs.ts";
import { stateOf } from "../state/place.ts";
import type { Queue } from "../state/queue.ts";

/** An outage can fail a whole backlog. Lines beyond this rate have the level `debug`. */
const rate = { burst: 100, everyMs: 1000 };
/** The most ids in one line. */
const maxIds = 10;

/** The log of one queue's failed jobs. */
export class FailureLog {
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  readonly #name: string;

  constructor(host: Host, name: string) {
    this.#host = host;
    this.#log = new RateLimitedLogger(host, rate);
    this.#name = name;
  }

  /** Logs what has happened to a queue since the last call. */
  report(queue: Queue): void {
    for (const job of queue.failed.splice(0)) {
      // A late success may have completed the job in the same step.
      if (stateOf(job) === "failed") this.#reportFailure(queue, job);
    }
    const ids = queue.expired.splice(0);
    if (ids.length === 0) return;
    this.#log.say("warn", "Failed jobs were deleted without a retry", {
      queue: this.#name,
      jobs: ids.length,
      ids: ids.slice(0, maxIds).join(" "),
      remedy: "Retry failed jobs sooner, or raise keepFailed in defineQueue.",
    });
  }

  #reportFailure(queue: Queue, { id, attempts, losses, failures, requestId }: Job): void {
    const { node, reason, causes } = failures?.at(-1) ?? {};
    const fields = {
      queue: this.#name,
      id,
      ...requestFields(requestId),
      attempts,
      worker: node,
      reason,
    };
    if (queue.isSetAside(id)) {
      return this.#host.log.error("A job keeps killing its worker, and is set aside", {
        ...fields,
        losses,
        remedy: "Fix its handler, or raise silenceTimeout if it blocks the event loop. Then run " +
          "`mycnet queues retry <queue> <id>`.",
      });
    }
    this.#log.say("warn", "A job failed for good", {
      ...fields,
      ...causes && { causes: causes.join("; ") },
      remedy: "See `mycnet queues get <queue> <id>`, and then `retry`.",
    });
  }
}
