// Faults that were reported for similar systems, replayed against the replication log.
import assert from "node:assert/strict";
import { extendedScenario, scenario } from "../harness.ts";
import { keepAppending, LogWorld } from "./fixture.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const workers = { voters: "v" };

const members = async (world: LogWorld) =>
  (await world.status("v")).shards.map(({ copies }) => copies.map((it) => it.node));
const health = (world: LogWorld, name: string) =>
  world.nodes[name].value.health().reports["replication-log"];

/** Copies a node's journals and checkpoints, and returns a function that puts them back. */
async function copyFolder(world: LogWorld, name: string) {
  const loop = { alive: true, enter: (run: () => void) => run() };
  const { disk } = world.nodes[name];
  const store = disk.open("file", loop as never, new AbortController().signal);
  const files = (await store.list()).filter((it) => it.startsWith("shards-"))
    .map((it) => [it, disk.peek(it)!.slice()] as const);
  const stored = structuredClone(world.stored.get(name)!);
  return async () => {
    await world.wipe(name);
    for (const [file, bytes] of files) await store.write(file, bytes);
    world.stored.set(name, stored);
  };
}

// https://cwiki.apache.org/confluence/display/KAFKA/KIP-966%3A+Eligible+Leader+Replicas
for (const age of ["this epoch", "an earlier epoch"]) {
  for (const down of ["the primary", "all hosts"]) {
    scenario(`restarting ${down} with the primary's folder from ${age}`, once, async (sim) => {
      const world = await LogWorld.start(sim, "xyz", workers);
      const [name] = world.primaries(0);
      const restart = async (meanwhile?: () => Promise<void>) => {
        // No takeover may hide the old copy, so the voter is away too.
        const names = down === "all hosts" ? [..."vxyz"] : ["v", name];
        for (const it of names) sim.crash(it);
        await meanwhile?.();
        for (const it of names.reverse()) await sim.restart(it);
        await sim.run(10_000);
      };
      await world.appendToAll();
      const putBack = await copyFolder(world, name);
      if (age === "an earlier epoch") await restart();
      for (let count = 0; count < 5; count++) await world.appendToAll();
      await restart(putBack);
      await world.assertIntact();
      assert.ok((await members(world)).every((it) => it.length === 3));
    });
  }
}

scenario(
  "a power loss does not hide that the primary's folder lacks one entry",
  once,
  async (sim) => {
    const world = await LogWorld.start(sim, "xyz", workers);
    const [name] = world.primaries(0);
    const putBack = await copyFolder(world, name);
    await world.appendToAll();
    await sim.run(1000);
    for (const it of "vxyz") sim.crash(it);
    await putBack();
    for (const it of "xyzv") await sim.restart(it);
    await sim.run(10_000);
    await world.assertIntact();
  },
);

scenario(
  "a backup with an old folder does not block commits while it is rebuilt",
  once,
  async (sim) => {
    const world = await LogWorld.start(sim, "xyz", { ...workers, definition: { shards: 24 } });
    const putBack = await copyFolder(world, "z");
    for (let count = 0; count < 3; count++) await world.appendToAll();
    const led = world.applied.map((_, shard) => shard).filter((it) =>
      world.primaries(it)[0] !== "z"
    );
    await sim.run(1000);
    sim.crash("z", { connections: "silent" });
    await putBack();
    world.beforeLoad = () => new Promise(() => {});
    await sim.restart("z");
    let count = 0;
    for (const shard of led) world.append(shard).then(() => count++, () => {});
    await sim.until(() => count === led.length, 12_000);
    sim.crash("z");
  },
);

// https://github.com/elastic/elasticsearch/issues/29531
for (const delayMs of [2000, 12_000]) {
  extendedScenario(
    `shards leave a disk that takes ${delayMs} ms for each operation`,
    once,
    async (sim) => {
      const world = await LogWorld.start(sim, "xyz", workers);
      {
        using _load = keepAppending(world, 500);
        world.nodes.x.disk.delayMs = delayMs;
        await sim.run(30_000);
        for (let count = 0; count < 15; count++) {
          assert.ok(!(await members(world)).flat().includes("x"));
          await sim.run(1000);
        }
        assert.match(health(world, "x").reason, /disk/);
      }
      world.nodes.x.disk.delayMs = 0;
      await sim.until(() => health(world, "x").status === "healthy", 120_000);
      await world.assertIntact();
      assert.ok((await members(world)).every((it) => it.length === 3));
    },
  );
}

scenario("shards keep answering when all disks are slow", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", workers);
  for (const name of "xyz") world.nodes[name].disk.delayMs = 1200;
  using _load = keepAppending(world, 500);
  await sim.run(40_000);
  sim.crash("y");
  await sim.run(15_000);
  const before = world.acknowledged.map((it) => it.size);
  await sim.until(() => world.acknowledged.every((it, shard) => it.size > before[shard]), 20_000);
});

// https://github.com/elastic/elasticsearch/issues/67873
for (const fault of ["pause", "partition"]) {
  extendedScenario(
    `a host that flaps by ${fault} stays out until it is needed`,
    once,
    async (sim) => {
      const world = await LogWorld.start(sim, "xyz", workers);
      using load = keepAppending(world, 500);
      for (let count = 0; count < 5; count++) {
        {
          using _cut = fault === "partition" ? sim.partition(["x"], [..."vyz"]) : undefined;
          if (fault === "pause") sim.pause("x", 3000);
          await sim.run(3000);
        }
        await sim.run(5000);
      }
      assert.ok(!(await members(world)).flat().includes("x"));
      assert.match(health(world, "x").reason, /unreachable/);
      sim.crash("y");
      await sim.run(5000);
      assert.ok((await members(world)).every((it) => it.includes("x")));
      load[Symbol.dispose]();
      await world.assertIntact();
    },
  );
}

// https://github.com/cockroachdb/cockroach/issues/8629
scenario("a large shard is copied while more than 32 MiB are appended", once, async (sim) => {
  const definition = { shards: 1, durability: "memory" } as const;
  const options = { ...workers, definition, entryBytes: 1_000_000, snapshotMiB: 0 };
  const world = await LogWorld.start(sim, "x", options);
  await world.append(0);
  options.snapshotMiB = 20;
  world.beforeLoad = () => sim.run(200);
  using _load = keepAppending(world, 110);
  await world.add("y");
  await sim.until(() => world.values.get("y")![0]?.length > 30 || world.snapshots > 1);
  assert.equal(world.snapshots, 1);
});

// https://github.com/akka/akka-core/issues/28011
scenario("many shards are handed over and fail over together", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", { ...workers, definition: { shards: 128 } });
  await world.appendToAll();
  const answers = () => world.applied.every((_, shard) => world.primaries(shard).length > 0);
  await sim.stop("x");
  await sim.until(answers, 500);
  await sim.restart("x");
  await world.assertIntact();
  sim.crash("y");
  await sim.until(answers, 5000);
  await world.assertIntact();
});
