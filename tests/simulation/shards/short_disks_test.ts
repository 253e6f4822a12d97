// Placement while one host's free disk space is below its reserve.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { scenario } from "../harness.ts";
import { keepAppending, LogWorld, type WorldOptions } from "./fixture.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;

const holders = async (world: LogWorld) =>
  (await world.status()).shards.map(({ copies }) =>
    copies.filter((it) => it.role !== "catching up").map((it) => it.node).sort().join("")
  );

/** The host "z" joins after the shards have data, and has no room for them. */
async function startWithShortHost(sim, hosts: string, options: WorldOptions): Promise<LogWorld> {
  const world = await LogWorld.start(sim, hosts, { voters: "v", ...options });
  await world.appendToAll();
  const node = await world.add("z");
  node.disk.freeBytes = 1e8;
  await sim.run(5000);
  assert.ok(!(await holders(world)).join().includes("z"));
  return world;
}

const twoDatacenters: WorldOptions = {
  config: { minDatacenters: 2 },
  placeOf: (it) => ({ datacenter: "bz".includes(it) ? "west" : "east" }),
};
const crash = (world: LogWorld) => world.nodes.b.crash();
const leave = (world: LogWorld) => void world.logs.get("b")[Symbol.asyncDispose]();
const losses: [name: string, hosts: string, (world: LogWorld) => void, WorldOptions][] = [
  ["one of two copies fails", "ab", crash, {}],
  ["one of two copies leaves", "ab", leave, {}],
  ["the second datacenter's copy fails", "abc", crash, twoDatacenters],
];

for (const [name, hosts, lose, options] of losses) {
  scenario(`a host without room gets a copy when ${name}`, once, async (sim) => {
    const world = await startWithShortHost(sim, hosts, options);
    lose(world);
    await sim.run(8000);
    assert.deepEqual(new Set(await holders(world)), new Set([`${hosts.replace("b", "")}z`]));
    await world.assertIntact();
  });
}

scenario("another host takes a lost copy until the preferred one has room", once, async (sim) => {
  const world = await startWithShortHost(sim, "abcd", { config: { replaceAfter: "5s" } });
  crash(world);
  await sim.run(12_000);
  assert.deepEqual(new Set(await holders(world)), new Set(["acd"]));
  world.nodes.z.disk.freeBytes = 1e10;
  await sim.run(5000);
  assert.ok((await holders(world)).join().includes("z"));
  assert.ok((await holders(world)).every((it) => it.length === 3));
  await world.assertIntact();
});

scenario("a slow host returns if the shards cannot grow without it", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz");
  using _load = keepAppending(world, 370);
  world.nodes.z.disk.delayMs = 300;
  await sim.run(25_000);
  assert.deepEqual(new Set(await holders(world)), new Set(["xy"]));
  world.nodes.x.disk.freeBytes = 4e8;
  await sim.run(15_000);
  assert.deepEqual(new Set(await holders(world)), new Set(["xyz"]));
});

/** Writes to shards while "z" is below its reserve, and then leaves it so many bytes of 100. */
async function fillDisk(world: LogWorld, shards = [0, 1, 2, 3], leftBytes = 50): Promise<void> {
  world.nodes.z.disk.freeBytes = 100;
  for (let round = 0; round < 4; round++) {
    await Promise.all(shards.map((it) => world.append(it)));
    await world.sim.run(500);
  }
  world.nodes.z.disk.freeBytes = leftBytes;
}

for (const [what, shards, leftBytes] of [["idle", [], 50], ["updated in place", [0, 1], 100]]) {
  scenario(`a nearly full host keeps copies that are ${what}`, once, async (sim) => {
    const world = await LogWorld.start(sim, "xyz");
    await world.appendToAll();
    await sim.run(1500);
    await fillDisk(world, shards, leftBytes);
    await sim.run(40_000);
    assert.deepEqual(new Set(await holders(world)), new Set(["xyz"]));
  });
}

scenario("a nearly full host deletes only the copy that grows", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz");
  await world.appendToAll();
  await sim.run(1500);
  await fillDisk(world, [0]);
  await sim.run(70_000);
  assert.deepEqual(await holders(world), ["xy", "xyz", "xyz", "xyz"]);
  assert.equal(world.nodes.z.value.health().waitingFor, undefined);
});

/** The shards drop "z", whose disk is nearly full. */
async function startWithFullHost(sim, options: WorldOptions, hosts = "xyz"): Promise<LogWorld> {
  const world = await LogWorld.start(sim, hosts, options);
  await world.appendToAll();
  await fillDisk(world);
  await sim.run(2000);
  for (const it of await holders(world)) assert.match(it, /^[^z]{2}$/);
  return world;
}

scenario("a nearly full host deletes its copies, and takes them again later", once, async (sim) => {
  const world = await startWithFullHost(sim, {});
  await sim.run(70_000);
  await world.appendToAll();
  assert.deepEqual(world.values.get("z").flat(), []);
  world.nodes.z.disk.freeBytes = 1e10;
  await sim.run(5000);
  assert.deepEqual(new Set(await holders(world)), new Set(["xyz"]));
  await world.assertIntact();
});

const sharedMachine: WorldOptions = {
  voters: "v",
  placeOf: (it) => ({ machine: "xy".includes(it) ? "big" : it }),
};

scenario("a nearly full host stays if the others share a machine", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", sharedMachine);
  const shortage = () => world.logs.get(world.primaries(0)[0]).primary(0).diskShortage();
  await fillDisk(world);
  await sim.run(3000);
  assert.deepEqual(new Set(await holders(world)), new Set(["xyz"]));
  assert.match(shortage(), /below the reserve on "z"/);
  await world.add("w");
  await sim.run(8000);
  assert.equal(shortage(), undefined);
  for (const it of await holders(world)) assert.match(it, /^w[xy]+$/);
});

scenario("a nearly full host keeps the only copies outside a machine", once, async (sim) => {
  const world = await startWithFullHost(sim, sharedMachine, "xyzw");
  world.nodes.w.crash();
  await sim.run(50_000);
  assert.deepEqual(new Set(await holders(world)), new Set(["xy"]));
  assert.ok(world.values.get("z").every((it) => it.length > 0));
});

scenario("a nearly full host keeps the only copies outside a datacenter", once, async (sim) => {
  const world = await startWithFullHost(sim, { placeOf: twoDatacenters.placeOf });
  await sim.run(70_000);
  assert.ok(world.values.get("z").every((it) => it.length > 0));
});

scenario("a nearly full host with old records keeps the last copies", once, async (sim) => {
  const world = await startWithFullHost(sim, { voters: "v" });
  using _cut = sim.partition(["z"], ["v"]);
  for (const name of "xy") world.nodes[name].crash();
  for (const name of "xy") {
    await world.wipe(name);
    await world.nodes[name].start();
  }
  await sim.run(50_000);
  assert.ok(world.values.get("z").every((it) => it.length > 0));
});

for (const state of ["nearly full", "drained"]) {
  scenario(`an accepted loss resumes from the copies of a ${state} host`, once, async (sim) => {
    const world = await startWithFullHost(sim, { voters: "v" });
    if (state === "drained") await world.nodes.z.value.drain();
    for (const name of "xy") world.nodes[name].crash();
    for (const name of "xy") await world.wipe(name);
    for (const name of "xy") await world.nodes[name].start();
    await sim.run(5000);
    assert.equal((await world.nodes.v.value.get(replicationLog).acceptLoss("numbers")).length, 4);
    await sim.run(5000);
    await world.assertIntact();
    assert.deepEqual(new Set(await holders(world)), new Set(["xy"]));
  });
}
