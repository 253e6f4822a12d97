// Queues and workflows need the shard runtime, but not the sessions plugin.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineWorkflow } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, once, order, queueOf } from "../queues/fixture.ts";

const jobs = queueOf();
const double = defineWorkflow("double", { version: 1, input: z.int(), output: z.int() });
const patient = { timeout: "120s" };

extendedScenario("jobs and runs survive a crash on nodes without sessions", once, async (sim) => {
  const program = (node) => node.host(double, (input, run) => run.step("it", () => 2 * input));
  const cluster = await Cluster.start(sim, "abc", program, { sessions: false });
  const { node } = cluster;
  assert.throws(() => node.host(order, {}), { code: "plugin_missing" });

  await node.queue(jobs).add("plain", {}, patient);
  await node.transaction(async (tx) => {
    await tx.queue(jobs).add("staged");
    await tx.workflow(double, "staged").start(4);
  }, patient);
  const keyed = node.transaction(() => {}, { idempotencyKey: "k" });
  await assert.rejects(keyed, { code: "plugin_missing", message: /idempotencyKey needs/ });
  cluster.hosts[2].crash();
  const ran = [];
  node.work(jobs, (input) => void ran.push(input));
  assert.equal(await node.workflow(double, "staged").result(patient), 8);
  await sim.run(60_000);
  assert.deepEqual(ran.sort(), ["plain", "staged"]);
  const file = await Array.fromAsync(node.get(backups).take());
  await node.get(backups).restore(() => file, { overwrite: true });
  assert.equal(await node.workflow(double, "staged").result(patient), 8);
});

scenario("a node starts with sessions and the replication log switched off", once, async (sim) => {
  const off = { "sessions": false, "replication-log": false };
  const { node } = await Cluster.start(sim, "a", undefined, off);
  await assert.rejects(node.queue(jobs).add(1), { code: "plugin_missing" });
});
