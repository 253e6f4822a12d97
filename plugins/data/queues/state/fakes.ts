/** A model of a queue for tests: one list of jobs, which is searched for every decision. */
import type { JobState } from "../../../../core/contracts/queues.ts";
import { type NewJob, priorities, type QueueSettings } from "../../shared/jobs.ts";

/** How long a finished job stays whatever the retention. */
const minKeepMs = 5000;

/** A job of the model. */
export interface ModelJob {
  readonly id: string;
  readonly added: NewJob;
  state: JobState;
  attempts: number;
  /** Rises with each change of state, and so orders the jobs of one state. */
  ticket: number;
  /** The ticket that it had before its latest start. A released job gets that back. */
  turn: number;
  /** When it is due if it is delayed, and otherwise when it got its state. */
  at: number;
  holdsKey: boolean;
  isCancelled: boolean;
}

/** The rules of a queue, without rows, indexes or counters. */
export class ModelQueue {
  readonly jobs: Map<string, ModelJob> = new Map();
  readonly totals = { added: 0, completed: 0, failed: 0 };
  time = 1_000_000;
  readonly #settings: QueueSettings;
  readonly #knownUntil = new Map<string, number>();
  #tickets = 0;

  constructor(settings: QueueSettings) {
    this.#settings = settings;
  }

  /** Returns the jobs of a state, oldest first. */
  inState(state: JobState): ModelJob[] {
    const jobs = [...this.jobs.values()].filter((job) => job.state === state);
    return jobs.sort((a, b) => a.ticket - b.ticket);
  }

  /** Returns false for a duplicate. */
  add(id: string, added: NewJob): boolean {
    const earlier = this.jobs.get(id);
    if (earlier !== undefined && !hasFinished(earlier)) return false;
    if ((this.#knownUntil.get(id) ?? 0) > this.time) return false;
    this.#knownUntil.set(id, this.time + this.#settings.deduplicateMs);
    const job: ModelJob = {
      id,
      added,
      state: "waiting",
      attempts: 0,
      ticket: 0,
      turn: 0,
      at: 0,
      holdsKey: false,
      isCancelled: false,
    };
    this.jobs.set(id, job);
    this.totals.added++;
    if (added.delayMs) this.#move(job, "delayed", this.time + added.delayMs);
    else this.#move(job, "waiting");
    return true;
  }

  take(): ModelJob | undefined {
    if (this.inState("running").length >= this.#settings.concurrency) return undefined;
    const rank = (job: ModelJob) => priorities.indexOf(job.added.priority ?? "normal");
    const ready = this.inState("waiting").filter((it) => it.added.key === undefined || it.holdsKey);
    const job = ready.sort((a, b) => rank(a) - rank(b)).at(0);
    if (job === undefined) return undefined;
    job.attempts++;
    job.turn = job.ticket;
    this.#move(job, "running");
    return job;
  }

  /** Ends an attempt. The backoff has no jitter. */
  end(job: ModelJob, kind: "completed" | "failed" | "fatal" | "released"): void {
    const { attempts, backoffMs } = this.#settings;
    if (job.isCancelled) {
      job.isCancelled = false;
      this.#move(job, "cancelled");
    } else if (kind === "completed") {
      this.totals.completed++;
      this.#move(job, "completed");
    } else if (kind === "released") {
      job.attempts--;
      this.#move(job, "waiting");
      job.ticket = job.turn;
    } else if (kind === "fatal" || job.attempts >= attempts) {
      this.totals.failed++;
      this.#move(job, "failed");
    } else {
      this.#move(job, "delayed", this.time + backoffMs * 2 ** (job.attempts - 1));
    }
  }

  cancel(job: ModelJob): boolean {
    if (hasFinished(job)) return false;
    if (job.state === "running") job.isCancelled = true;
    else this.#move(job, "cancelled");
    return true;
  }

  retry(job: ModelJob): boolean {
    if (job.state === "failed" || job.state === "cancelled") job.attempts = 0;
    else if (job.state !== "delayed") return false;
    this.#move(job, "waiting");
    return true;
  }

  /** Lets time pass: delays end, and finished jobs beyond the retention are deleted. */
  advance(ms: number): void {
    this.time += ms;
    for (const job of this.inState("delayed").sort((a, b) => a.at - b.at)) {
      if (job.at <= this.time) this.#move(job, "waiting");
    }
    const { keepCount, keepMs } = this.#settings;
    for (const state of ["completed", "failed", "cancelled"] as const) {
      for (const [newerJobs, job] of this.inState(state).reverse().entries()) {
        const age = this.time - job.at;
        const isRetained = newerJobs < keepCount && age < keepMs;
        if (!isRetained && age >= minKeepMs) this.jobs.delete(job.id);
      }
    }
  }

  #move(job: ModelJob, state: JobState, at = this.time): void {
    job.state = state;
    job.at = at;
    job.ticket = this.#tickets++;
    if (hasFinished(job)) job.holdsKey = false;
    if (job.added.key !== undefined) this.#passKey(job.added.key);
  }

  /** The oldest jobs of a key get its free turns, and join the end of the queue. */
  #passKey(key: string): void {
    for (const job of this.inState("waiting")) {
      if (job.added.key !== key || job.holdsKey) continue;
      const holders = [...this.jobs.values()].filter((it) => it.added.key === key && it.holdsKey);
      if (holders.length >= this.#settings.perKey.concurrency) return;
      job.holdsKey = true;
      job.ticket = this.#tickets++;
    }
  }
}

function hasFinished({ state }: ModelJob): boolean {
  return state === "completed" || state === "failed" || state === "cancelled";
}
