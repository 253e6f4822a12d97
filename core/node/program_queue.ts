/** A queue's client that outlives reloads, which replace the plugin behind it. */
import type { QueueClient } from "../contracts/queues.ts";
import { parseDuration } from "../kernel/config.ts";
import { codeOf } from "../kernel/errors.ts";
import type { Host } from "../kernel/host.ts";
import type { Program } from "./program.ts";

/** Returns a client whose methods wait for a reload to end, and then use the current plugin. */
export function programQueue<I, R>(
  host: Pick<Host, "now">,
  program: Program,
  current: () => QueueClient<I, R>,
): QueueClient<I, R> {
  const use = async <T>(work: (client: QueueClient<I, R>) => T): Promise<Awaited<T>> => {
    if (program.reloading) await program.reloaded({});
    return await work(current());
  };
  return {
    add: (input, options) => use((it) => it.add(input, options)),
    addMany: (jobs) => use((it) => it.addMany(jobs)),
    async result(id, options) {
      for (;;) {
        const sinceMs = host.now();
        let asked: QueueClient<I, R> | undefined;
        try {
          return await use((it) => (asked = it).result(id, options));
        } catch (error) {
          if (codeOf(error) !== "closed" || await use((it) => it === asked)) throw error;
        }
        if (options?.timeout === undefined) continue;
        const leftMs = parseDuration(options.timeout) - (host.now() - sinceMs);
        options = { ...options, timeout: Math.max(1, leftMs) };
      }
    },
    get: (id) => use((it) => it.get(id)),
    async *list(state) {
      yield* await use((it) => it.list(state));
    },
    status: () => use((it) => it.status()),
    retry: (id) => use((it) => it.retry(id)),
    cancel: (id) => use((it) => it.cancel(id)),
    pause: () => use((it) => it.pause()),
    resume: () => use((it) => it.resume()),
  };
}
