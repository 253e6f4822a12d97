import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { LogWorld } from "./fixture.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const workers = { voters: "v" };

const members = async (world) =>
  (await world.status()).shards.map(({ copies }) => copies.map((it) => it.node));
const health = (node) => node.value.health().reports["replication-log"];
const answers = (world, down: string) => () =>
  world.applied.every((_, shard) => world.primaries(shard).some((it) => it !== down));

scenario("a cluster's only node is healthy with one copy", once, async (sim) => {
  const world = await LogWorld.start(sim, "a");
  await world.appendToAll();
  assert.equal(health(world.nodes.a).status, "healthy");
  await sim.restart("a");
  await world.assertIntact();
  await world.add("b");
  await world.assertIntact();
  assert.equal(health(world.nodes.a).status, "healthy");
});

for (const [connections, limitMs] of [["clean", 1000], ["silent", 3000]] as const) {
  scenario(`shards fail over after a ${connections} crash`, { ...once, seeds: 3 }, async (sim) => {
    const world = await LogWorld.start(sim, "abc", { definition: { shards: 8 } });
    await world.appendToAll();
    const name = "abc"[sim.random.below(3)];
    const sinceMs = sim.now;
    sim.crash(name, { connections });
    await sim.until(answers(world, name));
    await world.appendToAll();
    assert.ok(sim.now - sinceMs < limitMs, `it took ${sim.now - sinceMs} ms`);
    const { snapshots } = world;
    await sim.restart(name);
    await sim.run(5000);
    await world.assertIntact();
    assert.ok((await members(world)).every((it) => it.length === 3));
    assert.equal(world.snapshots, snapshots, "the log alone catches a returning node up");
  });
}

extendedScenario(
  "a power loss of all nodes loses nothing across checkpoints",
  once,
  async (sim) => {
    const world = await LogWorld.start(sim, "abc", { entryBytes: 400_000 });
    for (let round = 0; round < 14; round++) await world.appendToAll();
    assert.ok(world.stored.get("a")!.every((it) => it.values.length > 0));
    for (const name of "abc") sim.crash(name);
    for (const name of "abc") await sim.restart(name);
    await world.assertIntact();
  },
);

scenario("a paused former primary commits and confirms nothing", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", workers);
  const [name] = world.primaries(0);
  sim.pause(name, 6000);
  await sim.until(() => world.primaries(0).length === 2);
  await world.append(0, world.primaries(0).find((it) => it !== name));
  await Promise.all([
    assert.rejects(world.read(0, name), { code: "lease_lost" }),
    assert.rejects(world.append(0, name), { code: "lease_lost" }),
  ]);
  await world.assertIntact();
});

scenario("a shard that had two copies commits nothing with one", once, async (sim) => {
  const world = await LogWorld.start(sim, "xy", workers);
  const [name] = world.primaries(0);
  const other = name === "x" ? "y" : "x";
  sim.crash(other);
  let isCommitted = false;
  const first = world.append(0).then(() => isCommitted = true);
  await sim.run(30_000);
  assert.equal(isCommitted, false);
  await assert.rejects(world.append(0), { code: "unavailable", remedy: /minCopies/ });
  assert.match(health(world.nodes[name]).reason, /needs 2 in-sync copies, and has 1 running/);
  await world.nodes[name].value.reconfigure({ plugins: { "replication-log": { minCopies: 1 } } });
  await first;
  await world.assertIntact();
});

scenario("shards spread over racks, and move as hosts join, drain and die", once, async (sim) => {
  const racks = { p: "1", q: "1", r: "2", s: "2", t: "1" };
  const options = { ...workers, racks, config: { copies: 2 }, definition: { shards: 16 } };
  const world = await LogWorld.start(sim, "pqrs", options);
  const assertOn = async (names: string) => {
    await world.assertIntact();
    const placed = await members(world);
    assert.ok(placed.every(([a, b, c]) => racks[a] !== racks[b] && b && c === undefined));
    assert.equal([...new Set(placed.flat())].sort().join(""), names);
  };
  await assertOn("pqrs");
  await world.add("t");
  await sim.run(3000);
  await assertOn("pqrst");
  await world.nodes.p.value.drain();
  await sim.until(answers(world, "p"), 100);
  await assertOn("qrst");
  sim.crash("r");
  await sim.run(20_000);
  await assertOn("qst");
});

