/** The commands of a workflow benchmark's client, the same for mycnet and its peers. */

/** @param run starts a run with this id, and waits for its result. */
export function runCommands(
  run: (id: string) => Promise<unknown>,
): Record<string, (argument: unknown) => Promise<number>> {
  return {
    /** Keeps 256 runs in flight for some ms, and returns the runs per second. */
    async rate(ms) {
      const sinceMs = performance.now();
      let count = 0;
      await Promise.all(Array.from({ length: 256 }, async () => {
        for (; performance.now() - sinceMs < Number(ms); count++) await run(crypto.randomUUID());
      }));
      return 1000 * count / (performance.now() - sinceMs);
    },
    /** Returns the median ms of this many runs, one at a time. */
    async latency(count) {
      const took: number[] = [];
      while (took.length < Number(count)) {
        const sinceMs = performance.now();
        await run(crypto.randomUUID());
        took.push(performance.now() - sinceMs);
      }
      return took.sort((a, b) => a - b)[took.length >> 1];
    },
  };
}
