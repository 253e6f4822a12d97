/** Servers that can be full: `concurrency`, and a handler's own refusal. */
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError, defineService, type Node, type ServeOptions } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { RenderFarm } from "./render_farm.ts";

const once = { seeds: 1, runs: 1 } as const;
const plugins = { static: { seeds: ["front:7000"] } };

const press = defineService("press", {
  version: 1,
  methods: {
    print: { input: z.int(), output: z.string() },
    ping: { input: z.void(), output: z.void() },
    bind: { input: z.void(), upload: z.int(), output: z.int() },
  },
});

/** A caller, and servers whose `print` takes as many ms as its input says. */
async function start(sim: Simulation, ...limits: ServeOptions["concurrency"][]) {
  const front = (await sim.node("front", simulatedNode())).value;
  const started: number[] = [];
  const addServer = async (name: string, concurrency: ServeOptions["concurrency"]) => {
    const options = { node: { type: "rhizomorph" }, plugins } as const;
    const server = await sim.node(name, simulatedNode(options));
    server.value.serve(press, {
      async print(ms) {
        started.push(ms);
        await sim.run(ms);
        return name;
      },
      ping() {},
      bind: async (_, { upload }) => (await Array.fromAsync(upload)).length,
    }, { concurrency });
    return server;
  };
  const servers = [];
  for (const [at, limit] of limits.entries()) servers.push(await addServer(`s${at}`, limit));
  await sim.run(3000);
  return { front, client: front.client(press, { timeout: "10m" }), servers, started, addServer };
}

extendedScenario(
  "workers of 1, 4 and 16 places stay busy under a backlog",
  { seeds: 3 },
  async (sim) => {
    const farm = await RenderFarm.start(sim);
    const renders = farm.render(105);
    await sim.run(1000);
    const usage = await farm.measureUsage(4 * 60_000);
    assert.ok(usage >= 0.99, `${usage} of the places were in use`);
    assert.deepEqual(await renders, []);
    farm.assertEachRanOnce();
    assert.deepEqual(farm.peaks, { small: 1, medium: 4, large: 16 });
  },
);

scenario("no call waits while a place is free", { seeds: 3 }, async (sim) => {
  const farm = await RenderFarm.start(sim);
  assert.deepEqual(await farm.render(21, "61s"), []);
  assert.deepEqual(await farm.render(21, "61s"), []);
});

scenario("short calls keep many places busy", once, async (sim) => {
  const { client } = await start(sim, 50);
  const sinceMs = sim.now;
  await Promise.all(Array.from({ length: 1000 }, () => client.print(100)));
  assert.ok(sim.now - sinceMs < 2400, `took ${sim.now - sinceMs} ms`);
});

scenario("a node waits for its own places too", once, async (sim) => {
  const { servers } = await start(sim, 2);
  const { print } = servers[0].value.client(press, { timeout: "8200ms" });
  await Promise.all(Array.from({ length: 10 }, () => print(1000)));
});

scenario("waiting calls start by priority, and then by age", once, async (sim) => {
  const { client, started } = await start(sim, 1);
  const calls = [];
  for (const ms of [1000, 1001, 1002, 1003]) {
    calls.push(client.print(ms, { priority: ms === 1003 ? "high" : "normal" }));
    await sim.run(50);
  }
  await Promise.all(calls);
  assert.deepEqual(started, [1000, 1003, 1001, 1002]);
});

