// `whenReady` of a served service, and `requires: "quorum"` just after `serve`.
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError, defineService } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { cluster, once } from "../coordination/fixture.ts";
import { scenario } from "../harness.ts";
import { restartPlugins } from "../../harness/reload.ts";

const desk = defineService("desk", {
  version: 1,
  methods: {
    sell: { input: z.void(), output: z.string() },
    seats: { input: z.void(), stream: z.int() },
  },
});
const handlers = { sell: () => "sold", seats: () => [1, 2] };
const quorum = { requires: "quorum" } as const;
const failing = {
  check(): void {
    throw new Error("the database is down");
  },
};

async function single(sim: Simulation) {
  return (await sim.node("a", simulatedNode({}))).value;
}

scenario("a service that requires a quorum answers from the start", { seeds: 3 }, async (sim) => {
  const seeds = ["a:7000", "b:7000", "c:7000"];
  await Promise.all([..."abc"].map(async (name) => {
    const plugins = { static: { seeds }, file: {}, raft: { bootstrap: name === "a" } };
    const { value: node } = await sim.node(name, simulatedNode({ plugins }));
    node.serve(desk, handlers, quorum);
    const { sell, seats } = node.client(desk);
    const here = { node: name };
    const answers = [sell(undefined, here), Array.fromAsync(seats(undefined, here))];
    assert.deepEqual(await Promise.all(answers), ["sold", [1, 2]]);
  }));
});

scenario("a call that one server refuses for lack of a quorum goes on", once, async (sim) => {
  const nodes = await cluster(sim);
  const ran: string[] = [];
  let isLost = false;
  for (const { name, value } of nodes.filter(({ name }) => name !== "user")) {
    const sell = () => {
      ran.push(name);
      if (isLost) throw new CallError("no_quorum", "a write has failed");
      return name;
    };
    value.serve(desk, { ...handlers, sell }, quorum);
  }
  const user = nodes.find(({ name }) => name === "user")!.value;
  const { sell, seats } = user.client(desk, { balance: "round_robin" });
  await sim.run(2000);
  using _cut = sim.partition(["a"], ["b", "c"]);
  await sim.run(20_000);
  for (let call = 0; call < 12; call++) {
    assert.notEqual(await sell(), "a");
    assert.deepEqual(await Array.fromAsync(seats()), [1, 2]);
  }
  assert.equal(ran.length, 12);
  const refusal = { code: "no_quorum", mayHaveRun: false };
  await assert.rejects(sell(undefined, { node: "a" }), refusal);
  await assert.rejects(sell(undefined, { node: "a", fencingEpoch: 1_000_000 }), refusal);
  isLost = true;
  await assert.rejects(sell(), { code: "no_quorum", mayHaveRun: true });
  assert.equal(ran.length, 13, "a handler's own no_quorum is not retried");
});

scenario("a refused call stays put once its middleware has made calls", once, async (sim) => {
  const nodes = await cluster(sim);
  const meter = defineService("meter", {
    version: 1,
    methods: { charge: { input: z.void(), output: z.int() } },
  });
  const user = nodes.find(({ name }) => name === "user")!.value;
  let charges = 0;
  user.serve(meter, { charge: () => ++charges });
  for (const { value } of nodes.filter(({ name }) => name !== "user")) {
    value.serve(desk, handlers, quorum);
    value.use(async (call, next) => {
      if (call.side === "server") await value.client(meter).charge();
      return next();
    });
  }
  await sim.run(2000);
  using _cut = sim.partition(["a"], ["b", "c"]);
  await sim.run(20_000);
  const { sell } = user.client(desk, { balance: "round_robin" });
  const errors: CallError[] = [];
  for (let call = 0; call < 12; call++) await sell().catch((error) => errors.push(error));
  assert.equal(charges, 12);
  assert.ok(errors.length > 0 && errors.every((it) => it.code === "no_quorum" && it.mayHaveRun));
});

scenario("without a quorum, calls fail fast and whenReady waits for it", once, async (sim) => {
  const [, { value: node }] = await cluster(sim);
  const cut = sim.partition(["a"], ["b", "c", "user"]);
  await sim.run(12_000);
  let sold = 0;
  const serving = node.serve(desk, { ...handlers, sell: () => `${++sold}` }, quorum);
  const failsWithin = async (ms: number, timeout?: number) => {
    const from = sim.now;
    await assert.rejects(node.client(desk).sell(undefined, { timeout }), { code: "no_quorum" });
    assert.ok(sim.now - from <= ms, `after ${sim.now - from} ms`);
  };
  await failsWithin(200, 200);
  await failsWithin(1000);
  await failsWithin(5);
  await assert.rejects(serving.whenReady({ timeout: "2s" }), {
    code: "timeout",
    message: /"desk" was not ready within 2000 ms: .*majority/,
  });
  cut[Symbol.dispose]();
  await serving.whenReady();
  assert.equal(await node.client(desk).sell(), "1");

  using _again = sim.partition(["a"], ["b", "c", "user"]);
  await sim.run(12_000);
  await failsWithin(5);
  await assert.rejects(serving.whenReady({ timeout: 0 }), { code: "timeout" });
});

scenario("a call that is cancelled while it waits for the quorum never runs", once, async (sim) => {
  const [, { value: node }] = await cluster(sim);
  let sold = 0;
  const serving = node.serve(desk, { ...handlers, sell: () => `${++sold}` }, quorum);
  const cancel = new AbortController();
  const call = node.client(desk).sell(undefined, { signal: cancel.signal });
  cancel.abort();
  await assert.rejects(call, { code: "aborted" });
  const before = sold;
  await serving.whenReady();
  await sim.run(2000);
  assert.equal(sold, before);
});

scenario("whenReady waits for the check, also across a reload", once, async (sim) => {
  const node = await single(sim);
  let isUp = false;
  const serving = node.serve(desk, handlers, { check: () => isUp ? undefined : failing.check() });
  await assert.rejects(serving.whenReady({ timeout: "1s" }), {
    code: "timeout",
    message: /the database is down/,
  });
  const ready = serving.whenReady();
  const report = await restartPlugins(node);
  assert.ok(report.started.some(({ id }) => id === "program"));
  isUp = true;
  await ready;
  assert.equal(await node.client(desk).sell(undefined, { attempts: 1, timeout: 5 }), "sold");
  await serving.whenReady({ timeout: 0 });
});

scenario("whenReady rejects on a signal, disposal, a drain and a stop", once, async (sim) => {
  const node = await single(sim);
  const serving = node.serve(desk, handlers, failing);
  await assert.rejects(serving.whenReady({ timeoutMs: 1 } as object), { code: "invalid_argument" });
  await assert.rejects(serving.whenReady({ timeout: "soon" }), { code: "invalid_argument" });
  const cancel = new AbortController();
  const cancelled = serving.whenReady({ signal: cancel.signal });
  cancel.abort();
  await assert.rejects(cancelled, { code: "aborted" });

  const disposed = { code: "closed", message: /disposed/ };
  await Promise.all([
    assert.rejects(serving.whenReady(), disposed),
    serving[Symbol.asyncDispose](),
  ]);
  await assert.rejects(serving.whenReady(), disposed);

  const stopping = { code: "closed", message: /draining or has stopped/ };
  const waiting = node.serve(desk, handlers, failing);
  await Promise.all([assert.rejects(waiting.whenReady(), stopping), node.drain()]);
  await node.stop();
  await assert.rejects(waiting.whenReady(), stopping);
});
