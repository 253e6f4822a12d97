// Sessions through crashes, pauses, restarts and planned moves.
import assert from "node:assert/strict";
import { defineSession } from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { listParts, once, patient, SessionWorld } from "./fixture.ts";

const keys = ["k0", "k1", "k2"];

/** Pushes while `trouble` runs. Each push must take effect once, and subscribers must see it once. */
async function underLoad(sim: Simulation, world: SessionWorld, trouble: () => Promise<void>) {
  const expected = keys.map((): number[] => []);
  const seen = keys.map((): number[] => []);
  const subscribers = keys.map(async (key, at) => {
    for await (const { value } of world.session(key).subscribe()) seen[at].push(value);
  });
  await sim.run(500);
  let next = 0;
  let isOver = false;
  const lane = async (lane: number) => {
    const at = lane % keys.length;
    while (!isOver) {
      const item = ++next;
      const session = world.session(keys[at]);
      const length = lane < keys.length
        ? await session.push(item, patient)
        : await session.slowPush({ item, ms: 100 }, patient);
      assert.equal(expected[at][length - 1], undefined);
      expected[at][length - 1] = item;
      await sim.run(sim.random.float() * 200);
    }
  };
  const lanes = Array.from({ length: 2 * keys.length }, (_, at) => lane(at));
  await Promise.all([...lanes, sim.run(500).then(trouble).finally(() => isOver = true)]);
  await sim.run(5000);
  for (const [at, key] of keys.entries()) {
    assert.deepEqual(await world.session(key).read(undefined, patient), expected[at]);
    await world.run(key, (context) => context.delete());
  }
  await Promise.all(subscribers);
  assert.deepEqual(seen, expected);
}

for (const durability of ["disk", "memory"] as const) {
  extendedScenario(`${durability} sessions change once through crashes`, once, async (sim) => {
    const definition = defineSession("list", { ...listParts, durability });
    const world = await SessionWorld.start(sim, "abc", definition);
    await underLoad(sim, world, async () => {
      for (let round = 0; round < 3; round++) {
        const owner = world.ownerOf(sim.random.pick(keys));
        if (round === 1) owner.pause(6000);
        else owner.crash({ connections: sim.random.pick(["silent", "reset", "clean"]) });
        await sim.run(6000);
        if (round !== 1) await owner.start();
        await sim.run(8000);
      }
    });
  });
}

extendedScenario("sessions survive a restart of the whole cluster", once, async (sim) => {
  const world = await SessionWorld.start(sim, "abc");
  await underLoad(sim, world, async () => {
    await world.restartAll();
    await sim.run(8000);
  });
});

extendedScenario("sessions move to new hosts, and away from stopping ones", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  await underLoad(sim, world, async () => {
    for (const name of "bc") await world.add(name);
    await sim.run(15_000);
    await world.ownerOf("k0").stop();
    await sim.run(3000);
  });
});

scenario("a retry returns the result of a change whose answer was lost", once, async (sim) => {
  const world = await SessionWorld.start(sim, "abc");
  const owner = world.ownerOf("k");
  await world.session("k").push(1);
  using _cut = sim.partitionOneWay([owner.name], ["user"]);
  let runs = 0;
  const call = world.run("k", ({ state }) => (runs++, state.items.push(2)));
  await sim.until(() => runs === 1, 5000);
  await sim.run(300);
  owner.crash();
  assert.deepEqual([await call, runs], [2, 1]);
});

scenario("no answer, event or handler sees a change that is then lost", once, async (sim) => {
  const world = await SessionWorld.start(sim, "abc");
  const owner = world.ownerOf("k");
  const local = world.session("k", owner);
  const leaks: unknown[] = [];
  world.script = ({ state }) => Promise.resolve(void leaks.push(...state.items));
  local.subscribe().next().then((it) => leaks.push(it), () => {});
  await sim.run(500);
  using _cut = sim.partition([owner.name], [..."abc", "user"].filter((it) => it !== owner.name));
  const calls = [local.push(1), local.read(), local.script()];
  for (const { status } of await Promise.allSettled(calls)) assert.equal(status, "rejected");
  assert.deepEqual(await world.session("k").read(undefined, patient), []);
  assert.deepEqual(leaks, []);
});

extendedScenario("timers fire on the next primary, and after a restart", once, async (sim) => {
  const world = await SessionWorld.start(sim, "abc");
  await world.run("k", ({ setTimer }) => {
    setTimer("soon", { method: "push", input: 1, after: "2s" });
    setTimer("later", { method: "push", input: 2, after: "30s" });
  });
  const owner = world.ownerOf("k");
  owner.crash();
  await sim.run(10_000);
  assert.deepEqual(await world.session("k").read(undefined, patient), [1]);
  await world.restartAll(25_000);
  await sim.run(15_000);
  assert.deepEqual(await world.session("k").read(undefined, patient), [1, 2]);
});

for (const durability of ["disk", "memory"] as const) {
  extendedScenario(
    `large ${durability} sessions reach new hosts and survive crashes`,
    once,
    async (sim) => {
      const definition = defineSession("list", { ...listParts, durability });
      const world = await SessionWorld.start(sim, "a", definition);
      const padding = "0123456789".repeat(2000);
      for (const key of keys) await world.run(key, ({ state }) => void (state.padding = padding));
      await underLoad(sim, world, async () => {
        for (const name of "bc") await world.add(name);
        await sim.run(15_000);
        for (const host of world.hosts) {
          host.crash();
          await sim.run(4000);
          await host.start();
          await sim.run(8000);
        }
        if (durability === "disk") await world.restartAll();
        for (const key of keys) {
          assert.equal(await world.run(key, ({ state }) => state.padding?.length), padding.length);
        }
      });
      assert.deepEqual(sim.logs.filter((it) => /lacks the state/.test(JSON.stringify(it))), []);
    },
  );
}
