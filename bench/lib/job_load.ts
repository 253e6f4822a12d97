/** The commands of a queue benchmark's processes, the same for mycnet and its peers. */

/** A queue under test. */
export interface JobQueue {
  add(text: string): Promise<unknown>;
  /** Starts a worker that runs up to 256 jobs at once. */
  work(handler: () => void): Promise<unknown>;
  /** Counts the jobs that are not completed yet. */
  pending(): Promise<number>;
}

/** Returns the commands. */
export function jobCommands(queue: JobQueue): Record<string, (argument: unknown) => unknown> {
  const texts = Array.from(
    { length: 1000 },
    () => Array.from({ length: 3 }, () => crypto.randomUUID()).join("").slice(0, 100),
  );
  const delay = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
  let started = (): void => {};
  const addWhile = async (goesOn: (count: number) => boolean): Promise<number> => {
    let count = 0;
    await Promise.all(Array.from({ length: 256 }, async () => {
      while (goesOn(count)) await queue.add(texts[count++ % texts.length]);
    }));
    return count;
  };
  return {
    work: async () => void await queue.work(() => started()),
    fill: (count) => addWhile((it) => it < Number(count)),
    /** Adds for some ms, and returns the jobs per second until the last is completed. */
    async rate(ms) {
      const sinceMs = performance.now();
      const count = await addWhile(() => performance.now() - sinceMs < Number(ms));
      while (await queue.pending() > 0) await delay(25);
      return 1000 * count / (performance.now() - sinceMs);
    },
    /** In the worker's process: the median ms from an add to the start of its job. */
    async latency(count) {
      const took: number[] = [];
      for (; took.length < Number(count); await delay(10)) {
        const sinceMs = performance.now();
        const start = new Promise((resolve) =>
          started = () => resolve(took.push(performance.now() - sinceMs))
        );
        await Promise.all([queue.add(texts[0]), start]);
      }
      return took.sort((a, b) => a - b)[took.length >> 1];
    },
  };
}