scenario("callers take turns at a full server", once, async (sim) => {
  const { client, started } = await start(sim, 1);
  const other = await sim.node("other", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
  await sim.run(3000);
  const backlog = Array.from({ length: 10 }, () => client.print(1000));
  await sim.run(100);
  await other.value.client(press).print(1, { timeout: "1m" });
  assert.ok(started.indexOf(1) <= 2, `${started}`);
  await Promise.all(backlog);
});

scenario("a call that finds no place has not run, and reserves none", once, async (sim) => {
  const { client, started } = await start(sim, { print: 1 });
  const first = client.print(5000);
  await sim.run(50);
  await assert.rejects(client.print(1, { timeout: "2s" }), {
    code: "overloaded",
    mayHaveRun: false,
    message: /every server is full, and no place became free within 10\d\d ms/,
  });
  await client.ping(undefined, { timeout: "100ms" });
  await first;
  await client.print(2, { timeout: "100ms" });
  assert.deepEqual(started, [5000, 2]);
});

scenario("a waiting call goes to a server that starts later", once, async (sim) => {
  const { client, servers, addServer } = await start(sim, 1);
  const first = client.print(60_000).catch((error) => error.code);
  await sim.run(50);
  const waiting = [
    client.print(1),
    client.print(1, { node: "s0", timeout: "20s" }).catch(() => ""),
  ];
  await addServer("late", 1);
  assert.equal(await waiting[0], "late");
  servers[0].crash();
  assert.equal(await first, "link_lost");
  assert.equal(await waiting[1], "");
});

scenario("an upload waits for its place before it sends an item", once, async (sim) => {
  const { client } = await start(sim, 1);
  const first = client.print(5000);
  await sim.run(50);
  assert.deepEqual(await Promise.all([1, 2].map(() => client.bind(undefined, [1, 2, 3]))), [3, 3]);
  await first;
});

scenario("a place of a caller that has died becomes free again", once, async (sim) => {
  const { client } = await start(sim, 1);
  const other = await sim.node("other", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
  await sim.run(3000);
  const first = client.print(1000);
  await sim.run(50);
  other.value.client(press).print(1).catch(() => {});
  await sim.run(500);
  other.crash({ connections: "silent" });
  await Promise.all([first, client.print(1, { timeout: "8s" })]);
});

scenario("an invalid concurrency is refused by name", once, async (sim) => {
  const { front } = await start(sim);
  const handlers = { print: () => "", ping() {}, bind: () => 0 };
  for (const concurrency of [0, 1.5, { print: 0 }, { prnt: 1 }]) {
    assert.throws(() => front.serve(press, handlers, { concurrency }), {
      code: "invalid_argument",
      message: /concurrency/,
    });
  }
});

/** Starts six servers, of which the first five run `refuse`. Returns 12 calls' outcomes. */
async function callBesideRefusals(sim: Simulation, refuse: (node: Node) => Promise<unknown>) {
  const job = defineService("job", {
    version: 1,
    methods: { run: { input: z.void(), output: z.string() } },
  });
  const { front, servers } = await start(sim, ...Array(6).fill({ print: 1 }));
  for (const { name, value: node } of servers) {
    node.serve(job, { run: () => name === "s5" ? name : refuse(node).then(() => name) });
  }
  await sim.run(1000);
  const calls = Array.from({ length: 12 }, () => front.client(job).run().catch((it) => it.code));
  return new Set(await Promise.all(calls));
}

scenario("a handler's refusal moves the call through all servers", once, async (sim) => {
  const refuse = () => Promise.reject(new CallError("overloaded", "full", { mayHaveRun: false }));
  assert.deepEqual(await callBesideRefusals(sim, refuse), new Set(["s5"]));
});

scenario("overloaded does not move a call unless it says that nothing ran", once, async (sim) => {
  const fail = () => Promise.reject(new CallError("overloaded", "gave up half way"));
  assert.ok((await callBesideRefusals(sim, fail)).has("overloaded"));
});

scenario("the refusal of a nested call does not move the outer one", once, async (sim) => {
  let runs = 0;
  const outcomes = await callBesideRefusals(sim, (node) => {
    runs++;
    const print = () => node.client(press).print(1000, { node: "s0", timeout: "500ms" });
    print().catch(() => {});
    return print();
  });
  assert.ok(outcomes.has("overloaded"));
  assert.ok(runs <= 12, `${runs} runs`);
});

scenario(
  "a stream that its caller has left keeps its place until it returns",
  once,
  async (sim) => {
    const reel = defineService("reel", {
      version: 1,
      methods: { play: { input: z.void(), stream: z.int() } },
    });
    const node = (await sim.node("front", simulatedNode())).value;
    let started = 0;
    node.serve(reel, {
      async *play() {
        started++;
        await sim.run(60_000);
        yield started;
      },
    }, { concurrency: 1 });
    const play = (timeout: string) =>
      Array.fromAsync(node.client(reel).play(undefined, { timeout }));
    for (let i = 0; i < 3; i++) await assert.rejects(play("2s"));
    assert.equal(started, 1);
    assert.deepEqual(await play("5m"), [2]);
  },
);
