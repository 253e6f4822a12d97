// Deletions in latent stores that cannot reach every node within the life of a tombstone.
import assert from "node:assert/strict";
import { spores } from "../../../core/mod.ts";
import { scenario } from "../harness.ts";
import { flagsOf, keysOf, once, passDays, start } from "./long_absences.ts";

const tombstonesOf = ({ value }) =>
  value.get(spores).table.range(1).filter(({ spore }) => spore.body.length === 0).length;

for (const type of ["rhizomorph", "sclerotia"]) {
  for (const how of ["cut off", "off", "asleep"]) {
    scenario(
      `a ${type} that was ${how} for nine days delivers its deletions`,
      once,
      async (sim) => {
        const more = { spores: { maxSkew: "10d" } };
        const hub = await start(sim, "hub", "sclerotia", more);
        const site = await start(sim, "site", type, more);
        const keys = Array.from({ length: 40 }, (_, at) => `deleted-${at}`);
        await sim.run(60_000);
        for (const key of ["rewritten", ...keys]) await flagsOf(hub).set(key, 1);
        await sim.run(1000);
        sim.partition(["hub"], ["site"]);
        for (const key of ["rewritten", ...keys]) await flagsOf(site).delete(key);
        await sim.run(3000);
        await flagsOf(hub).set("rewritten", 2);
        if (how === "off") sim.crash("site");
        if (how === "asleep") { for (const it of [hub, site]) it.clock.step(9 * 86_400_000); }
        else await passDays(sim, [hub, site]);
        sim.heal();
        if (how === "off") await site.start();
        await sim.run(90_000);
        for (const it of [hub, site]) assert.deepEqual(await keysOf(it), ["rewritten"], it.name);
        await passDays(sim, [hub, site]);
        assert.deepEqual([hub, site].map(tombstonesOf), [0, 0], "delivered tombstones expire");
      },
    );
  }
}

scenario("a late deletion waits for a node that is away for a few days", once, async (sim) => {
  const hub = await start(sim, "hub", "sclerotia");
  const nodes = [hub, await start(sim, "site"), await start(sim, "other")];
  const [, site, other] = nodes;
  await flagsOf(hub).set("deleted", 1);
  await sim.run(60_000);
  sim.partition(["hub", "other"], ["site"]);
  await flagsOf(site).delete("deleted");
  await passDays(sim, nodes, 5);
  await other.stop();
  sim.heal();
  await sim.run(60_000);
  await passDays(sim, nodes, 4);
  await other.start();
  await sim.run(60_000);
  for (const it of nodes) assert.deepEqual(await keysOf(it), [], it.name);
});

for (const how of ["left", "was lost"]) {
  scenario(`a flag stays deleted after a full node ${how}`, once, async (sim) => {
    const hub = await start(sim, "hub", "sclerotia");
    const gone = await start(sim, "gone", "sclerotia");
    const worker = await start(sim, "worker");
    await sim.run(30_000);
    if (how === "left") await gone.value.cluster.leave();
    await gone.stop();
    await sim.run(60_000);
    await flagsOf(hub).write({ kept: 1, deleted: 1 });
    await sim.run(120_000);
    await worker.stop();
    await flagsOf(hub).delete("deleted");
    await hub.stop();
    await hub.start();
    await passDays(sim, [hub, worker]);
    assert.equal(tombstonesOf(hub), how === "left" ? 0 : 1);
    await worker.start();
    await sim.run(60_000);
    for (const it of [hub, worker]) assert.deepEqual(await keysOf(it), ["kept"], it.name);
  });
}

scenario("a flag stays deleted after the only full node was replaced", once, async (sim) => {
  const seeds = { static: { seeds: ["hub:7000", "next:7000"] } };
  const hub = await start(sim, "hub", "sclerotia");
  const worker = await start(sim, "worker", "rhizomorph", seeds);
  const next = await start(sim, "next", "sclerotia");
  await sim.run(60_000);
  await hub.value.cluster.leave();
  await hub.stop();
  await sim.run(60_000);
  await flagsOf(next).write({ kept: 1, deleted: 1 });
  await sim.run(120_000);
  await worker.stop();
  await flagsOf(next).delete("deleted");
  await passDays(sim, [next, worker]);
  await worker.start();
  await sim.run(60_000);
  for (const it of [next, worker]) assert.deepEqual(await keysOf(it), ["kept"], it.name);
});

scenario("a full node that has left and runs alone is no witness", once, async (sim) => {
  const hub = await start(sim, "hub", "sclerotia");
  const gone = await start(sim, "gone", "sclerotia");
  const worker = await start(sim, "worker", "rhizomorph", {
    static: { seeds: ["hub:7000", "gone:7000"] },
  });
  await sim.run(60_000);
  await gone.value.cluster.leave();
  await gone.stop();
  sim.partition(["hub", "worker"], ["gone"]);
  await gone.start();
  await flagsOf(hub).set("kept", 1);
  await sim.run(120_000);
  for (const it of [worker, hub]) await it.stop();
  await passDays(sim, [gone, worker]);
  sim.heal();
  await worker.start();
  await sim.run(60_000);
  assert.deepEqual(await keysOf(worker), ["kept"]);
});

scenario("a lost full node does not make tombstones fill their quota", once, async (sim) => {
  const hub = await start(sim, "hub", "sclerotia", { spores: { maxSkew: "2d", maxRecords: 20 } });
  const lost = await start(sim, "lost", "sclerotia");
  await sim.run(30_000);
  lost.crash();
  await sim.run(60_000);
  for (let at = 0; at < 20; at++) await flagsOf(hub).delete(`key-${at}`);
  await passDays(sim, [hub]);
  assert.equal(tombstonesOf(hub), 10);
  await flagsOf(hub).set("new", 1);
});
