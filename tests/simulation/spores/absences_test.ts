// Latent values and records when nodes run briefly, leave, or stay away for long.
import assert from "node:assert/strict";
import { spores } from "../../../core/mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { dayMs, flagsOf, keysOf, once, passDays, start } from "./long_absences.ts";

for (const type of ["sclerotia", "rhizomorph"]) {
  scenario(`a ${type} that stops right after its start delivers its write`, once, async (sim) => {
    const hub = await start(sim, "hub", "sclerotia");
    sim.network.setDefault({ delay: { kind: "constant", ms: 100 } });
    const job = await start(sim, "job", type);
    await flagsOf(job).set("done", 1);
    await job.stop();
    assert.deepEqual(await keysOf(hub), ["done"]);
  });
}

for (const [type, isOff] of [["sclerotia", true], ["rhizomorph", true], ["rhizomorph", false]]) {
  const name = `a ${type} that was ${isOff ? "off" : "cut off"} for nine days revives no value`;
  scenario(name, once, async (sim) => {
    const hub = await start(sim, "hub", "sclerotia");
    const away = await start(sim, "away", type);
    const deleted = Array.from({ length: 450 }, (_, at) => `deleted-${at}`);
    for (const key of ["kept", ...deleted]) await flagsOf(hub).set(key, 1);
    await flagsOf(away).set("own", 1);
    await sim.run(30_000);
    sim.partition(["hub"], ["away"]);
    await flagsOf(away).set("undelivered", 1);
    await sim.run(3000);
    if (isOff) sim.crash("away");
    for (const key of ["own", ...deleted]) await flagsOf(hub).delete(key);
    await passDays(sim, [hub, away]);
    await hub.stop(); // A restart does not make it any less of a witness.
    await hub.start();
    sim.heal();
    if (isOff) await away.start();
    await sim.run(90_000);
    for (const it of [hub, away]) assert.deepEqual(await keysOf(it), ["kept", "undelivered"]);
  });
}

scenario("after all nodes were off, one old disk brings every value back", once, async (sim) => {
  const hub = await start(sim, "hub", "sclerotia", { file: false });
  const worker = await start(sim, "worker");
  await flagsOf(hub).set("kept", 1);
  await sim.run(30_000);
  for (const it of [hub, worker]) await it.stop();
  await passDays(sim, [hub, worker]);
  for (const it of [hub, worker]) await it.start();
  await sim.run(30_000);
  assert.deepEqual(await keysOf(hub), ["kept"]);
});

scenario("a worker that is gone leaves no record in any tier", once, async (sim) => {
  const more = { raft: true, primary: {}, spores: { ttl: "30s" } };
  const hub = await start(sim, "hub", "sclerotia", more);
  const worker = await start(sim, "worker");
  const records = () => hub.value.get(spores).table.about("node/worker").length;
  await sim.run(60_000);
  assert.equal(records(), 2);
  await worker.stop();
  await sim.until(() => records() === 0, 90_000);
});

scenario("a site that was cut off and then off keeps what it wrote", once, async (sim) => {
  const hub = await start(sim, "hub", "sclerotia");
  const local = { static: { seeds: ["hub:7000", "full:7000"] } };
  const site = [await start(sim, "full", "sclerotia"), await start(sim, "w", "rhizomorph", local)];
  await flagsOf(hub).set("deleted", 1);
  await sim.run(50_000);
  sim.partition(["hub"], ["full", "w"]);
  await flagsOf(site[1]).set("early", 1);
  await sim.run(60_000);
  await flagsOf(site[1]).set("late", 1);
  await sim.run(30_000);
  for (const it of site) await it.stop();
  await flagsOf(hub).delete("deleted");
  await passDays(sim, [hub, ...site]);
  for (const it of site) await it.start();
  await sim.run(30_000);
  sim.heal();
  await sim.run(90_000);
  for (const it of [hub, ...site]) assert.deepEqual(await keysOf(it), ["early", "late"]);
});

scenario("a node that has lost its values is no witness of their deletion", once, async (sim) => {
  const hub = await start(sim, "hub", "sclerotia", { file: false });
  const worker = await start(sim, "worker");
  await flagsOf(hub).set("kept", 1);
  await sim.run(30_000);
  for (const it of [worker, hub]) await it.stop();
  await sim.run(60_000);
  await hub.start();
  await passDays(sim, [hub, worker]);
  await worker.start();
  await sim.run(30_000);
  assert.deepEqual(await keysOf(hub), ["kept"]);
});

