// Runs that are on disk only are read without blocking the event loop.
import assert from "node:assert/strict";
import { makeCold, watchReads } from "../cold_reads.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, once, workflowOf } from "./fixture.ts";

const flow = workflowOf({ shards: 1, keep: "1h" });
const count = 120;

/** Stores runs that have small and large steps, and then sleep or wait for a signal. */
async function coldRuns(sim, wait: "sleep" | "signal") {
  const woken: number[] = [];
  const cluster = await Cluster.start(sim, "a", (node) =>
    node.host(flow, async (number, run) => {
      for (let at = 0; at < (number % 10 === 0 ? 25 : 2); at++) {
        await run.step(`${at}`, () => "x".repeat(at % 2 === 0 ? 100 : 1000));
      }
      await (wait === "sleep" ? run.sleep("rest", "10m") : run.signal("go"));
      await run.step("last", () => void woken.push(number));
      return number;
    }));
  const runOf = (number: number) => cluster.node.workflow(flow, `run-${number}`);
  await Promise.all(Array.from({ length: count }, (_, number) => runOf(number).start(number)));
  await sim.run(5000);
  await makeCold(sim, cluster.hosts[0]);
  const counts = async () => (await cluster.node.workflows(flow).status()).counts;
  assert.equal((await counts()).waiting, count);
  return { cluster, runOf, woken, counts };
}

extendedScenario("runs are read in the background to wake, and to expire", once, async (sim) => {
  const { cluster, woken, counts } = await coldRuns(sim, "sleep");
  {
    using reads = watchReads(sim, 5);
    await sim.until(() => woken.length === count, 700_000);
    assert.ok(reads.background > 0);
    assert.equal(reads.blocking, 0);
  }
  await sim.run(1000);
  await makeCold(sim, cluster.hosts[0]);
  assert.equal((await counts()).completed, count);
  using reads = watchReads(sim, 5);
  await sim.run(3_700_000);
  assert.equal((await counts()).completed, 0);
  assert.ok(reads.background > 0);
  assert.equal(reads.blocking, 0);
});

scenario("a run is read in the background for a lookup or a signal", once, async (sim) => {
  const { runOf } = await coldRuns(sim, "signal");
  using reads = watchReads(sim, 5);
  assert.equal((await runOf(10).get()).steps.length, 26);
  const { background } = reads;
  await runOf(10).get();
  assert.equal(reads.background, background);
  for (const number of [55, 90]) {
    await runOf(number).signal("go", null);
    assert.equal(await runOf(number).result(), number);
  }
  assert.ok(reads.background > background);
  assert.equal(reads.blocking, 0);
});

scenario("a slow read holds up only its run, whose calls keep their order", once, async (sim) => {
  const { runOf } = await coldRuns(sim, "signal");
  await runOf(1).get();
  using _reads = watchReads(sim, 300);
  const cancelled = runOf(90).cancel({ force: true });
  await sim.run(10);
  const late = runOf(90).signal("go", null).then(() => "accepted", () => "refused");
  const sinceMs = sim.now;
  await runOf(1).get();
  assert.ok(sim.now - sinceMs < 100);
  assert.equal(await cancelled, true);
  assert.equal(await late, "refused");
});

scenario("runs wake although a background read hangs", once, async (sim) => {
  const { woken } = await coldRuns(sim, "sleep");
  using reads = watchReads(sim, 60_000);
  await sim.until(() => reads.background > 0, 700_000);
  await sim.until(() => woken.length === count, 10_000);
  await sim.run(600_000);
});

scenario("the pages of a large run do not each read all of it", once, async (sim) => {
  const steps = 100;
  const stepBytes = 200_000;
  const cluster = await Cluster.start(sim, "a", (node) =>
    node.host(flow, async (_, run) => {
      for (let at = 0; at < steps; at++) await run.step(`${at}`, () => new Uint8Array(stepBytes));
    }));
  const run = () => cluster.node.workflow(flow, "large");
  await run().start(0);
  await run().result();
  await makeCold(sim, cluster.hosts[0]);
  using reads = watchReads(sim, 5);
  assert.equal((await run().get()).steps.length, steps);
  assert.ok(reads.backgroundBytes < 1.5 * steps * stepBytes, `${reads.backgroundBytes} bytes`);
});
