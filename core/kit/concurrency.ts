/** Runs asynchronous work for many items, a few at a time. */

/**
 * Calls `work` for each item, with at most `limit` calls in flight. After a failure it starts no
 * more, waits for the others and throws the first error.
 */
export async function forEachConcurrently<T>(
  items: Iterable<T> | AsyncIterable<T>,
  limit: number,
  work: (item: T) => Promise<unknown>,
): Promise<void> {
  const running = new Set<Promise<unknown>>();
  const errors: unknown[] = [];
  try {
    for await (const item of items) {
      if (errors.length > 0) break;
      const done: Promise<unknown> = work(item).catch((error) => errors.push(error))
        .finally(() => running.delete(done));
      if (running.add(done).size >= limit) await Promise.race(running);
    }
  } finally {
    await Promise.all(running);
  }
  if (errors.length > 0) throw errors[0];
}
