/** Runs jobs concurrently without giving them more cores than the machine has. */

/** A job that needs `weight` cores for about `seconds`. */
export interface Weighted {
  readonly weight: number;
  readonly seconds: number;
}

/** The most jobs that run at once. Each has a slot, which selects its ports. */
export const maxSlots = 16;

/** Jobs of several cores go first, or lighter ones would keep them waiting. Then the longest. */
function byUrgency(a: Weighted, b: Weighted): number {
  const isHeavy = a.weight > 1 || b.weight > 1;
  return isHeavy && a.weight !== b.weight ? b.weight - a.weight : b.seconds - a.seconds;
}

/**
 * Runs every job, while the weights of the running ones add up to at most `cores`. It always starts
 * the most urgent job that fits. A job heavier than the machine runs alone.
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
  const waiting = jobs.toSorted(byUrgency);
  while (waiting.length > 0) {
    const next = running.size === 0 ? 0 : waiting.findIndex(fits);
    if (next === -1) {
      await Promise.race(running.values().map((it) => it.done));
      continue;
    }
    const [job] = waiting.splice(next, 1);
    let slot = 0;
    while (running.has(slot)) slot++;
    const done = run(job, slot).finally(() => running.delete(slot));
    running.set(slot, { weight: job.weight, done });
  }
  await Promise.all(running.values().map((it) => it.done));
}
