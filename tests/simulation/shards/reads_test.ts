// Reads are confirmed without disks, or covered by leases. Neither may be stale.
import assert from "node:assert/strict";
import { readLeaseMs, ReadLeases } from "@mycnet/protocols/replication";
import { simulate, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario, withSeed } from "../harness.ts";
import { LogWorld } from "./fixture.ts";

const once = { seeds: 1, runs: 1, network: { delay: { kind: "constant", ms: 0.5 } } } as const;

/** The voter is apart and the timeout is short, so that a takeover is faster than a lease. */
function start(sim: Simulation, readLeases: boolean, failureTimeout = 100) {
  const config = { readLeases, failureTimeout };
  return LogWorld.start(sim, "abc", { voters: "v", config, definition: { shards: 1 } });
}

async function timeOf(sim: Simulation, work: () => Promise<unknown>) {
  const since = sim.now;
  await work();
  return sim.now - since;
}

/** Reads every copy, and reads and writes on every node that takes itself for the primary. */
async function underLoad(world: LogWorld, ms: number) {
  for (const end = world.sim.now + ms; world.sim.now < end;) {
    for (const name of world.primaries(0)) {
      world.read(0, name).catch(() => {});
      world.append(0, name).catch(() => {});
    }
    for (const name of world.hosts) void world.readCopy(0, name);
    await world.sim.run(10);
  }
}

/** Cuts the primary off just after it has got a lease. */
async function isolatePrimary(world: LogWorld) {
  const [primary] = world.primaries(0);
  await world.sim.run(readLeaseMs);
  await world.read(0, primary);
  const others = Object.keys(world.nodes).filter((it) => it !== primary);
  return world.sim.partition([primary], others);
}

async function takeover(sim: Simulation) {
  const world = await start(sim, true);
  sim.clock(world.primaries(0)[0]).drift(-190_000);
  using _cut = await isolatePrimary(world);
  await underLoad(world, 600);
  assert.ok(world.acknowledged[0].size > 0);
}

scenario("a read does not wait for the disk write that is ahead of it", once, async (sim) => {
  const world = await start(sim, false, 1500);
  const [primary] = world.primaries(0);
  for (const name of world.hosts) world.nodes[name].disk.delayMs = 100;
  const writing = timeOf(sim, () => world.append(0));
  await sim.run(2);
  const readMs = await timeOf(sim, () => world.read(0, primary));
  assert.ok(readMs >= 1 && readMs < 3, `${readMs} ms`);
  assert.ok(await writing >= 100);
});

scenario("reads keep their lease alive, and it ends without them", once, async (sim) => {
  const world = await start(sim, true, 1500);
  const [primary] = world.primaries(0);
  const readMs = () => timeOf(sim, () => world.read(0, primary));
  assert.ok(await readMs() > 0);
  for (let count = 0; count < 50; count++) {
    await sim.run(20);
    assert.equal(await readMs(), 0);
  }
  await sim.run(1500);
  assert.equal(await readMs(), 0);
  await sim.run(3000);
  assert.ok(await readMs() > 0);
  // After a suspension, only the wall clock has advanced.
  sim.clock(primary).step(readLeaseMs);
  assert.ok(await readMs() > 0);
});

scenario("a backup reads its copy without leases too, after one round", once, async (sim) => {
  const world = await start(sim, false, 1500);
  const backup = world.hosts.find((it) => it !== world.primaries(0)[0])!;
  for (let count = 0; count < 3; count++) {
    await world.append(0);
    const readMs = await timeOf(sim, async () => assert.ok(await world.readCopy(0, backup)));
    assert.ok(readMs >= 1 && readMs < 3, `${readMs} ms`);
  }
});

scenario("a backup that is cut off and dropped answers no stale read", once, async (sim) => {
  const world = await start(sim, true);
  const backup = world.hosts.find((it) => it !== world.primaries(0)[0])!;
  sim.clock(backup).drift(-190_000);
  assert.ok(await world.readCopy(0, backup));
  using _cut = sim.partition([backup], [..."vabc"].filter((it) => it !== backup));
  await underLoad(world, 1500);
  assert.ok(world.acknowledged[0].size > 0);
  assert.equal(await world.readCopy(0, backup), false);
});

scenario("a backup takes over only after the lease of a slow clock", once, takeover);

scenario("leases delay a failover by at most their length", once, async (sim) => {
  const world = await start(sim, true);
  using _cut = await isolatePrimary(world);
  await sim.run(readLeaseMs + 30);
  assert.equal(world.primaries(0).length, 2);
});

extendedScenario(
  "leased reads stay current under faults and moves",
  { ...once, seeds: 3 },
  async (sim) => {
    const { random } = sim;
    const world = await start(sim, true);
    for (const name of world.hosts) sim.clock(name).drift(random.pick([-100_000, 100_000]));
    const faults = [
      async (name: string) => {
        using _cut = sim.partition([name], [..."vabc"].filter((it) => it !== name));
        await sim.run(random.below(500));
      },
      (name: string) => world.nodes[name].pause(random.below(500)),
      async (name: string) => {
        world.nodes[name].crash();
        await world.nodes[name].start();
      },
      async (name: string) => {
        await world.nodes[name].stop();
        await world.nodes[name].start();
      },
    ];
    for (let round = 0; round < 4; round++) {
      const [primary = "a"] = world.primaries(0);
      const other = random.pick(world.hosts.filter((it) => it !== primary));
      const strike = (name: string) =>
        sim.run(random.below(200)).then(() => random.pick(faults)(name));
      await Promise.all([
        underLoad(world, 1200),
        strike(primary),
        strike(other),
        round === 2 && world.add("d"),
      ]);
    }
    await sim.run(20_000);
    await world.assertIntact();
  },
);

const { beginRead } = ReadLeases.prototype;
const everLeased = new WeakSet();
const plantedFaults = {
  "a lease that lasts too long": ["beginRead", function (this: ReadLeases, ...args) {
    const read = beginRead.apply(this, args);
    if (read?.round === 0) everLeased.add(this);
    return read && everLeased.has(this) ? { ...read, round: 0 } : read;
  }],
  "a host that breaks its promise": ["grantedMs", () => 0],
} as const;

for (const [fault, [method, planted]] of Object.entries(plantedFaults)) {
  Deno.test(`the check catches ${fault}`, async () => {
    const original = Reflect.get(ReadLeases.prototype, method);
    Reflect.set(ReadLeases.prototype, method, planted);
    try {
      await assert.rejects(simulate(withSeed(once, 1), takeover), /stale read/);
    } finally {
      Reflect.set(ReadLeases.prototype, method, original);
    }
  });
}
