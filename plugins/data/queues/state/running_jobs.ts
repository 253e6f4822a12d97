/**
 * The running jobs of a queue, which are all in memory.
 *
 * Each has a row in the index `running/`, so that a new primary finds it. The keys of those rows,
 * the _slots_, are reused. So most of them are overwritten in memory before they reach the disk.
 */
import { queueLimits } from "../../../../core/mod.ts";
import { ordered } from "../../shards/engines/table.ts";
import type { Attempt, Job, Jobs } from "./jobs.ts";

/** Keeps the running jobs in memory consistent with their index rows. */
export class RunningJobs {
  /** By worker, and then by token. */
  readonly byWorker = new Map<string, Map<string, Job>>();
  readonly #jobs: Jobs;
  readonly #freeSlots: string[] = [];
  #slots = 0;

  constructor(jobs: Jobs) {
    this.#jobs = jobs;
    if (jobs.meta.counts.running !== 0) this.#load();
  }

  /** Returns the copy of a running job to which changes must go. */
  get({ worker, token }: Attempt): Job | undefined {
    return this.byWorker.get(worker.id)!.get(token);
  }

  /** Saves a job as running. */
  add(job: Job, attempt: Attempt, time: number): void {
    job.attempt = attempt;
    this.#jobs.move(job, this.#freeSlots.pop() ?? this.#newSlot(), time);
    this.#track(job);
  }

  /** Takes a job's attempt away, and returns it. The caller must move or delete the job next. */
  remove(job: Job): Attempt {
    const attempt = job.attempt!;
    const workerJobs = this.byWorker.get(attempt.worker.id)!;
    workerJobs.delete(attempt.token);
    if (workerJobs.size === 0) this.byWorker.delete(attempt.worker.id);
    this.#freeSlots.push(job.place);
    job.attempt = undefined;
    return attempt;
  }

  #load(): void {
    const entries = this.#jobs.entries("running/", "running/", queueLimits.running);
    for (const { place, id } of entries) {
      this.#track(this.#jobs.get(id)!);
      // The slots between the previous job's and this one's are free.
      for (let slot = this.#newSlot(); slot < place; slot = this.#newSlot()) {
        this.#freeSlots.push(slot);
      }
    }
  }

  #track(job: Job): void {
    const { worker, token } = job.attempt!;
    this.byWorker.getOrInsertComputed(worker.id, () => new Map()).set(token, job);
  }

  #newSlot(): string {
    const slot = `running/${ordered(this.#slots)}`;
    this.#slots++;
    return slot;
  }
}
