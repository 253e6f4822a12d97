// A shortage of memory delays accepted work, also on other nodes, and does not fail it.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { sleep } from "../queues/fixture.ts";
import { FakeMemory } from "./fake_memory.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 } as const;
const numbers = { version: 1, input: z.int(), output: z.int() };

const counter = defineSession("counter", {
  version: 1,
  shards: 1,
  state: z.int(),
  methods: {
    add: { input: z.int(), output: z.int() },
    read: { input: z.void(), output: z.int(), readOnly: true },
  },
});
const alarm = defineSession("alarm", {
  version: 1,
  shards: 1,
  state: z.int(),
  methods: {
    set: { input: z.void(), output: z.void() },
    ring: { input: z.void(), output: z.void() },
  },
});
const relay = defineService("relay", {
  version: 1,
  methods: { add: { input: z.string(), output: z.int() } },
});
const jobs = defineQueue("jobs", { ...numbers, attempts: 2 });
const laterJobs = defineQueue("later-jobs", numbers);
const flow = defineWorkflow("flow", numbers);
const child = defineWorkflow("child", numbers);

/** A full node that hosts the counters, and a worker. */
class Pair {
  readonly hostMemory = new FakeMemory();
  readonly workerMemory = new FakeMemory();
  host!: Node;
  worker!: Node;

  constructor(readonly sim: Simulation) {}

  static async start(sim: Simulation): Promise<Pair> {
    const pair = new Pair(sim);
    pair.host = await pair.#startNode("host", "sclerotia", pair.hostMemory);
    pair.worker = await pair.#startNode("worker", "rhizomorph", pair.workerMemory);
    await pair.host.host(counter, {
      create: () => 0,
      add: (amount, context) => context.state += amount,
      read: (_, { state }) => state,
    }).whenReady();
    await sim.run(5000);
    return pair;
  }

  /** Keeps the host short of memory for longer than any attempts last. */
  async shortage(meanwhile: () => unknown = () => {}, minutes = 2): Promise<void> {
    this.hostMemory.liveMiB = 370;
    await this.sim.run(200);
    meanwhile();
    await this.sim.run(minutes * 60_000);
    this.hostMemory.liveMiB = 100;
    await this.sim.run(60_000);
  }

  count(key: string): Promise<number> {
    return this.worker.session(counter, key).read();
  }

  async #startNode(name: string, type: "sclerotia" | "rhizomorph", memory: FakeMemory) {
    const start = simulatedNode({
      node: { type, memoryLimit: "400Mi" },
      plugins: { static: { seeds: ["host:7000"] }, raft: true },
    });
    const node = await this.sim.node(
      name,
      (host, it) => start(Object.assign(host, { memory }), it),
    );
    return node.value;
  }
}

scenario("jobs on another node outlast a shortage", once, async (sim) => {
  const pair = await Pair.start(sim);
  const { host, worker } = pair;
  await host.host(child, (input) => input).whenReady();
  worker.serve(relay, { add: (key) => worker.session(counter, key).add(1) });
  const wrap = (cause: unknown) => Promise.reject(new Error("could not count", { cause }));
  const handlers: (() => Promise<unknown>)[] = [
    () => worker.session(counter, "direct").add(1),
    () => worker.session(counter, "wrapped").add(1).catch(wrap),
    () => worker.client(relay).add("relayed"),
    () => worker.transaction((tx) => tx.session(counter, "transaction").add(1)),
    () => worker.queue(laterJobs).add(1),
    () => worker.workflow(child, "of-job").start(1),
  ];
  const added = await Promise.all(handlers.map((_, at) => worker.queue(jobs).add(at)));
  await pair.shortage(() => worker.work(jobs, (at) => handlers[at]().then(() => at)));
  for (const [at, { id }] of added.entries()) assert.equal(await worker.queue(jobs).result(id), at);
  for (const key of ["direct", "wrapped", "relayed", "transaction"]) {
    assert.equal(await pair.count(key), 1, key);
  }
});

extendedScenario(
  "steps, transactions, undos, jobs and children of runs outlast it",
  once,
  async (sim) => {
    const pair = await Pair.start(sim);
    const { host, worker } = pair;
    const add = (key: string) => host.session(counter, key).add(1);
    worker.work(laterJobs, (input) => input);
    await host.host(child, (input) => input).whenReady();
    await host.host(flow, async (input, run) => {
      await run.sleep("nap", "2s");
      if (input === 0) return await run.step("add", () => add("step"));
      if (input === 1) {
        return await run.transaction("add", (tx) => tx.session(counter, "tx").add(1));
      }
      if (input === 2) return await run.job("job", laterJobs, 1);
      if (input === 3) return await run.child("child", child, 1);
      await run.step("first", () => 1, { undo: () => add("undo") });
      throw new Error("rolled back");
    }).whenReady();
    const runs = await Promise.all(
      [0, 1, 2, 3, 4].map((it) => host.workflow(flow, `${it}`).start(it)),
    );
    await pair.shortage(undefined, 10);
    assert.equal(await pair.count("undo"), 1);
    for (const run of runs.slice(0, 4)) assert.equal(await run.result(), 1);
  },
);

