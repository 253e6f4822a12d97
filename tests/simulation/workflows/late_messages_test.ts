// Starts, signals and jobs that are committed while their receiver cannot take them.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { Cluster, flow, logged, once, test } from "./fixture.ts";

const desk = defineSession("desk", {
  version: 1,
  shards: 1,
  state: z.int(),
  methods: { signal: { input: z.any(), output: z.void() } },
});

const hostDesk = (node) =>
  node.host(desk, {
    create: () => 0,
    signal: (value, { key, workflow }) => void workflow(flow, key).signal("go", value),
  });

const waits = {
  timeout: async (_, run) => await run.signal("go", { timeout: "1m" }) ?? "late",
  sleep: (_, run) => Promise.race([run.signal("go"), run.sleep("wait", "1m").then(() => "late")]),
};

for (const [name, body] of Object.entries(waits)) {
  scenario(`only a signal that was committed in time beats a ${name}`, once, async (sim) => {
    const cluster = await Cluster.start(sim, "a", hostDesk);
    const runner = await cluster.add("runner", (node) => node.host(flow, body));
    const { node } = cluster;
    for (const id of ["early", "tardy"]) await node.workflow(flow, id).start(null);
    runner.crash();
    await node.session(desk, "early").signal("in time");
    await sim.run(70_000);
    await node.session(desk, "tardy").signal("too late");
    await runner.start();
    assert.equal(await node.workflow(flow, "early").result(), "in time");
    assert.equal(await node.workflow(flow, "tardy").result(), "late");
  });
}

scenario("only the first call waits for a receiver that is down", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a", hostDesk);
  const runner = await cluster.add("runner", (node) => node.host(flow, waits.timeout));
  await cluster.node.workflow(flow, "r").start(null);
  runner.crash();
  const tookMs = [];
  for (const value of [1, 2]) {
    const startedMs = sim.now;
    await cluster.node.session(desk, "r").signal(value);
    tookMs.push(sim.now - startedMs);
  }
  assert.ok(tookMs[0] < 2500 && tookMs[1] < 100, `${tookMs}`);
});

test("signals wait for their run through a crash, and keep their order", async (it) => {
  it.program = (node) => {
    hostDesk(node);
    node.host(flow, async (_, run) => [await run.signal("go"), await run.signal("go")]);
  };
  it.program(it.node);
  for (const value of [1, 2]) await it.node.session(desk, "r").signal(value);
  await it.restart();
  assert.deepEqual(await it.run.execute(null), [1, 2]);
  assert.equal(logged(it.sim, /waits for its run/)[0].id, "r");
});

test("a signal whose run does not come is reported, and no later run gets it", async (it) => {
  hostDesk(it.node);
  it.node.host(flow, waits.timeout);
  await it.node.session(desk, "r").signal("stale");
  it.cluster.hosts[0].clock.step(25 * 3_600_000);
  await it.sim.run(120_000);
  assert.match(logged(it.sim, /is dropped/)[0].reason, /not started within a day/);
  assert.equal(await it.run.execute(null), "late");
});