scenario("a stop hands shards over and rebuilds no copy elsewhere", once, async (sim) => {
  const world = await LogWorld.start(sim, "wxyz", { ...workers, definition: { shards: 8 } });
  const { snapshots } = world;
  await sim.stop("x");
  await sim.until(answers(world, "x"), 100);
  const moves = world.applied.flatMap((_, shard) =>
    world.logs.get(world.primaries(shard)[0]).primary(shard).previous ?? []
  ).filter((it) => it.node === "x");
  assert.ok(moves.length > 0 && moves.every((it) => it.planned));
  await world.appendToAll();
  await sim.run(3000);
  await sim.restart("x");
  await sim.run(3000);
  await world.assertIntact();
  assert.equal(world.snapshots, snapshots);
});

scenario("a node that lost its disk is not in sync, and gets new copies", once, async (sim) => {
  const world = await LogWorld.start(sim, "xy", workers);
  await world.appendToAll();
  sim.crash("x");
  await world.wipe("x");
  await sim.restart("x");
  await world.assertIntact();
});

scenario("with all in-sync copies gone, shards wait for an operator", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", workers);
  const logs = world.nodes.v.value.get(replicationLog);
  await world.appendToAll();
  assert.deepEqual(await logs.acceptLoss("numbers"), []);
  await sim.run(1000);
  sim.crash("z");
  await sim.until(answers(world, "z"));
  const older = world.acknowledged.map((it) => new Set(it));
  await world.appendToAll();
  for (const name of "xy") sim.crash(name);
  await world.wipe("x");
  for (const name of "xz") await sim.restart(name);
  await sim.run(30_000);
  assert.deepEqual(world.primaries(0), []);
  assert.deepEqual(await logs.acceptLoss("numbers"), [0, 1, 2, 3]);
  world.acknowledged.splice(0, 4, ...older);
  for (const it of world.applied) it.clear();
  await world.assertIntact();
  await sim.restart("y");
  await sim.run(3000);
  await world.assertIntact();
  assert.ok((await members(world)).every((it) => it.length === 3));
  await assert.rejects(logs.acceptLoss("number"), { code: "not_found", message: /numbers/ });
});

for (const ifLost of ["fail", "empty"] as const) {
  scenario(`a memory-only log with ifLost "${ifLost}" after a full restart`, once, async (sim) => {
    const definition = { durability: "memory", ifLost } as const;
    const world = await LogWorld.start(sim, "xyz", { ...workers, definition });
    await world.appendToAll();
    await sim.restart("x");
    await world.assertIntact();
    for (const name of "xyz") sim.crash(name);
    for (const it of [...world.applied, ...world.acknowledged]) it.clear();
    for (const name of "xyz") await sim.restart(name);
    const logs = world.nodes.v.value.get(replicationLog);
    const routes = logs.routes("numbers");
    await sim.run(10_000);
    assert.equal(routes.isLost(0), ifLost === "fail");
    if (ifLost === "fail") {
      assert.match(routes.describe(0), /shard 0 of "numbers".*copies are gone/);
      await logs.acceptLoss("numbers");
    }
    await world.assertIntact();
    assert.equal(world.values.get("x")![0].length, 1);
  });
}

scenario("a full disk refuses writes and loses nothing", once, async (sim) => {
  const world = await LogWorld.start(sim, "x", { ...workers, entryBytes: 300_000 });
  world.nodes.x.disk.full = true;
  await assert.rejects(async () => {
    for (let count = 0; count < 20; count++) await world.append(0);
  }, { code: "unavailable", message: /disk is full/ });
  await world.read(0, "x");
  world.nodes.x.disk.full = false;
  await sim.until(() => !/disk/.test(health(world.nodes.x).reason));
  await world.assertIntact();
});