scenario("a timer with attempts outlasts it", once, async (sim) => {
  const pair = await Pair.start(sim);
  const { host } = pair;
  await host.host(alarm, {
    create: () => 0,
    set: (_, context) => context.setTimer("ring", { method: "ring", after: "2s", attempts: 2 }),
    ring: async () => void await host.session(counter, "timer").add(1),
  }).whenReady();
  await host.session(alarm, "a").set();
  await pair.shortage();
  assert.equal(await pair.count("timer"), 1);
});

scenario("the run of an idempotent cron job outlasts it", once, async (sim) => {
  const pair = await Pair.start(sim);
  const { worker } = pair;
  let firstAt: number | undefined;
  await pair.shortage(() =>
    worker.cron("count", "* * * * *", { idempotent: true }, async ({ at }) => {
      firstAt ??= at.getTime();
      await worker.session(counter, `${at.getTime()}`).add(1);
    })
  );
  assert.equal(await pair.count(`${firstAt}`), 1);
});

scenario("work that runs at most once is not repeated", once, async (sim) => {
  const pair = await Pair.start(sim);
  const { host } = pair;
  const started: string[] = [];
  const add = (key: string): Promise<number> => {
    started.push(key);
    return host.session(counter, key).add(1);
  };
  await host.host(flow, async (_, run) => {
    await run.sleep("nap", "2s");
    return await run.step("add", () => add("step"), { attempts: 1 });
  }).whenReady();
  const run = await host.workflow(flow, "once").start(0);
  await pair.shortage(() => host.cron("count", "* * * * *", ({ at }) => add(at.toISOString())));
  await assert.rejects(run.result(), /short of memory/);
  assert.deepEqual(started, [...new Set(started)]);
});

scenario(
  "a worker that is short of memory finishes its jobs, and takes none",
  once,
  async (sim) => {
    const { worker, workerMemory } = await Pair.start(sim);
    const queue = worker.queue(jobs);
    const started: number[] = [];
    const mayEnd = Promise.withResolvers<void>();
    worker.work(jobs, async (input, { attempt }) => {
      started.push(input);
      await mayEnd.promise;
      return attempt;
    }, { concurrency: 4 });
    const first = await queue.add(1);
    await sim.run(1000);
    workerMemory.liveMiB = 370;
    const second = await queue.add(2);
    await sim.run(60_000);
    mayEnd.resolve();
    assert.equal(await queue.result(first.id), 1);
    await sim.run(60_000);
    assert.deepEqual(started, [1]);
    workerMemory.liveMiB = 100;
    assert.equal(await queue.result(second.id), 1);
  },
);

scenario("the stored refusal of a failed run does not postpone work", once, async (sim) => {
  const pair = await Pair.start(sim);
  const { host, worker } = pair;
  await host.host(flow, async (_, run) => {
    await run.sleep("nap", "2s");
    return await run.step("add", () => host.session(counter, "step").add(1), { attempts: 1 });
  }).whenReady();
  await host.workflow(flow, "failed").start(0);
  await pair.shortage(undefined, 1);
  let runs = 0;
  worker.work(jobs, () => {
    runs++;
    return worker.workflow(flow, "failed").result();
  });
  await worker.queue(jobs).add(0);
  await sim.run(120_000);
  assert.equal(runs, 2);
});

scenario("a job with one attempt is not repeated", once, async (sim) => {
  const pair = await Pair.start(sim);
  const { worker } = pair;
  const charges = defineQueue("charges", { ...numbers, attempts: 1 });
  let runs = 0;
  await worker.queue(charges).add(0);
  await pair.shortage(() =>
    worker.work(charges, () => {
      runs++;
      return worker.session(counter, "charged").add(1);
    }), 1);
  assert.equal(runs, 1);
});

extendedScenario(
  "a job that causes the shortage itself does not run for ever",
  once,
  async (sim) => {
    const pair = await Pair.start(sim);
    const { host, hostMemory } = pair;
    let runs = 0;
    host.work(jobs, async () => {
      runs++;
      hostMemory.liveMiB = 370;
      try {
        await sleep(500);
        return await host.session(counter, "own").add(1);
      } finally {
        hostMemory.liveMiB = 100;
      }
    });
    const { id } = await host.queue(jobs).add(0);
    await sim.run(30 * 60_000);
    const info = await host.queue(jobs).get(id);
    assert.equal(info?.state, "failed", `it has run ${runs} times`);
  },
);
