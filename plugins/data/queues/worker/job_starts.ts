/**
 * Starts the handlers of a node's jobs one after another, with pauses for heartbeats.
 *
 * Handlers that each block the event loop briefly could together block it beyond the silence
 * timeout, and the queues would declare the node's workers lost. So once the starts have taken one
 * heartbeat interval, the next waits until every queue has heard from its worker.
 */
import { type Host, microtasksEnded, raceTimeout } from "../../../../core/mod.ts";
import type { JobRun } from "./job_run.ts";
import { heartbeatMs } from "../requests/wire.ts";

/** How long a worker waits for its queue after its event loop was blocked, in ms. */
export const contactMs = 1000;

/** A worker, as far as the starts concern it. */
export interface StartingWorker {
  /** Resolves once its queue has answered a new request, or at once if it has no jobs. */
  contact(): Promise<void>;
}

/** The attempts that a node's workers have got, but not started. */
export class JobStarts {
  readonly workers: Set<StartingWorker> = new Set();
  /** The job whose handler has blocked the event loop last, until the queues have answered. */
  blocker: JobRun | undefined;
  readonly #host: Host;
  readonly #runs: JobRun[] = [];
  #isStarting = false;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Starts attempts after the earlier ones. */
  add(runs: readonly JobRun[]): void {
    this.#runs.push(...runs);
    if (!this.#isStarting && this.#runs.length > 0) void this.#startAll();
  }

  async #startAll(): Promise<void> {
    const host = this.#host;
    let sinceMs = host.now();
    this.#isStarting = true;
    while (this.#runs.length > 0) {
      const run = this.#runs.shift()!;
      run.start();
      await microtasksEnded();
      if (host.now() - sinceMs < heartbeatMs) continue;
      this.blocker = run;
      const answered = Promise.all(this.workers.values().map((it) => it.contact()));
      // By then, a worker without an answer has given its attempts up.
      await raceTimeout<unknown>(host, contactMs + heartbeatMs, answered, () => {});
      this.blocker = undefined;
      sinceMs = host.now();
    }
    this.#isStarting = false;
  }
}