/** Starts a second site, whose worker knows only the full node there. */
async function startSite(sim) {
  const local = { static: { seeds: ["full:7000"] } };
  return [await start(sim, "full", "sclerotia"), await start(sim, "w", "rhizomorph", local)];
}

for (const hasNewWorker of [false, true]) {
  const name = "two sites that run apart for nine days keep each other's writes and deletions";
  scenario(hasNewWorker ? `${name}, with a new worker` : name, once, async (sim) => {
    const hub = await start(sim, "hub", "sclerotia");
    const [full, worker] = await startSite(sim);
    for (const key of ["kept", "deleted-here", "deleted-there"]) await flagsOf(hub).set(key, 1);
    await sim.run(130_000);
    sim.partition(["hub"], ["full", "w", "new"]);
    await flagsOf(hub).set("written-here", 1);
    await flagsOf(worker).set("written-there", 1);
    await flagsOf(hub).delete("deleted-here");
    await flagsOf(full).delete("deleted-there");
    await sim.run(3000);
    const nodes = [hub, full, worker];
    if (hasNewWorker) {
      nodes.push(await start(sim, "new", "rhizomorph", { static: { seeds: ["full:7000"] } }));
    }
    await passDays(sim, nodes);
    await full.stop();
    await full.start();
    sim.heal();
    await sim.run(120_000);
    const expected = ["kept", "written-here", "written-there"];
    for (const it of nodes) assert.deepEqual(await keysOf(it), expected, it.name);
  });
}

scenario("an old write that reaches one site during a long cut is kept", once, async (sim) => {
  const hub = await start(sim, "hub", "sclerotia");
  const [full, worker] = await startSite(sim);
  await sim.run(5000);
  sim.partition(["hub", "full"], ["w"]);
  await flagsOf(worker).set("old", 1);
  await sim.run(5000);
  await flagsOf(hub).set("kept", 1);
  await sim.run(60_000);
  sim.heal();
  sim.partition(["hub"], ["full", "w"]);
  await sim.run(60_000);
  assert.deepEqual(await keysOf(full), ["kept", "old"]);
  await worker.stop();
  await passDays(sim, [hub, full]);
  sim.heal();
  await sim.run(90_000);
  for (const it of [hub, full]) assert.deepEqual(await keysOf(it), ["kept", "old"]);
});

scenario("a node without room makes nobody drop values while a host is lost", once, async (sim) => {
  const hub = await start(sim, "hub", "sclerotia");
  const lost = await start(sim, "lost", "sclerotia");
  for (let at = 0; at < 300; at++) await flagsOf(hub).set(`key-${at}`, 1);
  await sim.run(60_000);
  lost.crash();
  const small = await start(sim, "small", "rhizomorph", {
    spores: { maxSkew: "2d", maxRecords: 200 },
  });
  await passDays(sim, [hub, small]);
  assert.ok((await keysOf(small)).length < 300);
  assert.equal((await keysOf(hub)).length, 300);
});

for (const bridgeMs of [0, 60_000]) {
  const name =
    `a new worker that reaches two sites ${bridgeMs} ms before they heal revives nothing`;
  scenario(name, once, async (sim) => {
    sim.network.setDefault({ delay: { kind: "constant", ms: 30 } });
    const hub = await start(sim, "hub", "sclerotia");
    const [full, worker] = await startSite(sim);
    for (const key of ["kept", "deleted-here", "deleted-there"]) await flagsOf(hub).set(key, 1);
    await sim.run(60_000);
    sim.partition(["hub", "full"], ["w"]);
    await flagsOf(worker).set("late", 1);
    await sim.run(70_000);
    sim.heal();
    sim.partition(["hub"], ["full", "w"]);
    await flagsOf(hub).delete("deleted-here");
    await flagsOf(full).delete("deleted-there");
    await sim.run(60_000);
    await worker.stop();
    await passDays(sim, [hub, full]);
    if (bridgeMs === 0) sim.heal();
    const seeds = ["hub:7000", "full:7000"];
    const plugins = { file: {}, static: { seeds }, spores: { maxSkew: "2d" } };
    const boot = simulatedNode({ node: { type: "rhizomorph" }, plugins });
    const added = await sim.node("new", (host, context) => {
      sim.clock("new").step(9 * dayMs);
      return boot(host, context);
    });
    await sim.run(bridgeMs);
    sim.heal();
    await sim.run(120_000);
    for (const it of [hub, full, added]) {
      assert.deepEqual(await keysOf(it), ["kept", "late"], it.name);
    }
  });
}
