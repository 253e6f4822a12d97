// Runs that wait for jobs.
import assert from "node:assert/strict";
import { z } from "zod";
import { backups } from "../../../plugin.ts";
import { queuesType } from "../../../plugins/data/queues/requests/wire.ts";
import { shardOfKey } from "@mycnet/protocols/replication";
import { requests } from "../../../plugins/data/queues/host/requests.ts";
import { defaultShards } from "../../../plugins/data/workflows/state/shard_keys.ts";
import { extendedScenario } from "../harness.ts";
import { Cluster, flow, once, queueOf, sleep, test } from "./fixture.ts";

const jobs = queueOf({ keep: { count: 0 } });
const oneJob = (_, run) => run.job("job", jobs, 1);

test("a run that waits for a job is a row, and its outcome outlasts the job", async (it) => {
  const { sim } = it;
  await it.start(oneJob);
  assert.equal((await it.until("waiting")).wakesAt, undefined);
  it.program = (node) => node.work(jobs, (input) => input + 1);
  await it.restart();
  await sim.run(60_000);
  assert.equal((await it.node.queue(jobs).status()).counts.completed, 0);
  it.node.host(flow, oneJob);
  assert.equal(await it.run.result(), 2);
  await sim.run(1000);
  const rows = await Array.fromAsync(it.node.sessions(queuesType()).list(), (row) => row.key);
  assert.deepEqual(rows.filter((key) => key.includes("/outcome/")), []);
});

test("a fan-out gets every result, through its schema", async (it) => {
  const doubled = queueOf({ keep: { count: 0 }, output: z.int().transform((it) => 2 * it) });
  const run = await it.start((_, run) =>
    Promise.all(Array.from({ length: 1200 }, (_, at) => run.job(`${at}`, doubled, at)))
  );
  await it.sim.run(5000);
  it.node.work(doubled, (input) => input, { concurrency: 500 });
  assert.deepEqual(await run.result(), Array.from({ length: 1200 }, (_, at) => 2 * at));
});

const other = queueOf({}, "other");
const races = [
  ["job", { job: 5000, other: 8000, sleep: 10_000 }],
  ["other", { job: 8000, other: 5000, sleep: 10_000 }],
  ["sleep", { job: 8000, other: 9000, sleep: 5000 }],
] as const;
for (const [winner, times] of races) {
  extendedScenario(
    `after an outage of its host, the ${winner} wins a race by its time`,
    once,
    async (sim) => {
      const cluster = await Cluster.start(sim, "abc");
      for (const queue of [jobs, other]) cluster.node.work(queue, (ms) => sleep(ms).then(() => 0));
      const host = await cluster.add("h", (node) =>
        node.host(flow, (_, run) =>
          Promise.race([
            run.job("job", jobs, times.job).then(() => "job"),
            run.job("other", other, times.other).then(() => "other"),
            run.sleep("sleep", times.sleep).then(() => "sleep"),
          ])));
      await sim.run(10_000);
      const run = await cluster.node.workflow(flow, "r").start(null);
      await sim.run(2000);
      host.crash();
      await sim.run(30_000);
      await host.start();
      assert.equal(await run.result(), winner);
    },
  );
}

test("a queue that does not answer delays a deadline only for a while", async (it) => {
  const run = await it.start((_, run) =>
    Promise.race([run.job("job", jobs, 1), run.sleep("deadline", "5s").then(() => "late")])
  );
  await it.sim.run(2000);
  const { outcomes } = requests;
  using _undo = { [Symbol.dispose]: () => requests.outcomes = outcomes };
  requests.outcomes = () => new Promise(() => {});
  assert.equal(await run.result({ timeout: "20s" }), "late");
});

const restores = {
  "the queue, from before the job": ["mycnet.queues", "before", /^2$/],
  "the queue, from before its end": ["mycnet.queues", "waiting", /^2$/],
  "the workflow, from before the outcome": ["flow", "waiting", /^2$/],
};
for (const [name, [type, moment, outcome]] of Object.entries(restores)) {
  test(`no run waits for ever after a restore of ${name}`, async (it) => {
    const { sim, node } = it;
    const kept = queueOf({}, "kept");
    const take = () => Array.fromAsync(node.get(backups).take());
    await node.queue(kept).pause();
    const files = { before: await take() };
    const run = await it.start((_, run) => run.job("job", kept, 1));
    await it.until("waiting");
    files.waiting = await take();
    node.work(kept, (input) => input + 1);
    if (type === "flow") await node.queue(kept).resume().then(() => run.result());
    await node.get(backups).restore(() => files[moment], { overwrite: true, types: [type] });
    await node.queue(kept).resume();
    await sim.run(5000);
    assert.match(`${await run.result({ timeout: "5s" }).catch((error) => error.message)}`, outcome);
  });
}

for (const action of ["delete", "destroy"]) {
  test(`a run hears of the ${action} of its waiting job`, async (it) => {
    const run = await it.start(oneJob);
    const { steps: [{ target }] } = await it.until("waiting");
    await (action === "delete"
      ? it.node.queue(jobs).delete(target.id)
      : it.node.queue(jobs).destroy());
    await assert.rejects(run.result({ timeout: "2s" }), /was cancelled/);
  });
}

test("a forced cancellation does not wait for room", async (it) => {
  const { node } = it;
  node.host(flow, (_, run) => run.step("long", () => sleep(3_600_000)));
  const ids = Array.from({ length: 20_000 }, (_, at) => `${at}`)
    .filter((id) => shardOfKey(id, defaultShards) === 0).slice(0, 805);
  for (const id of ids) await node.workflow(flow, id).start(null);
  const last = node.workflow(flow, ids.at(-1));
  assert.equal((await last.get()).state, "waiting");
  await last.cancel({ force: true });
  await assert.rejects(last.result({ timeout: "1s" }), { code: "cancelled" });
});
