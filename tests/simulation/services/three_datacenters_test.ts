// Whole nodes in datacenters 80 ms apart.
import assert from "node:assert/strict";
import { scenario, work } from "../harness.ts";
import { counter, datacenterOf, Datacenters } from "./three_datacenters.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 } as const;
const six = ["ams1", "ams2", "nyc1", "nyc2", "sfo1", "sfo2"];
const keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
const patient = { timeout: "30s" } as const;
const spanning = () => ({ plugins: { "replication-log": { minDatacenters: 2 } } });

for (const lost of ["ams", "sfo"]) {
  scenario(
    `calls, stores and sessions survive the loss of ${lost}, one of three`,
    once,
    async (sim) => {
      const world = await Datacenters.start(sim, { names: six, roundTripMs: 80, config: spanning });
      await sim.run(30_000);
      const { datacenters } = await world.status("nyc1");
      assert.deepEqual(
        datacenters!.map((it) => [it.name, it.survivesLoss]),
        [["ams", true], ["nyc", true], ["sfo", true]],
      );
      const nyc = world.node("nyc1");
      const served = await Promise.all(keys.map((_, id) => nyc.client(work).once({ id })));
      assert.deepEqual(new Set(served.map(datacenterOf)), new Set(["nyc"]));

      let isRunning = true;
      const writers = keys.map(async (key) => {
        let count = 0;
        while (isRunning) assert.equal(await nyc.session(counter, key).add(1, patient), ++count);
      });
      await sim.run(2000 + sim.random.below(1000));
      assert.deepEqual(world.suspicions, []);
      world.lose(lost);
      await using _lock = await nyc.lock("report", { wait: "30s" });
      await sim.run(25_000);
      assert.deepEqual(world.suspicions.filter((it) => !it.includes(`: ${lost}`)), []);
      const after = await world.status("nyc1");
      assert.deepEqual(after.datacenters!.filter((it) => it.survivesLoss).map((it) => it.name), [
        lost,
      ]);

      await world.restore(lost);
      await sim.run(20_000);
      isRunning = false;
      await Promise.all(writers);
      assert.ok((await world.status("nyc1")).datacenters!.every((it) => it.survivesLoss));
    },
  );
}

scenario("voters spread out when datacenters are added to a full Raft group", once, async (sim) => {
  const first = ["ams1", "ams2", "ams3", "ams4", "ams5"];
  const config = () => ({ plugins: { raft: { voters: 3 } } });
  const world = await Datacenters.start(sim, {
    names: first,
    roundTripMs: 80,
    config: (name) => ({
      plugins: { raft: { ...config().plugins.raft, bootstrap: name === "ams1" } },
    }),
  });
  const spread = async () => {
    await sim.run(30_000);
    const { datacenters } = await world.status("ams1");
    return datacenters!.map((it) => `${it.name} ${it.voters.length} ${it.survivesLoss}`);
  };
  assert.deepEqual(await spread(), ["ams 3 false"]);
  await world.add("nyc1");
  assert.deepEqual(await spread(), ["ams 3 false"]);
  await world.add("sfo1");
  assert.deepEqual(await spread(), ["ams 1 true", "nyc 1 true", "sfo 1 true"]);
});

scenario("a session that needs two datacenters acknowledges nothing in one", once, async (sim) => {
  const names = ["ams1", "ams2", "ams3", "nyc1"];
  const world = await Datacenters.start(sim, { names, roundTripMs: 80, config: spanning });
  await sim.run(30_000);
  const add = (key: string) => world.node("ams1").session(counter, key).add(1, patient);
  assert.deepEqual(await Promise.all(keys.map(add)), keys.map(() => 1));

  world.lose("nyc");
  await sim.run(30_000);
  const results = await Promise.allSettled(keys.map(add));
  assert.deepEqual(results.map((it) => it.status), keys.map(() => "rejected"));
  // Keys whose owner was in the lost datacenter time out instead.
  const refused = results.filter((it) => it.reason.code === "unavailable");
  assert.match(refused.map((it) => it.reason.message).join(), /needs in-sync copies in 2 datac/);
  assert.match(
    JSON.stringify(world.node("ams1").health()),
    /needs in-sync copies in 2 datacenters/,
  );

  await world.add("sfo1");
  await sim.run(20_000);
  assert.deepEqual(await Promise.all(keys.map(add)), keys.map(() => 2));
});

scenario(
  "a region that needs two datacenters commits only to a remote backup",
  once,
  async (sim) => {
    const config = () => ({
      plugins: { replication: { tracking: "comparison", minDatacenters: 2 } },
    });
    const names = ["ams1", "ams2", "ams3"];
    const world = await Datacenters.start(sim, { names, roundTripMs: 80, config });
    await sim.run(20_000);
    const region = await world.node("ams1").memory("orders", { bytes: 4096 });
    const commit = () => {
      const state = { backup: undefined as string | undefined };
      new Uint8Array(region.buffer)[0]++;
      region.commit().then(({ backup }) => state.backup = backup ?? "none", () => {});
      return state;
    };
    const first = commit();
    await sim.run(20_000);
    assert.equal(first.backup, undefined);
    assert.match(JSON.stringify(world.node("ams1").health()), /datacenter other than ams/);

    await world.add("nyc1");
    await sim.until(() => first.backup !== undefined, 30_000);
    assert.equal(first.backup, "nyc1");

    world.lose("nyc");
    const second = commit();
    await sim.run(40_000);
    assert.equal(second.backup, undefined);
    await world.add("sfo1");
    await sim.until(() => second.backup !== undefined, 60_000);
    assert.equal(second.backup, "sfo1");
  },
);

for (const [roundTripMs, loss] of [[80, 0.02], [600, 0.02], [1200, 0]]) {
  scenario(`gossip suspects nobody at ${roundTripMs} ms and ${loss} loss`, once, async (sim) => {
    const config = () => ({ plugins: { raft: false } } as const);
    const world = await Datacenters.start(sim, { names: six, roundTripMs, loss, config });
    await sim.run(120_000);
    assert.deepEqual(world.suspicions, []);
    sim.crash("sfo2", { connections: "silent" });
    await sim.until(() => world.suspicions.some((it) => it.includes(": sfo2")), 20_000);
  });
}

scenario("only links between datacenters get the WAN profile", once, async (sim) => {
  const config = (name: string) => ({
    profiles: name === "sfo1" ? { wan: { compression: "high" } } as const : {},
    plugins: { raft: false } as const,
  });
  const names = ["ams1", "ams2", "nyc1", "sfo1"];
  const world = await Datacenters.start(sim, { names, roundTripMs: 80, config });
  await sim.run(5000);
  const profiles = world.node("ams1").members().flatMap(({ id, links }) =>
    links.slice(0, 1).map(({ profile: { wanted } }) => `${id} ${wanted.name} ${wanted.compression}`)
  );
  assert.deepEqual(profiles.sort(), [
    "ams2 high-performance low",
    "nyc1 wan medium",
    "sfo1 wan high",
  ]);
});
