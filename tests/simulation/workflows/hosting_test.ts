// Hosts that start together, and hosts that no longer have the code.
import assert from "node:assert/strict";
import { replicationLog } from "../../../plugin.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, flow, once, test } from "./fixture.ts";

scenario(
  "hosts that race to create the shards wait for no timeout",
  { ...once, seeds: 10 },
  async (sim) => {
    const cluster = await Cluster.start(sim, "a");
    const hosts = [await cluster.add("b"), await cluster.add("c")];
    sim.link("a", "b", { delay: { kind: "exponential", minMs: 1, meanMs: 20 } });
    await sim.run(5000);
    for (const it of hosts) {
      it.disk.delayMs = sim.random.float() * 300;
      it.value.host(flow, () => 1);
      await sim.run(sim.random.float() * 600);
    }
    await sim.run(25_000);
    assert.deepEqual(sim.logs.filter((it) => it.message.startsWith("Could not copy")), []);
    await hosts[0].value.workflows(flow).status();
  },
);

test("health reports runs whose hosts have restarted without the workflow", async (t) => {
  const body = (_, run) => run.signal("go");
  await t.start(body);
  t.program = () => {};
  await t.restart();
  await t.sim.until(() => /"flow".*no longer hosts/.test(t.cluster.reasons));
  t.node.host(flow, body);
  assert.doesNotMatch(t.cluster.reasons, /no longer hosts/);
});

test("dropping a retired workflow ends that report", async (t) => {
  await t.start((_, run) => run.signal("go"));
  t.program = () => {};
  await t.restart();
  await t.sim.until(() => t.cluster.reasons.includes("no longer hosts"));
  await t.node.get(replicationLog).drop("flow");
  await t.sim.until(() => !t.cluster.reasons.includes('"flow"'));
});

extendedScenario(
  "a node that leaves a workflow to the other hosts is not reported",
  once,
  async (sim) => {
    const cluster = await Cluster.start(sim, "abcd");
    const hosted = cluster.hosts.map((it) => it.value.host(flow, () => 1));
    await sim.run(10_000);
    sim.crash("d");
    await sim.restart("d");
    await hosted[0][Symbol.asyncDispose]();
    await sim.run(20_000);
    assert.doesNotMatch(cluster.reasons, /no longer hosts/);
    assert.equal(await (await cluster.node.workflow(flow, "r").start(0)).result(), 1);
  },
);
