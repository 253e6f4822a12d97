// Datacenters that are uneven, flap, or have their requirement changed while they run.
import assert from "node:assert/strict";
import { extendedScenario, scenario } from "../harness.ts";
import { counter, Datacenters } from "./three_datacenters.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 } as const;
const uneven = ["ams1", "ams2", "ams3", "nyc1", "sfo1"];
const keys = ["a", "b", "c", "d", "e", "f", "g", "h"];

extendedScenario(
  "three voters survive the loss of the datacenter with most full nodes",
  once,
  async (sim) => {
    const config = (name: string) => ({
      plugins: { raft: { voters: 3, bootstrap: name === uneven[0] } },
    });
    const world = await Datacenters.start(sim, { names: uneven, roundTripMs: 80, config });
    await sim.run(20_000);
    world.lose("ams");
    await using _lock = await world.node("nyc1").lock("report", { wait: "30s" });
  },
);

extendedScenario("a host that flapped returns once its datacenter is needed", once, async (sim) => {
  const config = () => ({ plugins: { "replication-log": { minDatacenters: 2 } } });
  const world = await Datacenters.start(sim, { names: uneven, roundTripMs: 80, config });
  await sim.run(15_000);
  for (let flaps = 0; flaps < 3; flaps++) {
    sim.partition(["nyc1"], uneven.filter((it) => it !== "nyc1"));
    await sim.run(4000);
    sim.heal();
    await sim.run(6000);
  }
  assert.match(JSON.stringify(world.node("nyc1").health()), /unreachable 3 times/);
  sim.crash("sfo1", { connections: "silent" });
  const add = (key: string) => world.node("ams1").session(counter, key).add(1, { timeout: "15s" });
  assert.deepEqual(await Promise.all(keys.map(add)), keys.map(() => 1));
});

for (const backup of [undefined, "ams2"]) {
  const sentence = `lowering minDatacenters releases a region's commit, with backup ${backup}`;
  scenario(sentence, once, async (sim) => {
    let minDatacenters = 2;
    const config = () =>
      ({
        plugins: { replication: { tracking: "comparison", minDatacenters } },
      }) as const;
    const names = backup === undefined ? ["ams1"] : ["ams1", backup];
    const world = await Datacenters.start(sim, { names, roundTripMs: 80, config });
    await sim.run(5000);
    const node = world.node("ams1");
    const region = await node.memory("orders", { bytes: 4096 });
    const backups: unknown[] = [];
    const commit = () => region.commit().then((it) => backups.push(it.backup), () => {});
    commit();
    await sim.run(30_000);
    assert.equal(backups.length, 0);
    minDatacenters = 1;
    const { plugins } = world.configOf("ams1");
    await node.reconfigure({ plugins: { replication: plugins!.replication! } });
    commit();
    await sim.until(() => backups.length === 2, 30_000);
    assert.deepEqual(backups, [backup, backup]);
  });
}
