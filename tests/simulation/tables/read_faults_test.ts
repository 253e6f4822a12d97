// Reads from any copy, and the writes beside them, in deploys, restarts and partitions.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

const state = z.object({ team: z.string() });
const users = defineTable("user", { state, indexes: { byTeam: { on: ["team"] } } });
const hostUsers = (node) => node.host(users);
const keys = Array.from({ length: 12 }, (_, at) => `user-${at}`);
const red = { team: "red" };

/** Starts three hosts, of which `a` has other options, and returns its table and a key of `b`. */
async function startDeploy(sim, ofOwner, ofBackup) {
  const tableOf = (node) =>
    defineTable("login", { state, ...node.id === "a" ? ofBackup : ofOwner });
  const cluster = await ProgramCluster.start(sim, "abc", (it) => it.host(tableOf(it)));
  await cluster.spread("login");
  const node = cluster.node("a");
  const table = node.table(tableOf(node));
  const key = cluster.keyOn("login", "b");
  await table.insert(key, red);
  return { table, key };
}

const brief = { expireAfter: "10s" };
for (const ofBackup of [{ expireAfter: "7d" }, { expireAfter: "1m", expireFrom: "creation" }, {}]) {
  const name = `a read on a backup with ${JSON.stringify(ofBackup)} extends the owner's expiry`;
  scenario(name, once, async (sim) => {
    const { table, key } = await startDeploy(sim, brief, ofBackup);
    for (let round = 0; round < 8; round++) {
      await sim.run(2000);
      assert.deepEqual([await table.get(key), ...await table.getMany([key])], [red, red]);
    }
  });
}

scenario("a backup with the owner's expiry reads without the owner", once, async (sim) => {
  const options = { expireAfter: "7d" };
  const { table, key } = await startDeploy(sim, options, options);
  await table.get(key);
  await sim.run(500);
  using _cut = sim.partition(["a"], ["b", "c"]);
  assert.deepEqual(await table.get(key, { timeout: 50 }), red);
});

for (const [hosts, isFar] of [["abc", false], ["abc", true], ["abcef", false]] as const) {
  const name = `reads leave a copy that is cut off, of ${hosts.length} ${
    isFar ? "far" : "near"
  } hosts`;
  scenario(name, once, async (sim) => {
    const cluster = await ProgramCluster.start(sim, `${hosts}d`, hostUsers, hosts);
    const table = cluster.node("d").table(users);
    for (const key of keys) await table.put(key, red);
    if (isFar) {
      for (const far of "ab") sim.link("d", far, { delay: { kind: "constant", ms: 10 } });
      await sim.run(60_000);
    }
    using _cut = sim.partition(["d"], ["c"]);
    const options = { timeout: "14s" };
    const query = table.index("byTeam", red);
    const found = await Promise.all([
      Promise.all(keys.map((it) => table.get(it, options))).then((it) => it.filter(Boolean).length),
      table.getMany(keys, options).then((it) => it.filter(Boolean).length),
      query.page(options).then((it) => it.items.length),
      query.count(options),
      table.count(options),
      Array.fromAsync(table.list(options)).then((it) => it.length),
    ]);
    assert.deepEqual(found, found.map(() => keys.length));
  });
}

/** Begins an operation every 5 ms until `during` ends, and returns the longest time of one. */
async function slowestMs(
  sim,
  during: Promise<unknown>,
  operate: (key: string) => Promise<unknown>,
) {
  const times: Promise<number>[] = [];
  let isOver = false;
  const ending = during.finally(() => isOver = true);
  while (!isOver) {
    const sinceMs = sim.now;
    times.push(operate(`key-${times.length}`).then(() => sim.now - sinceMs));
    await sim.run(5);
  }
  await ending;
  return Math.max(...await Promise.all(times));
}

scenario("a failover holds writes and queries for one lease", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "abc", hostUsers);
  const table = cluster.node("a").table(users);
  await Promise.all([..."abc"].map((it) => cluster.node(it).table(users).count()));
  await sim.run(510 - sim.now % 100);
  cluster.nodes.get("c")!.crash({ connections: "reset" });
  const times = await Promise.all([
    slowestMs(sim, sim.run(300), (key) => table.put(key, red)),
    slowestMs(sim, sim.run(300), () => table.index("byTeam", red).count()),
  ]);
  assert.ok(Math.max(...times) < 260, `${times} ms`);
});

extendedScenario("a planned restart holds no write for a lease", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "abc", hostUsers);
  await cluster.spread("user");
  const table = cluster.node("a").table(users);
  const restart = async () => {
    for (const name of "cb") {
      await cluster.node(name).table(users).count();
      await cluster.nodes.get(name)!.stop();
      // One returns at once, and the other after its copies were dropped and all leases have ended.
      if (name === "b") await sim.run(3000);
      await cluster.nodes.get(name)!.start();
      await sim.until(() => cluster.owners("user").includes(name), 20_000);
      await sim.run(500);
    }
  };
  const tookMs = await slowestMs(sim, restart(), (key) => table.put(key, red));
  assert.ok(tookMs < 100, `${tookMs} ms`);
});
