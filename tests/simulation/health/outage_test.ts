// A cluster that refuses writes is unhealthy, while its nodes stay in service.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable, type HealthReport, type Node } from "../../../mod.ts";
import { capability, definePlugin, healthSources } from "../../../plugin.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { clusterHealth, gauge, once, startNodes } from "./fixture.ts";

const users = defineTable("user", { state: z.object({ name: z.string() }), shards: 2 });

async function assertOutage(node: Node, reason: RegExp): Promise<void> {
  const health = await clusterHealth(node);
  assert.equal(health.status, "unhealthy", health.reasons.join("\n"));
  assert.match(health.reasons.join("\n"), reason);
  assert.notEqual(node.health().status, "unhealthy");
  assert.ok(health.node.ready);
}

async function assertNoOutage(node: Node): Promise<void> {
  const { status, reasons } = await clusterHealth(node);
  assert.notEqual(status, "unhealthy", reasons.join("\n"));
  assert.equal(await gauge(node, "mycnet_writes_refused"), 0);
}

extendedScenario(
  "a lost quorum is an outage on every node, until it is back",
  once,
  async (sim) => {
    const [a, b, c, worker] = await startNodes(sim, "abcw");
    b.crash();
    c.crash();
    await sim.run(30_000);
    await assertOutage(a.value, /cannot reach the voters/);
    await assertOutage(worker.value, /cannot reach the voters/);
    assert.equal(await gauge(a.value, "mycnet_writes_refused"), 1);
    a.crash();
    await sim.run(60_000);
    await assertOutage(worker.value, /no full node/);
    for (const it of [a, b, c]) await sim.restart(it.name);
    await sim.run(60_000);
    for (const it of [a, worker]) await assertNoOutage(it.value);
  },
);

extendedScenario("restarts and crashes of one node at a time are no outage", once, async (sim) => {
  const nodes = await startNodes(sim, "abc");
  for (const it of nodes) it.value.host(users);
  await sim.run(10_000);
  for (const end of ["stop", "crash"] as const) {
    for (const node of nodes) {
      await node[end]();
      await sim.run(end === "stop" ? 2000 : 25_000);
      await sim.restart(node.name);
      node.value.host(users);
      for (let second = 0; second < 10; second++) {
        for (const it of nodes) await assertNoOutage(it.value);
        await sim.run(1000);
      }
    }
  }
  assert.deepEqual(sim.logs.filter((it) => it.fields?.refusesWrites), []);
});

extendedScenario("short disks are an outage once they stop a table's growth", once, async (sim) => {
  const nodes = await startNodes(sim, "abc");
  const [a, b, c] = nodes;
  await Promise.all(nodes.map((it) => it.value.host(users).whenReady()));
  await sim.run(10_000);
  c.disk.freeBytes = 4e8;
  await sim.run(10_000);
  await assertNoOutage(c.value);
  b.disk.freeBytes = 4e8;
  await sim.run(10_000);
  await assert.rejects(a.value.table(users).put("ada", { name: "x".repeat(20_000) }));
  await assertOutage(a.value, /"user" takes no more data in 2 shards/);
  for (const it of nodes) it.disk.freeBytes = 1e11;
  await sim.run(10_000);
  await assertNoOutage(a.value);
});

scenario("shards that stay without a running copy are an outage", once, async (sim) => {
  const [a, b] = await startNodes(sim, "abc", { "replication-log": { copies: 1 } });
  const many = defineTable("many", { state: z.object({}), shards: 8 });
  await Promise.all([a, b].map((it) => it.value.host(many).whenReady()));
  await sim.run(20_000);
  b.crash();
  await sim.run(40_000);
  await assertOutage(a.value, /"many" has .* out of service/);
});

scenario("a plugin's own check is exported and logged, and can be an outage", once, async (sim) => {
  let report: HealthReport = { status: "healthy" };
  const ledger = definePlugin({
    name: "ledger",
    summary: "Reports what the test sets.",
    provides: capability<object>("ledger"),
    needs: {},
    config: z.strictObject({}),
    setup({ contribute }) {
      contribute(healthSources, () => report);
      return {};
    },
  });
  const [{ value: node }] = await startNodes(sim, "abc", { ledger: { use: ledger } });
  const series = 'mycnet_health_check{node_id="a",check="ledger"}';
  assert.equal(await gauge(node, series), 0);
  for (const seconds of [1, 2, 3]) {
    report = { status: "degraded", reason: `${seconds} s behind` };
    await sim.run(61_000);
  }
  assert.equal(await gauge(node, series), 1);
  await assertNoOutage(node);
  report = { status: "degraded", reason: "it is read-only", refusesWrites: true };
  await assertOutage(node, /ledger: it is read-only/);
  report = { status: "healthy" };
  await sim.run(6000);
  const lines = sim.logs.filter((it) => it.node === "a" && it.fields?.check === "ledger");
  assert.deepEqual(lines.map((it) => [it.level, it.fields?.reason]), [
    ["warn", "1 s behind"],
    ["warn", "it is read-only"],
    ["info", undefined],
  ]);
});

for (const [ids, kind] of [["abc", "table"], ["abc", "store"], ["a", "store"]]) {
  extendedScenario(`full disks on ${ids} are an outage for a ${kind}`, once, async (sim) => {
    const seeds = [...ids].map((it) => `${it}:7000`);
    const nodes = await startNodes(sim, ids, { static: { seeds } });
    const { value: node } = nodes[0];
    if (kind === "table") await Promise.all(nodes.map((it) => it.value.host(users).whenReady()));
    const write = (name: string) =>
      kind === "table"
        ? node.table(users).put(name.trim(), { name })
        : node.store("names", z.string()).set(name.trim(), name);
    await sim.run(10_000);
    for (const { disk } of nodes) disk.full = true;
    // Journals have allocated some space ahead.
    await assert.rejects(async () => {
      for (let count = 0; count < 500; count++) await write(`${count}`.padEnd(50_000));
    });
    await sim.run(30_000);
    for (let round = 0; round < 3; round++) {
      await assertOutage(node, /space|full/);
      await sim.run(7000);
    }
    for (const { disk } of nodes) disk.full = false;
    await sim.run(90_000);
    await write("Ada");
    await assertNoOutage(node);
  });
}

extendedScenario("full disks on the followers are an outage, but one is not", once, async (sim) => {
  const nodes = await startNodes(sim, "abc");
  const [a, b, c] = nodes;
  const store = a.value.store("names", z.string());
  const fill = async () => {
    for (let count = 0; count < 150; count++) await store.set("ada", `${count}`.padEnd(50_000));
  };
  c.disk.full = true;
  await fill();
  await sim.run(30_000);
  await assertNoOutage(a.value);
  assert.match(c.value.health().reasons.join(), /disk is full/);
  b.disk.full = true;
  await assert.rejects(fill());
  await sim.run(30_000);
  await assertOutage(a.value, /disks? (is|are) full/);
});
