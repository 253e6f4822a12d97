/** Clients of queues and workflows that outlive reloads, which replace the plugin behind them. */
import {
  CancellableIterator,
  codeOf,
  type Host,
  type JobInfo,
  parseDuration,
  type QueueClient,
  type RunClient,
  type RunCollection,
  shortLived,
} from "../mod.ts";
import type { Program } from "./program.ts";

type WaitOptions = Parameters<RunClient["result"]>[0];

/** Waits for a reload to end, and then uses the current plugin. */
export class CurrentPlugin<P> {
  readonly #host: Pick<Host, "now">;
  readonly #program: Program;
  readonly #get: () => P;

  constructor(host: Pick<Host, "now">, program: Program, get: () => P) {
    this.#host = host;
    this.#program = program;
    this.#get = get;
  }

  async use<T>(work: (plugin: P) => T): Promise<Awaited<T>> {
    if (this.#program.reloading) await this.#program.reloaded({});
    return await work(this.#get());
  }

  /** Like `use`, but a wait that a reload ends goes on with the next plugin. */
  async wait<T>(
    options: WaitOptions,
    work: (plugin: P, options: WaitOptions) => T,
  ): Promise<Awaited<T>> {
    for (;;) {
      const sinceMs = this.#host.now();
      let asked: P | undefined;
      try {
        return await this.use((it) => work(asked = it, options));
      } catch (error) {
        if (codeOf(error) !== "closed" || await this.use((it) => it === asked)) throw error;
      }
      if (options?.timeout === undefined) continue;
      const leftMs = parseDuration(options.timeout) - (this.#host.now() - sinceMs);
      options = { ...options, timeout: Math.max(1, leftMs) };
    }
  }
}

/** Returns the client of a queue. */
export function programQueue<I, R>(current: CurrentPlugin<QueueClient<I, R>>): QueueClient<I, R> {
  return {
    add: (input, options) => current.use((it) => it.add(input, options)),
    addMany: (jobs, options) => current.use((it) => it.addMany(jobs, options)),
    result: (id, options) => current.wait(options, (it, options) => it.result(id, options)),
    get: (id) => current.use((it) => it.get(id)),
    watch: (id, options) => watchJob(current, id, options),
    async *list(state) {
      yield* await current.use((it) => it.list(state));
    },
    status: () => current.use((it) => it.status()),
    retry: (id) => current.use((it) => it.retry(id)),
    cancel: (id, options) => current.use((it) => it.cancel(id, options)),
    delete: (id) => current.use((it) => it.delete(id)),
    retryMany: (options) => current.use((it) => it.retryMany(options)),
    cancelMany: (options) => current.use((it) => it.cancelMany(options)),
    deleteMany: (options) => current.use((it) => it.deleteMany(options)),
    destroy: (options) => current.use((it) => it.destroy(options)),
    pause: () => current.use((it) => it.pause()),
    resume: () => current.use((it) => it.resume()),
  };
}

/** Watches a job, and starts again with the next plugin after a reload. */
function watchJob(
  current: CurrentPlugin<QueueClient<never>>,
  id: string,
  options: Parameters<QueueClient["watch"]>[1],
): ReturnType<QueueClient["watch"]> {
  let client: QueueClient<never> | undefined;
  let jobs: ReturnType<QueueClient["watch"]> | undefined;
  let isClosed = false;
  return new CancellableIterator<JobInfo>({
    next: () =>
      current.wait(undefined, (it) => {
        if (it !== client) jobs = it.watch(id, options);
        client = it;
        return isClosed ? jobs!.return!() : jobs!.next();
      }),
    async close() {
      isClosed = true;
      await jobs?.return?.();
    },
  });
}

/** Returns the client of a run. */
export function programRun<P>(
  current: CurrentPlugin<P>,
  id: string,
  of: (plugin: P) => RunClient,
): RunClient {
  const client: RunClient = shortLived<RunClient>({
    id,
    async start(input, options) {
      const { duplicate } = await current.use((it) => of(it).start(input, options));
      return { ...client, duplicate };
    },
    result: (options) => current.wait(options, (it, options) => of(it).result(options)),
    execute: (input, options) =>
      current.wait(options, (it, options) => of(it).execute(input, options)),
    signal: (name, value, options) => current.use((it) => of(it).signal(name, value, options)),
    request: (name, value, options) => current.use((it) => of(it).request(name, value, options)),
    getStatus: () => current.use((it) => of(it).getStatus()),
    subscribe: (options) => followRun(current, of, options),
    get: () => current.use((it) => of(it).get()),
    cancel: (options) => current.use((it) => of(it).cancel(options)),
    retry: () => current.use((it) => of(it).retry()),
    skip: () => current.use((it) => of(it).skip()),
    delete: () => current.use((it) => of(it).delete()),
  });
  return client;
}

/** Follows a run, and resumes with the next plugin after a reload. */
async function* followRun<P>(
  current: CurrentPlugin<P>,
  of: (plugin: P) => RunClient,
  options: Parameters<RunClient["subscribe"]>[0],
): ReturnType<RunClient["subscribe"]> {
  for (;;) {
    const plugin = await current.use((it) => it);
    try {
      for await (const item of of(plugin).subscribe(options)) {
        options = { ...options, after: item.sequence };
        yield item;
      }
      return;
    } catch (error) {
      if (codeOf(error) !== "closed" || await current.use((it) => it === plugin)) throw error;
    }
  }
}

/** Returns all runs of a workflow. */
export function programRuns(current: CurrentPlugin<RunCollection>): RunCollection {
  return {
    async *list(state) {
      yield* await current.use((it) => it.list(state));
    },
    status: () => current.use((it) => it.status()),
    retryMany: (options) => current.use((it) => it.retryMany(options)),
    cancelMany: (options) => current.use((it) => it.cancelMany(options)),
    deleteMany: (options) => current.use((it) => it.deleteMany(options)),
  };
}
