/** Runs jobs concurrently without giving them more cores than the machine has. */

/** A job that needs `weight` cores. */
export interface Weighted {
  readonly weight: number;
}

/** The most jobs that run at once. Each has a slot, which selects its ports. */
export const maxSlots = 16;

/**
 * Runs every job, in order, while the weights of the running ones add up to at most `cores`.
 * A job that does not fit waits, and so do those after it, so that a heavy job cannot starve.
 * A job heavier than the machine runs alone.
 */
export async function runWeighted<Job extends Weighted>(
  jobs: readonly Job[],
  cores: number,
  run: (job: Job, slot: number) => Promise<void>,
): Promise<void> {
  const running = new Map<number, { weight: number; done: Promise<void> }>();
  const fits = ({ weight }: Job) =>
    running.size < maxSlots &&
    running.values().reduce((sum, it) => sum + it.weight, weight) <= cores + 1e-9;
  for (const job of jobs) {
    while (running.size > 0 && !fits(job)) {
      await Promise.race(running.values().map((it) => it.done));
    }
    let slot = 0;
    while (running.has(slot)) slot++;
    const done = run(job, slot).finally(() => running.delete(slot));
    running.set(slot, { weight: job.weight, done });
  }
  await Promise.all(running.values().map((it) => it.done));
}
