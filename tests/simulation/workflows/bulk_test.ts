// Retrying, cancelling and deleting many runs.
import { shardOfKey } from "@mycnet/protocols/replication";
import assert from "node:assert/strict";
import { z } from "zod";
import { extendedScenario } from "../harness.ts";
import { flow as poisoned, World } from "../poison/world.ts";
import { Cluster, flow, once, sleep, test, workflowOf } from "./fixture.ts";

async function startMany(node, count: number, input?, definition = flow, prefix = "r") {
  for (let from = 0; from < count; from += 200) {
    const ids = Array.from(
      { length: Math.min(200, count - from) },
      (_, at) => prefix + (from + at),
    );
    await Promise.all(ids.map((id) => node.workflow(definition, id).start(input)));
  }
}

/** A body that fails, unless its input says to wait. It notes the id at each attempt. */
const failing = (ran: string[]) => (input, run) =>
  input === "wait" ? run.signal("go") : run.step("work", () => {
    ran.push(run.id);
    throw new Error("no");
  }, { attempts: 1 });

test("retryMany, and a loop over a listing, retry each run once although it fails again", async (it) => {
  it.node.host(flow, failing(it.ran));
  await startMany(it.node, 900);
  await it.sim.run(1000);
  const runs = it.node.workflows(flow);
  const progress = [];
  const onProgress = (changed) => progress.push(changed);
  assert.equal(await runs.retryMany({ state: "failed", onProgress }), 900);
  assert.ok(progress.length > 1);
  await it.sim.run(1000);
  assert.equal(it.ran.length, 1800);
  for await (const { id } of runs.list("failed")) {
    await it.node.workflow(flow, id).retry();
    assert.ok(it.ran.length <= 2700);
  }
  await it.sim.run(1000);
  assert.equal(it.ran.length, 2700);
});

test("a selection is by state, time and version, and has no run that starts later", async (it) => {
  const second = workflowOf({ version: 2 });
  for (const definition of [flow, second]) it.node.host(definition, failing(it.ran));
  await startMany(it.node, 5, "wait", flow, "early");
  await it.sim.run(10_000);
  const { changedAt } = await it.node.workflow(flow, "early0").get();
  const middle = new Date(changedAt.getTime() + 5000);
  await startMany(it.node, 7, "wait", second, "second");
  await startMany(it.node, 3000, "wait");
  const runs = it.node.workflows(flow);
  assert.equal(await runs.cancelMany({ state: "waiting", since: middle, version: 2 }), 7);
  assert.equal(await runs.cancelMany({ state: "waiting", until: middle }), 5);
  let late;
  const onProgress = () => late ??= startMany(it.node, 50, "wait", flow, "late");
  assert.equal(await runs.cancelMany({ state: "waiting", onProgress }), 3000);
  await late;
  await it.sim.run(1000);
  assert.equal(await runs.deleteMany({ state: "cancelled" }), 3012);
  const { counts } = await runs.status();
  assert.deepEqual([counts.waiting, counts.cancelled], [50, 0]);
  await assert.rejects(runs.deleteMany({ state: "waiting" }), /state must be .*completed/);
  await assert.rejects(runs.retryMany({ state: "failed", since: 1 }), /since/);
  await assert.rejects(runs.cancelMany({ state: "waiting", signal: AbortSignal.abort() }), {
    code: "aborted",
  });
});

test("only a finished run is deleted, with its status, and its id is then free", async (it) => {
  const shown = workflowOf({ status: z.string() });
  it.node.host(shown, async (input, run) => {
    if (input) run.setStatus(input);
    await run.step("work", it.effect("work"));
    await run.signal("go");
  });
  const run = await it.run.start("first");
  await assert.rejects(run.delete(), { code: "conflict" });
  await run.signal("go", 1);
  await run.result();
  assert.deepEqual([await run.delete(), await run.delete()], [true, false]);
  assert.equal((await run.start(null)).duplicate, false);
  await it.until("waiting");
  assert.deepEqual([await run.getStatus(), it.ran], [undefined, ["work", "work"]]);
});

extendedScenario("a run that refuses the change is skipped", once, async (sim) => {
  const world = await World.start(sim, "a");
  world.poison.add("killer");
  await world.add("body after a step", "killer");
  await world.settle();
  const { node } = world.cluster;
  await assert.rejects(node.workflow(poisoned, "killer").cancel(), { code: "conflict" });
  assert.equal(await node.workflows(poisoned).cancelMany({ state: "stuck" }), 0);
  assert.equal((await node.workflow(poisoned, "killer").get()).state, "stuck");
});

test("retrying a backlog of slow runs does not hold up a new run", async (it) => {
  let isFixed = false;
  it.node.host(flow, (input, run) =>
    run.step("work", () => {
      if (!isFixed) throw new Error("no");
      return input === "quick" ? "done" : sleep(10_000);
    }, { attempts: 1 }));
  const shardOf = (id) => shardOfKey(id, 12);
  const ids = Array.from({ length: 20_000 }, (_, at) => `r${at}`).filter((id) => shardOf(id) === 0);
  for (const id of ids.slice(1)) await it.node.workflow(flow, id).start(null);
  await it.sim.run(1000);
  isFixed = true;
  const retried = it.node.workflows(flow).retryMany({ state: "failed" });
  await it.sim.run(3000);
  const quick = await it.node.workflow(flow, ids[0]).start("quick");
  assert.equal(await quick.result({ timeout: "1s" }), "done");
  assert.equal(await retried, ids.length - 1);
});

extendedScenario("retryMany goes on through a failover", { ...once, seeds: 3 }, async (sim) => {
  const ran = [];
  const cluster = await Cluster.start(sim, "abc", (node) => node.host(flow, failing(ran)));
  await startMany(cluster.node, 1500);
  await sim.run(2000);
  const runs = cluster.node.workflows(flow);
  let crash;
  const onProgress = () => crash ??= sleep(1).then(() => sim.crash("b"));
  assert.equal(await runs.retryMany({ state: "failed", onProgress }), 1500);
  await sim.run(30_000);
  const { counts } = await runs.status();
  assert.equal(counts.failed + counts.stuck, 1500);
  const attempts = Object.values(Object.groupBy(ran, (id) => id)).map((it) => it.length);
  assert.equal(Math.max(...attempts), 2);
});
