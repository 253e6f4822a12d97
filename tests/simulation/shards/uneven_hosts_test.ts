// Hosts that are slower than the others, share a machine or lack a label.
import assert from "node:assert/strict";
import { coordination } from "../../../core/contracts/coordination.ts";
import { replicationLog, shardsTable } from "../../../core/contracts/replication_log.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { keepAppending, LogWorld, type WorldOptions } from "./fixture.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;

const members = async (world: LogWorld) =>
  (await world.status()).shards.map(({ copies }) => copies.map((it) => it.node));
const health = (world: LogWorld, name: string) =>
  world.nodes[name].value.health().reports["replication-log"];

function delayLinks({ sim }: LogWorld, ms: number): void {
  for (const other of "xy") {
    sim.network.setConditions(other, "z", { delay: { kind: "constant", ms } });
    sim.network.setConditions("z", other, { delay: { kind: "constant", ms } });
  }
}

function delayDisks(world: LogWorld, names: string): void {
  for (const name of names) world.nodes[name].disk.delayMs = 300;
}

const remote: WorldOptions = { placeOf: (it) => ({ datacenter: it === "z" ? "west" : "east" }) };
const slowdowns: [name: string, out: string, (world: LogWorld) => unknown, WorldOptions?][] = [
  ["a slow disk", "z", (it) => delayDisks(it, "z")],
  ["a slow disk, with two copies", "z", (it) => delayDisks(it, "z"), { config: { copies: 2 } }],
  ["a slow disk in another datacenter", "z", (it) => delayDisks(it, "z"), remote],
  ["a slow network card", "z", (it) => delayLinks(it, 100)],
  ["a starved process", "z", async ({ sim }) => {
    for (let count = 0; count < 100; count++) {
      sim.pause("z", 490);
      await sim.run(493);
    }
  }],
  ["a distant datacenter", "", (it) => delayLinks(it, 100), remote],
  ["a load on all disks", "", (it) => delayDisks(it, "xyz")],
  ["a slow node on the only machine", "", (it) => delayDisks(it, "z"), {
    placeOf: () => ({ machine: "laptop" }),
  }],
];

for (const [name, out, slowDown, options] of slowdowns) {
  scenario(`${name} takes ${out ? "its" : "no"} host out of the shards`, once, async (sim) => {
    const world = await LogWorld.start(sim, "xyz", options);
    {
      using _load = keepAppending(world, 370);
      await sim.run(2000);
      await Promise.all([slowDown(world), sim.run(30_000)]);
    }
    const holders = (await members(world)).flat();
    assert.equal(world.hosts.filter((it) => !holders.includes(it)).join(), out);
    if (out) assert.match(health(world, out).reason, /much slower/);
    await world.assertIntact();
  });
}

scenario("copies spread over machines, and a missing label attracts none", once, async (sim) => {
  const machineOf = (name: string) => "abc".includes(name) ? "big" : name;
  const world = await LogWorld.start(sim, "abcdef", {
    definition: { shards: 12, durability: "memory" },
    placeOf: (it) => ({ machine: machineOf(it), datacenter: it === "f" ? undefined : "east" }),
  });
  await sim.run(5000);
  assert.ok(!(await members(world)).every((it) => it.includes("f")));
  assert.ok((await members(world)).every((it) => new Set(it.map(machineOf)).size === 3));
  assert.equal(health(world, "a").status, "healthy");
  assert.match((await world.status()).advice.join(), /missing on "f"/);
});

extendedScenario(
  "a reboot moves no copy, and a node that moves renames no other",
  once,
  async (sim) => {
    const boots = { a: 1, b: 2, c: 3, d: 4, e: 4 };
    const bootIdOf = (name: string) => `00000000-0000-4000-8000-00000000000${boots[name]}`;
    const world = await LogWorld.start(sim, "abcde", {
      definition: { shards: 12 },
      placeOf: (it) => ({ machine: bootIdOf(it) }),
    });
    const before = await members(world);
    const boot = async (name: string, id: number) => {
      boots[name] = id;
      await world.nodes[name].start();
      await sim.run(6000);
    };
    for (const name of "de") world.nodes[name].crash();
    for (const name of "de") {
      await boot(name, 5);
      const added = (await members(world)).flatMap((nodes, shard) =>
        nodes.filter((it) => !before[shard].includes(it))
      );
      assert.deepEqual(added, []);
    }
    const revisionOf = async (name: string) => {
      const engine = world.nodes.a.value.get(coordination);
      return (await engine.read(shardsTable, { key: `numbers/@${name}` })).entries[0].revision;
    };
    const revision = await revisionOf("d");
    // It moves away from a running neighbour, back, and away from a stopped one to a known machine.
    for (const [stopped, id] of [["e", 6], ["e", 5], ["de", 1]] as const) {
      for (const name of stopped) world.nodes[name].crash();
      await boot("e", id);
      assert.equal(await revisionOf("d"), revision);
    }
    const { hosts } = world.nodes.a.value.get(replicationLog).routes("numbers");
    for (const { node, machine } of hosts) assert.equal(machine, bootIdOf(node));
  },
);

scenario("the status says when a log has too few shards for its hosts", once, async (sim) => {
  const world = await LogWorld.start(sim, "abc", { definition: { shards: 2 } });
  assert.equal((await world.status()).advice, undefined);
  await world.add("d");
  await sim.run(3000);
  assert.match((await world.status()).advice.join(), /only 2 of its 4 hosts.*--shards 16/);
  assert.equal(health(world, "a").status, "healthy");
});