scenario("shards leave a node whose disk fails", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", workers);
  world.nodes.x.disk.failing = true;
  await world.appendToAll().catch(() => {});
  await world.assertIntact();
  assert.ok(!(await members(world)).flat().includes("x"));
  assert.match(health(world.nodes.x).reason, /journal cannot be written/);
});

scenario("a restored record does not make a stale copy the primary", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", workers);
  const restore = await world.backUp("v");
  sim.crash("z");
  await sim.until(answers(world, "z"));
  await world.appendToAll();
  for (const name of "xy") sim.crash(name);
  await restore();
  await sim.restart("z");
  await world.add("w");
  await sim.run(30_000);
  assert.deepEqual(world.applied.flatMap((_, shard) => world.primaries(shard)), []);
  assert.match(health(world.nodes.z).reason, /store was restored/);
  for (const name of "xy") await sim.restart(name);
  await world.assertIntact();
});

scenario("a log outlives a restore from before it was created", once, async (sim) => {
  const world = new LogWorld(sim, workers);
  await world.add("v");
  await sim.run(5000);
  const restore = await world.backUp("v");
  for (const name of "xyz") await world.add(name);
  await world.assertIntact();
  await restore();
  await sim.run(10_000);
  sim.crash("x");
  await world.assertIntact();
});

scenario(
  "a host with another number of shards stays out, and keeps its data",
  once,
  async (sim) => {
    const options = { ...workers, definition: { shards: 4 } };
    const world = await LogWorld.start(sim, "x", options);
    await world.appendToAll();
    for (const shards of [2, 8]) {
      options.definition.shards = shards;
      await sim.restart("x");
      await sim.run(3000);
      assert.match(health(world.nodes.x).reason, new RegExp(`defined.* with ${shards} shards`));
    }
    options.definition.shards = 4;
    await sim.restart("x");
    await world.assertIntact();
  },
);

extendedScenario("random faults lose no acknowledged entry", { ...once, seeds: 4 }, async (sim) => {
  const { random } = sim;
  const hosts = [..."wxyz"];
  const config = { replaceAfter: "2s" };
  const world = await LogWorld.start(sim, "wxyz", { ...workers, config });
  let restore = await world.backUp("v");
  let isLoaded = true;
  const load = (async () => {
    while (isLoaded) {
      const shard = random.below(world.shards);
      for (const name of world.primaries(shard)) {
        (random.chance(0.7) ? world.append(shard, name) : world.read(shard, name)).catch(() => {});
      }
      await sim.run(random.chance(0.5) ? 0.3 : 100);
    }
  })();
  const lane = async (own: string[]) => {
    for (let count = 0; count < 5; count++) {
      const name = random.pick(own);
      const others = ["v", ...hosts].filter((it) => it !== name);
      const fault = random.pick(["crash", "crash", "stop", "pause", "cut", "mute", "restore"]);
      sim.note(`${fault} ${name}`);
      using _cut = fault === "cut"
        ? sim.partition([name], others.filter(() => random.chance(0.7)))
        : fault === "mute"
        ? sim.partitionOneWay([name], others)
        : undefined;
      if (fault === "crash") {
        sim.crash(name, { connections: random.pick(["silent", "reset", "clean"]) });
      } else if (fault === "stop") await sim.stop(name);
      else if (fault === "pause") sim.pause(name, random.float() * 4000);
      else if (fault === "restore" && own.includes("w")) {
        const earlier = restore;
        restore = await world.backUp("v");
        await earlier();
      }
      await sim.run(random.float() * 4000);
      if (world.nodes[name].state !== "running") await sim.restart(name);
      await sim.run(random.float() * 1000);
    }
  };
  await Promise.all([lane(["w", "x"]), lane(["y", "z"])]);
  await sim.run(15_000);
  isLoaded = false;
  await load;
  await assertHeals(sim, Object.values(world.nodes));
  await world.assertIntact();
  assert.ok(world.acknowledged.every((it) => it.size > 20));
});
