// A node close to its memory limit refuses new work, finishes what it has, and recovers by itself.
import assert from "node:assert/strict";
import { z } from "zod";
import { shardOfKey } from "@mycnet/protocols/replication";
import { settings } from "../../../core/contracts/node.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { metricFamilies, type MetricFamily } from "../../../core/contracts/telemetry.ts";
import { capability, definePlugin, live } from "../../../core/kernel/plugin.ts";
import { mebibyte } from "../../../core/kit/byte_size.ts";
import {
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import { defaultShards } from "../../../plugins/data/workflows/state/shard_keys.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { FakeMemory } from "./fake_memory.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 } as const;
const refusal = { code: "overloaded", mayHaveRun: false, message: /short of memory/ };

const echo = defineService("echo", {
  version: 1,
  methods: {
    who: { input: z.void(), output: z.string() },
    keep: { input: z.instanceof(Uint8Array), output: z.void() },
  },
});
const counter = defineSession("counter", {
  version: 1,
  shards: 3,
  state: z.int(),
  methods: {
    add: { input: z.int(), output: z.int() },
    read: { input: z.void(), output: z.int(), readOnly: true },
  },
});
const blob = defineSession("blob", {
  version: 1,
  shards: 2,
  durability: "memory",
  state: z.string(),
  methods: {
    fill: { input: z.void(), output: z.void() },
    drop: { input: z.void(), output: z.void() },
  },
});
const jobs = defineQueue("jobs", { version: 1, input: z.int(), output: z.int() });
const nap = defineWorkflow("nap", { version: 1, input: z.int(), output: z.int() });

const families = capability<Iterable<MetricFamily>>("families");
const familiesPlugin = definePlugin({
  name: "families",
  summary: "Reads a node's metrics.",
  provides: families,
  needs: { families: live(metricFamilies) },
  config: z.strictObject({}),
  setup: ({ needs }) => needs.families,
});

class Cluster {
  readonly hosts: SimNode<Node>[] = [];
  readonly memories: FakeMemory[] = [];
  user!: Node;

  constructor(readonly sim: Simulation) {}

  static async start(sim: Simulation, names: string): Promise<Cluster> {
    const cluster = new Cluster(sim);
    const plugins = { static: { seeds: [...names].map((it) => `${it}:7000`) }, raft: true };
    for (const name of names) {
      const memory = new FakeMemory();
      const start = simulatedNode({
        node: { memoryLimit: "400Mi" },
        plugins: { ...plugins, families: { use: familiesPlugin } },
      });
      const host = await sim.node(name, async (host, context) => {
        const node = await start(Object.assign(host, { memory }), context);
        node.serve(echo, { who: () => name, keep: () => host.sleep(1000) });
        node.host(counter, {
          create: () => 0,
          add: (amount, context) => context.state += amount,
          read: (_, { state }) => state,
        });
        return node;
      });
      cluster.hosts.push(host);
      cluster.memories.push(memory);
    }
    const user = await sim.node("user", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
    cluster.user = user.value;
    await sim.run(15_000);
    return cluster;
  }

  /** Sets the live memory of all hosts, and lets them notice. */
  async use(liveMiB: number): Promise<void> {
    for (const memory of this.memories) memory.liveMiB = liveMiB;
    await this.sim.run(500);
  }

  metric(name: string): number {
    const all = [...this.hosts[0].value.get(families)];
    return all.find((it) => it.name === name).read()[0].value;
  }
}

scenario("a node that is short of memory says so, and recovers by itself", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const client = cluster.user.client(echo);
  const node = cluster.hosts[0].value;
  await cluster.use(370);
  await assert.rejects(client.who(), refusal);
  assert.equal(await client.who(undefined, { priority: "critical" }), "a");
  assert.equal(node.health().status, "degraded");
  assert.match(node.health().reasons.join(), /memory is short \(370 of 400 MiB in use\)/);
  assert.equal(cluster.metric("mycnet_process_memory_short"), 1);
  assert.equal(cluster.metric("mycnet_process_memory_limit_bytes"), 400 * mebibyte);
  assert.ok(cluster.metric("mycnet_process_memory_refused_calls_total") > 0);

  Object.assign(cluster.memories[0], { liveMiB: 100, garbageMiB: 270 });
  await sim.run(1500);
  assert.equal(cluster.metric("mycnet_process_memory_short"), 0);
  assert.equal(await client.who(), "a");
});

