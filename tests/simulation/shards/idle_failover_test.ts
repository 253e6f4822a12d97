// On a host with many shards, those that have work fail over first.
import assert from "node:assert/strict";
import { replicationLog, shardsTable } from "../../../core/contracts/replication_log.ts";
import { GroupClient } from "../../../plugins/cluster/coordination/raft/client.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { options } from "./disk_faults.ts";
import { ManyLogs } from "./many_logs.ts";

const once = { ...options, seeds: 1, runs: 1 };

/** Starts a log, and returns the shards of which "x" is a backup. */
async function start(sim: Simulation, count = 270) {
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs: ["log"], shards: count });
  const routes = world.nodes.v.value.get(replicationLog).routes("log");
  await sim.run(5000);
  const all = Array.from({ length: count }, (_, at) => at);
  const shards = all.filter((it) => routes.owner(it) !== "x");
  const keepingX = () => shards.filter((it) => routes.get(it).members.length === 3);
  return { world, routes, shards, keepingX };
}

extendedScenario(
  "shards with work drop a dead backup at once, and idle ones later",
  once,
  async (sim) => {
    const { world, shards, keepingX } = await start(sim);
    const [written, read, ...idle] = shards;
    world.nodes.x.crash();
    await sim.run(500);
    assert.deepEqual(keepingX(), shards);
    const { primary } = world.primaryOf("log", read);
    const work = Promise.all([world.append("log", written), primary.committed()]);
    assert.ok(
      await Promise.race([work, sim.run(100).then(() => undefined)]),
      "the work has waited",
    );
    assert.deepEqual(keepingX(), idle);
    await sim.run(4500);
    assert.deepEqual(keepingX(), []);
  },
);

scenario("a host with few shards drops a dead backup from all at once", once, async (sim) => {
  const { world, keepingX } = await start(sim, 32);
  world.nodes.x.crash();
  await sim.run(500);
  assert.deepEqual(keepingX(), []);
});

extendedScenario("idle shards keep a backup that restarts at once", once, async (sim) => {
  const { world, routes, shards } = await start(sim);
  const versions = () => shards.map((it) => routes.get(it).version);
  const before = versions();
  world.nodes.x.crash();
  await sim.run(500);
  await world.nodes.x.start();
  await sim.run(6000);
  assert.deepEqual(versions(), before);
  await Promise.all(shards.map((it) => world.append("log", it)));
  await world.assertIntact();
});

scenario("idle shards drop a silent backup before it takes them all over", once, async (sim) => {
  const { world, routes, shards } = await start(sim);
  const terms = shards.filter((it) => routes.owner(it) === "y")
    .map((it) => world.primaryOf("log", it).primary);
  using _cut = sim.partition(["x"], ["y"]);
  await sim.run(8000);
  const deposed = terms.filter((it) => it.signal.aborted).length;
  assert.ok(deposed < terms.length * 0.75, `${deposed} of ${terms.length}`);
});

scenario("work that reaches idle shards one by one shares transactions", once, async (sim) => {
  const { world, routes, shards } = await start(sim);
  world.nodes.x.crash();
  await sim.run(600);
  const { commit } = GroupClient.prototype;
  using _restore = { [Symbol.dispose]: () => void (GroupClient.prototype.commit = commit) };
  let transactions = 0;
  GroupClient.prototype.commit = async function (...args) {
    if (args[0].then[0].table === shardsTable) transactions++;
    await sim.run(200);
    return await commit.apply(this, args);
  };
  const appends = [];
  for (const shard of shards.filter((it) => routes.owner(it) === "y")) {
    appends.push(world.append("log", shard));
    await sim.run(3);
  }
  await Promise.all(appends);
  assert.ok(transactions <= 6, `${transactions} transactions`);
});
