// Reads from any copy stay right through wrong clocks, deploys, stops and an operator's commands.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, defineTable } from "../../../mod.ts";
import { backups, replicationLog, sessions } from "../../../plugin.ts";
import { ShardRepair } from "../../../plugins/data/shards/repair/shard_repair.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster, sleep } from "../sessions/program.ts";
import { ReadLoad, tallyParts } from "./read_load.ts";

const tally = defineTable("tally", tallyParts);
const hostTally = (node) => node.host(tally);

async function startExpiring(sim, parts) {
  const type = defineTable("token", { state: z.object({}), shards: 3, ...parts });
  const cluster = await ProgramCluster.start(sim, "abc", (it) => it.host(type));
  await cluster.spread("token");
  const key = cluster.keyOn("token", "b");
  const table = cluster.node("a").table(type);
  await table.insert(key, {});
  return { clock: cluster.nodes.get("a")!.clock, get: () => table.get(key) };
}

extendedScenario("a backup whose clock is ahead hides no record", once, async (sim) => {
  const { clock, get } = await startExpiring(sim, { expireAfter: "1m", expireFrom: "creation" });
  clock.step(120_000);
  for (let round = 0; round < 5; round++) assert.deepEqual(await get(), {});
});

extendedScenario("reads on a backup whose clock is behind defer an expiry", once, async (sim) => {
  const { clock, get } = await startExpiring(sim, { expireAfter: "10s" });
  clock.step(-20_000);
  for (let second = 0; second < 15; second++) {
    assert.deepEqual(await get(), {}, `after ${second} s`);
    await sim.run(1000);
  }
});

scenario("reads on a backup whose code has no expiry defer it", once, async (sim) => {
  const parts = { state: z.object({}), shards: 3 };
  const older = defineTable("token", parts);
  const newer = defineTable("token", { ...parts, expireAfter: "10s" });
  const program = (node) => node.host(node.id === "b" ? newer : older);
  const cluster = await ProgramCluster.start(sim, "abc", program);
  await cluster.spread("token");
  const key = cluster.keyOn("token", "b");
  const table = cluster.node("a").table(older);
  await table.insert(key, {});
  for (let second = 0; second < 15; second++) {
    assert.deepEqual(await table.get(key), {}, `after ${second} s`);
    await sim.run(1000);
  }
});

extendedScenario("a slow read on a backup outlasts the backup's stop", once, async (sim) => {
  const slow = { input: z.int(), output: z.string(), readOnly: true, anyCopy: true };
  const type = defineSession("report", {
    version: 1,
    shards: 3,
    state: z.int(),
    methods: { slow },
  });
  const program = (node) =>
    node.host(type, { create: () => 0, slow: (ms) => sleep(ms).then(() => node.id) });
  const cluster = await ProgramCluster.start(sim, "abcd", program, "abc");
  for (const far of "bc") sim.link("d", far, { delay: { kind: "constant", ms: 20 } });
  const session = cluster.node("d").session(type, cluster.keyOn("report", "b"));
  for (let round = 0; round < 20 && await session.slow(0) !== "a"; round++) await sim.run(5000);
  assert.equal(await session.slow(0), "a");
  const reading = session.slow(20_000, patient);
  await sim.run(100);
  await cluster.nodes.get("a")!.stop();
  assert.match(await reading, /[bc]/);
});

const events = {
  async "a reshard"(cluster) {
    await cluster.node("b").get(sessions).reshard("tally", { shards: 5 });
  },
  async "a rolling restart"(cluster) {
    for (const name of "abc") await cluster.deploy(name, hostTally);
  },
  async "a backup"(cluster) {
    await Array.fromAsync(cluster.node("b").get(backups).take());
  },
};

for (const [event, run] of Object.entries(events)) {
  extendedScenario(`six hosts answer every read rightly during ${event}`, once, async (sim) => {
    const cluster = await ProgramCluster.start(sim, "abcdef", hostTally);
    const load = await ReadLoad.start(sim, [..."def"].map((it) => cluster.node(it).table(tally)));
    await run(cluster);
    await load.finish();
  });
}

const commands = {
  reshard: (node) => node.get(sessions).reshard("tally", { shards: 5 }),
  async restore(node) {
    const file = await Array.fromAsync(node.get(backups).take());
    await node.get(backups).restore(() => file, { overwrite: true });
  },
};

for (const [command, run] of Object.entries(commands)) {
  extendedScenario(
    `a host that is cut off with a lease misses no ${command}`,
    once,
    async (sim) => {
      const cluster = await ProgramCluster.start(sim, "abc", hostTally);
      const cutOff = cluster.node("a").table(tally);
      const table = cluster.node("b").table(tally);
      const load = await ReadLoad.start(sim, [table], [cutOff]);
      {
        using _cut = sim.partition(["a"], ["b", "c"]);
        await load.withoutWrites(() => run(cluster.node("b")));
        await sim.run(1000);
      }
      await sim.run(3000);
      await load.finish();
    },
  );
}

