// One host's clock jumps ahead, while its shards have delayed and finished work.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineQueue, defineWorkflow } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, once } from "../queues/fixture.ts";

const numbers = Array.from({ length: 12 }, (_, at) => at);
const queues = numbers.map((it) => defineQueue(`mails${it}`, { version: 1, input: z.null() }));
const trial = defineWorkflow("trial", { version: 1, shards: 6, input: z.boolean() });

extendedScenario("one wrong clock starts no delayed work, and deletes none", once, async (sim) => {
  const cluster = await Cluster.start(sim, "abc", (node) => {
    for (const queue of queues) node.work(queue, () => {});
    node.host(trial, (sleeps, run) => sleeps ? run.sleep("wait", "7d") : Promise.resolve());
  });
  const { node } = cluster;
  for (const queue of queues) {
    await node.queue(queue).addMany([{ id: "now", input: null }, {
      id: "later",
      input: null,
      delay: "7d",
    }]);
  }
  for (const at of numbers) await node.workflow(trial, `${at}`).start(at % 2 === 0);
  await sim.run(30_000);
  const states = async () => ({
    jobs: await Promise.all(queues.map(async (it) => (await node.queue(it).status()).counts)),
    runs: (await node.workflows(trial).status()).counts,
  });
  const before = await states();
  assert.equal(before.runs.completed, 6);

  sim.clock("b").step(400 * 86_400_000);
  await sim.run(180_000);
  assert.deepEqual(await states(), before);
});

for (const type of ["rhizomorph", "sclerotia"]) {
  scenario(`a ${type} that joins with a slow clock sets nobody's time back`, once, async (sim) => {
    const [queue] = queues;
    const cluster = await Cluster.start(sim, "a", (node) => node.work(queue, () => {}));
    await sim.run(30_000);
    await cluster.add("new", undefined, type);
    sim.clock("new").step(-86_400_000);
    await sim.run(120_000);
    await cluster.node.queue(queue).add(null, { id: "later", delay: "12h" });
    sim.clock("new").step(86_400_000);
    await sim.run(180_000);
    assert.equal((await cluster.node.queue(queue).get("later"))!.state, "delayed");
  });
}

extendedScenario(
  "a restarted node does not take a time that the other has rejected",
  once,
  async (sim) => {
    const [queue] = queues;
    const cluster = await Cluster.start(sim, "ab", (node) => node.work(queue, () => {}));
    await sim.run(30_000);
    const ids = Array.from({ length: 12 }, (_, at) => `${at}`);
    const jobs = cluster.node.queue(queue);
    for (const id of ids) await jobs.add(null, { id, delay: "12h" });
    sim.clock("a").step(86_400_000);
    await sim.run(60_000);
    await sim.restart("b");
    await sim.run(120_000);
    for (const id of ids) assert.equal((await jobs.get(id))!.state, "delayed");
  },
);
