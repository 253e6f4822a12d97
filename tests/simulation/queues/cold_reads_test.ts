// Jobs that are on disk only are read without blocking the event loop.
import assert from "node:assert/strict";
import { makeCold, watchReads } from "../cold_reads.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, many, once, queueOf, sleep } from "./fixture.ts";

const jobs = queueOf();

/** Stores a backlog, of which every tenth job has an id and a row for its input. */
async function coldBacklog(sim, count: number) {
  const cluster = await Cluster.start(sim, "a");
  const ids: string[] = [];
  for (let from = 0; from < count; from += 500) {
    const added = await cluster.node.queue(jobs).addMany(many(500, (at) => {
      const isLarge = at % 10 === 0;
      const input = [from + at, "x".repeat(isLarge ? 2000 : 100)];
      return isLarge ? { input, id: `job-${from + at}` } : { input };
    }));
    ids.push(...added.map((it) => it.id));
  }
  await makeCold(sim, cluster.hosts[0]);
  const queue = cluster.node.queue(jobs);
  await queue.status();
  return { cluster, queue, ids };
}

scenario("a long backlog is read in the background, and runs in order", once, async (sim) => {
  const { cluster } = await coldBacklog(sim, 2000);
  using reads = watchReads(sim, 5);
  const ran: number[] = [];
  cluster.node.work(jobs, ([number]) => void ran.push(number), { concurrency: 100 });
  await sim.until(() => ran.length === 2000, 60_000);
  assert.deepEqual(ran, [...Array(2000).keys()]);
  assert.ok(reads.background > 0);
  assert.equal(reads.blocking, 0);
});

scenario("a job is looked up in the background, and only once", once, async (sim) => {
  const { queue, ids } = await coldBacklog(sim, 1000);
  using reads = watchReads(sim, 5);
  const lookUp = async () => {
    for (const at of [700, 801]) assert.equal((await queue.get(ids[at])).input[0], at);
  };
  await lookUp();
  const { background } = reads;
  await lookUp();
  assert.ok(background > 0);
  assert.equal(reads.background, background);
  await assert.rejects(queue.result(ids[910], { timeout: 100 }), { code: "deadline_exceeded" });
  assert.equal(reads.blocking, 0);
});

scenario("a call does not overtake an earlier one that waits for the disk", once, async (sim) => {
  const { queue, ids } = await coldBacklog(sim, 1000);
  using _reads = watchReads(sim, 500);
  const cancelled = queue.cancel(ids[700]);
  await sim.run(100);
  assert.equal((await queue.status()).counts.cancelled, 1);
  assert.equal(await cancelled, true);
});

scenario("a call does not wait for a background read that hangs", once, async (sim) => {
  const { queue, ids } = await coldBacklog(sim, 1000);
  using _reads = watchReads(sim, 20_000);
  const sinceMs = sim.now;
  assert.equal((await queue.get(ids[700])).input[0], 700);
  assert.ok(sim.now - sinceMs < 1500);
  await sim.run(60_000);
});

scenario("a call that is given up while it waits for the disk does not run", once, async (sim) => {
  const { queue, ids } = await coldBacklog(sim, 1000);
  using _reads = watchReads(sim, 500);
  const read = queue.get(ids[700]);
  await sim.run(10);
  await assert.rejects(queue.add("late", { timeout: 100 }), { code: "deadline_exceeded" });
  await read;
  assert.equal((await queue.status()).totals.added, 1000);
});

extendedScenario(
  "large inputs are read no further ahead than an answer reaches",
  once,
  async (sim) => {
    const count = 150;
    const inputBytes = 200_000;
    const cluster = await Cluster.start(sim, "a");
    for (let at = 0; at < count; at++) {
      await cluster.node.queue(jobs).add(
        new Uint8Array(inputBytes),
      );
    }
    await makeCold(sim, cluster.hosts[0]);
    await cluster.node.queue(jobs).status();
    using reads = watchReads(sim, 5);
    let ran = 0;
    cluster.node.work(jobs, () => void ran++, { concurrency: 200 });
    await sim.until(() => ran === count, 60_000);
    assert.ok(reads.backgroundBytes < 1.5 * count * inputBytes, `${reads.backgroundBytes} bytes`);
    assert.ok(reads.blocking < 10, "a row is read again only when the full cache was emptied");
  },
);

scenario("a worker with the shortest lease works on while reads hang", once, async (sim) => {
  const { cluster } = await coldBacklog(sim, 500);
  using _reads = watchReads(sim, 30_000);
  let completed = 0;
  cluster.node.work(jobs, async (_, { signal }) => {
    await sleep(3000, signal);
    completed++;
  }, { concurrency: 100, silenceTimeout: "2s" });
  await sim.until(() => completed === 500, 25_000);
  await sim.run(120_000);
  assert.equal(completed, 500);
});