scenario("garbage is collected before any call is refused", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const [memory] = cluster.memories;
  memory.garbageMiB = 290;
  await sim.run(100);
  assert.equal(await cluster.user.client(echo).who(), "a");
  await cluster.use(330);
  for (let call = 0; call < 20; call++) {
    await cluster.user.client(echo).who();
    await sim.run(500);
  }
  assert.equal(memory.collections, 2, "memory that does not grow is not collected again");
});

scenario("a node that gets no calls, such as a backup, collects in time too", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const [memory] = cluster.memories;
  memory.liveMiB = 210;
  await sim.run(4000);
  for (let step = 0; step < 400; step++) {
    memory.garbageMiB += 1;
    await sim.run(20);
    assert.ok(memory.liveMiB + memory.garbageMiB < 360);
  }
});

for (const [liveMiB, keptMiB] of [[355, 0], [150, 232]]) {
  const name = `a full node survives garbage that it cannot refuse, with ${keptMiB} MiB kept`;
  scenario(name, once, async (sim) => {
    const cluster = await Cluster.start(sim, "a");
    const memory = Object.assign(cluster.memories[0], { liveMiB, keptMiB });
    await sim.run(20_000);
    memory.garbageMiB += 1;
    await sim.run(100);
    // A new copy of a shard makes about 300 MiB a second.
    for (let step = 0; step < 300; step++) {
      memory.garbageMiB += 3;
      assert.ok(liveMiB + keptMiB + memory.garbageMiB < 400);
      await sim.run(10);
    }
  });
}

scenario("memory that the allocator keeps does not refuse work for ever", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const client = cluster.user.client(echo);
  cluster.memories[0].keptMiB = 264;
  await sim.run(100);
  await assert.rejects(client.who(), refusal);
  await sim.run(11_000);
  assert.equal(await client.who(), "a");
  await cluster.use(120);
  await assert.rejects(client.who(), refusal);
});

scenario("the threshold never rises to the limit", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  for (const keptMiB of [264, 284, 294, 302]) {
    cluster.memories[0].keptMiB = keptMiB;
    await sim.run(20_000);
    assert.equal(
      cluster.metric("mycnet_process_memory_short"),
      Number(keptMiB > 290),
      `${keptMiB}`,
    );
  }
});

scenario("memory sessions count as in use, until they are deleted", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const node = cluster.hosts[0].value;
  await node.host(blob, {
    create: () => "",
    fill: (_, context) => void (context.state = "x".repeat(500_000)),
    drop: (_, context) => context.delete(),
  }).whenReady();
  const keys = Array.from({ length: 80 }, (_, at) => `key-${at}`);
  for (const key of keys) await node.session(blob, key).fill();
  Object.assign(cluster.memories[0], { liveMiB: 190, keptMiB: 175 });
  await sim.run(60_000);
  await assert.rejects(node.session(blob, "more").fill(), refusal);
  for (const key of keys) await node.session(blob, key).drop(undefined, { priority: "critical" });
  await sim.run(30_000);
  await node.session(blob, "more").fill();
});

scenario("the cache of waiting runs takes a share of the limit", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const node = cluster.hosts[0].value;
  let replays = 0;
  await node.host(nap, async (input, run) => {
    replays++;
    for (let at = 0; at < 50; at++) await run.step(`step-${at}`, () => "x".repeat(50_000));
    await run.sleep("nap", "10m");
    return input;
  }).whenReady();
  const ids = Array.from({ length: 100 }, (_, at) => `run-${at}`)
    .filter((it) => shardOfKey(it, defaultShards) === 0).slice(0, 2);
  const runs = await Promise.all(ids.map((it) => node.workflow(nap, it).start(1)));
  await sim.run(11 * 60_000);
  await Promise.all(runs.map((it) => it.result()));
  assert.equal(replays, 3, "only one of the two runs fits");
});

scenario("inputs of running calls take at most their share of the limit", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const client = cluster.hosts[0].value.client(echo, { attempts: 1 });
  const input = new Uint8Array(8 * mebibyte);
  const calls = await Promise.allSettled(Array.from({ length: 8 }, () => client.keep(input)));
  assert.equal(calls.filter((it) => it.status === "fulfilled").length, 6);
});