scenario("a host that is cut off with a lease misses no drop", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "abc", hostTally);
  const table = cluster.node("a").table(tally);
  await table.put("k", { group: "all", count: 1 });
  await table.get("k");
  {
    using _cut = sim.partition(["a"], ["b", "c"]);
    await Promise.all([..."bc"].map((it) => cluster.hosted.get(it)![Symbol.asyncDispose]()));
    await cluster.node("b").get(replicationLog).drop("tally");
    await assert.rejects(table.get("k", { timeout: "3s" }));
    for (const name of "bc") hostTally(cluster.node(name));
    assert.equal(await cluster.node("b").table(tally).get("k", patient), undefined);
  }
  assert.equal(await table.get("k", patient), undefined);
});

extendedScenario(
  "no copy answers an older layout during a deploy with migrate",
  once,
  async (sim) => {
    const state = tallyParts.state.extend({ label: z.string() });
    const newer = defineTable("tally", { ...tallyParts, stateVersion: 2, state });
    const hostNewer = (node) => node.host(newer, { migrate: (it) => ({ ...it, label: "old" }) });
    const cluster = await ProgramCluster.start(sim, "abc", hostTally);
    await cluster.spread("tally");
    const keys = [..."abc"].map((it) => cluster.keyOn("tally", it));
    for (const key of keys) {
      await cluster.node("a").table(tally).put(key, {
        group: "all",
        count: 1,
      });
    }
    for (const name of "abc") {
      await cluster.deploy(name, hostNewer);
      const table = cluster.node(name).table(newer);
      const { items } = await table.index("byGroup", { group: "all" }).page(patient);
      const found = [
        ...items.map((it) => it.state),
        ...await table.getMany(keys, patient),
        ...await Promise.all(keys.map((it) => table.get(it, patient))),
        ...await Array.fromAsync(table.list(), (it) => it.state),
      ];
      assert.deepEqual(found, Array(12).fill({ group: "all", count: 1, label: "old" }));
    }
  },
);

for (const durability of ["disk", "memory"] as const) {
  extendedScenario(
    `a backup that pauses or restarts shows nothing stale: ${durability}`,
    once,
    async (sim) => {
      const type = defineTable("tally", { ...tallyParts, durability });
      const cluster = await ProgramCluster.start(sim, "abcd", (it) => it.host(type), "abc");
      const slow = cluster.node("a").table(type);
      const tables = [..."bd"].map((it) => cluster.node(it).table(type));
      const load = await ReadLoad.start(sim, tables, [slow]);
      const node = cluster.nodes.get("a")!;
      for (const pauseMs of [150, 700, 4000]) {
        node.pause(pauseMs);
        await sim.run(pauseMs + 1000);
      }
      cluster.nodes.get("c")!.crash({ connections: "reset" });
      await cluster.start("c", (it) => it.host(type));
      await load.finish();
    },
  );
}

/** Keeps the repairs after a loss from starting, until disposed. */
function holdRepairs(): Disposable {
  const { restart } = ShardRepair.prototype;
  const held = new Set<ShardRepair>();
  ShardRepair.prototype.restart = function () {
    held.add(this);
  };
  return {
    [Symbol.dispose]() {
      ShardRepair.prototype.restart = restart;
      for (const repair of held) repair.restart();
    },
  };
}

extendedScenario("after an accepted loss, only the repaired copy is read", once, async (sim) => {
  const type = defineTable("tally", { ...tallyParts, shards: 1 });
  const cluster = await ProgramCluster.start(sim, "abcde", (it) => it.host(type), "abc");
  const table = (name: string) => cluster.node(name).table(type);
  const put = (count: number) => table("d").put("k", { group: "all", count }, patient);
  await put(1);
  await table("a").get("k");
  {
    using _cut = sim.partition(["a"], [..."bcde"]);
    await put(2);
    await table("b").get("k");
    cluster.nodes.get("c")!.crash();
  }
  using _cut = sim.partition(["b"], [..."ade"]);
  await sim.run(10_000);
  {
    using _held = holdRepairs();
    assert.deepEqual(await cluster.node("d").get(replicationLog).acceptLoss("tally"), [0]);
    await sim.run(5000);
    await assert.rejects(table("a").get("k", { timeout: "3s" }), /being repaired/);
  }
  assert.equal((await table("a").get("k", patient))!.count, 1);
  await put(3);
  await assert.rejects(table("b").get("k", { timeout: "3s" }));
  assert.equal(await table("a").index("byGroup", { group: "all" }).count(patient), 1);
});
