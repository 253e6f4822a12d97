/** A node of the scaling benchmark: a Raft voter, or a client of Raft or etcd. */
import { z } from "zod";
import { coordination } from "../../core/contracts/coordination.ts";
import { cronRecords } from "../../plugins/shared/coordination/cron_records.ts";
import { awaitRun, startRun } from "../../plugins/shared/coordination/manual_runs.ts";
import { createHost } from "../../core/kernel/real_host.ts";
import { createNode, type MycnetConfig, type Node } from "../../mod.ts";
import { delay } from "../lib/delay.ts";
import { programArgument, serveCommands } from "../lib/program.ts";
import { median } from "../lib/rounds.ts";
import type { GroupNode } from "./coordination.ts";

/** What it is started with. With `endpoints`, etcd is the engine. */
export interface ScalingNode extends GroupNode {
  readonly endpoints?: readonly string[];
}

/** What is measured. */
export type Subject = "watch" | "job" | "lock";

/** The result of one round. */
export interface ScalingRound {
  readonly operations: number;
  /** Their median latency. */
  readonly ms: number;
}

/** A prepared store, job list or queue. */
interface Workload extends AsyncDisposable {
  /** Does one operation. @returns its latency in ms. */
  once(): Promise<number>;
}

/** One operation opens a watch of one key, and gets the key's value and then one change. */
async function watches(node: Node, size: number): Promise<Workload> {
  const store = node.store("keys", z.instanceof(Uint8Array));
  const value = () => crypto.getRandomValues(new Uint8Array(64));
  for (let first = 0; first < size; first += 50) {
    const keys = Array.from({ length: Math.min(50, size - first) }, (_, i) => `key-${first + i}`);
    await store.write(Object.fromEntries(keys.map((key) => [key, value()])));
  }
  let count = 0;
  return {
    async once() {
      const key = `key-${++count * 7919 % size}`;
      const startMs = performance.now();
      let isFirst = true;
      for await (const _ of store.watch(key)) {
        if (!isFirst) break;
        isFirst = false;
        await store.set(key, value());
      }
      return performance.now() - startMs;
    },
    [Symbol.asyncDispose]: () => Promise.resolve(),
  };
}

/**
 * One operation is a run of one job among `size`, from the request to its recorded end. Manual runs
 * are claimed and recorded like scheduled ones, and need not wait for the clock.
 */
async function jobs(node: Node, size: number): Promise<Workload> {
  const stack = new AsyncDisposableStack();
  const month = (new Date().getUTCMonth() + 6) % 12 + 1; // Not due for months.
  for (let i = 0; i < size; i++) {
    stack.use(
      node.cron(`job-${i}`, `0 3 1 ${month} *`, { timeZone: "Europe/Amsterdam" }, () => {}),
    );
  }
  const engine = node.get(coordination);
  while ((await cronRecords(engine)).length < size) await delay(100);
  const setup = { host: createHost(), engine, signal: new AbortController().signal };
  let count = 0;
  return {
    async once() {
      // The same few jobs at every size, so that their records have equally long histories.
      const name = `job-${++count % Math.min(size, 5)}`;
      const startMs = performance.now();
      const { at } = await startRun(setup, name);
      while ((await awaitRun(setup, name, at, 10_000)).state === "running");
      return performance.now() - startMs;
    },
    [Symbol.asyncDispose]: () => stack.disposeAsync(),
  };
}

/** One operation hands the lock to the next of `size` waiters, and adds a waiter at the end. */
async function locks(node: Node, size: number): Promise<Workload> {
  const over = new AbortController();
  let holder = await node.lock("queue");
  let next = Promise.withResolvers<void>();
  const enqueue = (): void =>
    void node.lock("queue", { signal: over.signal }).then((lock) => {
      holder = lock;
      next.resolve();
    }, (error) => over.signal.aborted || next.reject(error));
  for (let i = 0; i < size; i++) enqueue();
  while ((await node.get(coordination).read("lock/queue")).entries.length <= size) await delay(100);
  return {
    async once() {
      next = Promise.withResolvers<void>();
      const startMs = performance.now();
      await Promise.all([holder.release(), next.promise]);
      const ms = performance.now() - startMs;
      enqueue();
      return ms;
    },
    async [Symbol.asyncDispose]() {
      over.abort();
      await holder.release();
      while ((await node.get(coordination).read("lock/queue")).entries.length > 0) await delay(100);
    },
  };
}

if (import.meta.main) {
  const { id, stateDir, voters, endpoints } = programArgument<ScalingNode>();
  const bindAddress = voters.find((it) => it.id === id)?.address ?? false;
  const type = bindAddress ? "sclerotia" : "rhizomorph";
  const engine: MycnetConfig["plugins"] = endpoints === undefined
    ? { static: { seeds: voters.filter((it) => it.id !== id) } }
    : { raft: false, "etcd-coordination": { endpoints: [...endpoints] } } as const;
  await using node = await createNode({
    config: false,
    node: { id, type, cluster: "bench", stateDir, bindAddress },
    plugins: { ...engine, admin: false, "http-gateway": false, swim: false },
  });
  let workload: Workload | undefined;
  await serveCommands("", {
    async prepare(argument) {
      const { subject, size } = argument as { subject: Subject; size: number };
      while ((await node.get(coordination).status().catch(() => undefined))?.spare !== 1) {
        await delay(50);
      }
      workload = await { watch: watches, job: jobs, lock: locks }[subject](node, size);
    },
    async round(ms): Promise<ScalingRound> {
      const took: number[] = [];
      const endMs = performance.now() + Number(ms);
      do took.push(await workload!.once()); while (performance.now() < endMs);
      return { operations: took.length, ms: median(took) };
    },
    finish: () => workload?.[Symbol.asyncDispose](),
  });
}