extendedScenario(
  "such a node still replicates and drains, while others serve",
  once,
  async (sim) => {
    const cluster = await Cluster.start(sim, "abc");
    const { user, hosts } = cluster;
    const keys = Array.from({ length: 12 }, (_, at) => `key-${at}`);
    const addToAll = () => Promise.allSettled(keys.map((it) => user.session(counter, it).add(1)));
    await user.session(counter, keys[0]).read();
    const routes = user.get(replicationLog).routes("counter");
    const owner = routes.owner(routes.shardOf(keys[0]));
    const place = hosts.findIndex((it) => it.name === owner);
    cluster.memories[place].liveMiB = 380;
    await sim.run(100);
    for (let call = 0; call < 20; call++) assert.notEqual(await user.client(echo).who(), owner);
    const first = await addToAll();
    assert.deepEqual(new Set(first.map((it) => it.status)), new Set(["fulfilled", "rejected"]));
    await hosts[place].value.drain();
    const totals = (await addToAll()).map((it) => it.status === "fulfilled" && it.value);
    assert.deepEqual(totals, first.map((it) => it.status === "fulfilled" ? 2 : 1));
  },
);

scenario("it refuses changes, jobs and runs, and finishes accepted ones", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const { user } = cluster;
  const session = user.session(counter, "k");
  const queue = user.queue(jobs);
  await cluster.hosts[0].value.host(nap, async (input, run) => {
    await run.sleep("nap", "5s");
    return await run.step("double", () => 2 * input);
  }).whenReady();
  await session.add(1);
  const job = await queue.add(3);
  const run = await user.workflow(nap, "first").start(4);
  const committed = user.transaction(async (tx) => {
    await tx.session(counter, "other").add(5);
    await sim.run(1000);
  });
  await sim.run(100);

  await cluster.use(380);
  await assert.rejects(session.add(1), refusal);
  await assert.rejects(queue.add(1), refusal);
  await assert.rejects(user.workflow(nap, "second").start(1), refusal);
  const refused = user.transaction((tx) => tx.session(counter, "k").add(1));
  await assert.rejects(refused, { code: "overloaded" });
  await committed;
  user.work(jobs, (input) => 2 * input);
  assert.deepEqual([await queue.result(job.id), await run.result()], [6, 8]);
  assert.deepEqual([await session.read(), await user.session(counter, "other").read()], [1, 5]);
});

scenario("the retry of a call that has run gets its result", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const session = cluster.user.session(counter, "k");
  await session.add(1);
  sim.partitionOneWay(["a"], ["user"]);
  const call = session.add(1, { timeout: "30s" });
  await sim.run(100);
  await cluster.use(380);
  sim.reset("user", "a");
  sim.heal();
  assert.equal(await call, 2);
});

scenario("without the setting, the limit is that of the container", once, async (sim) => {
  for (const [measuredMiB, limitMiB] of [[512, 512], [100, 192]]) {
    const resources = () => ({ memoryBytes: measuredMiB * mebibyte });
    const { value } = await sim.node(
      `n${measuredMiB}`,
      (host, context) => simulatedNode()(Object.assign(host, { resources }), context),
    );
    assert.equal(value.get(settings).memoryLimitBytes, limitMiB * mebibyte);
  }
});

scenario("a limit that is no size, or too small for a node, is refused", once, async (sim) => {
  for (const memoryLimit of ["64Mi", 512]) {
    const start = sim.node(
      `n${memoryLimit}-${typeof memoryLimit}`.toLowerCase(),
      simulatedNode({ node: { memoryLimit } }),
    );
    await assert.rejects(start, /node\.memoryLimit.*at least "192Mi"/);
  }
  for (const memoryLimit of ["512", "512MB"]) {
    const start = sim.node(memoryLimit.toLowerCase(), simulatedNode({ node: { memoryLimit } }));
    await assert.rejects(start, ({ message }) => {
      return /node\.memoryLimit.*Ki, Mi, Gi, Ti, k, M, G or T/.test(message) &&
        !message.includes("at least");
    });
  }
});
