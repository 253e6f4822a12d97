// Large sessions, of which only the changed bytes are replicated.
import assert from "node:assert/strict";
import { defineSession } from "../../../mod.ts";
import { hasDifferences } from "../../../plugins/data/shards/store/replication/differences.ts";
import { ShardCopy } from "../../../plugins/data/shards/store/copy/shard_copy.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { listParts, once, patient, SessionWorld } from "./fixture.ts";

async function start(sim: Simulation, durability = "disk"): Promise<SessionWorld> {
  const definition = defineSession("list", { ...listParts, durability });
  const world = await SessionWorld.start(sim, "abc", definition);
  await world.run("k", ({ state }) => void (state.padding = "0123456789".repeat(10_000)));
  return world;
}

/** Shows each entry that a backup applies to `see`, which returns false to lose it. */
function watchBackups(see: (entry: Uint8Array) => unknown): Disposable {
  const { defer } = ShardCopy.prototype;
  ShardCopy.prototype.defer = function (entry, sequence) {
    if (see(entry) !== false) defer.call(this, entry, sequence);
  };
  return { [Symbol.dispose]: () => void (ShardCopy.prototype.defer = defer) };
}

for (const durability of ["disk", "memory"]) {
  extendedScenario(
    `a ${durability} copy that lacks a difference's base is rebuilt`,
    once,
    async (sim) => {
      const world = await start(sim, durability);
      let lost = 0;
      using _watch = watchBackups((entry) => !hasDifferences(entry) || lost++ > 0);
      for (const item of [1, 2, 3]) await world.session("k").push(item, patient);
      await sim.run(2000);
      assert.ok(sim.logs.some((it) => /lacks the state/.test(JSON.stringify(it))));
      await assertHeals(sim, world.hosts);
      for (let crashes = 0; crashes < 3; crashes++) {
        const owner = world.ownerOf("k");
        owner.crash();
        assert.deepEqual(await world.session("k").read(undefined, patient), [1, 2, 3]);
        await owner.start().then(() => assertHeals(sim, world.hosts));
      }
    },
  );
}

scenario("eight calls of one turn make one entry", once, async (sim) => {
  const world = await start(sim);
  const owner = world.ownerOf("k");
  await world.session("k").push(0).then(() => sim.run(2000));
  let applied = 0;
  using _watch = watchBackups(() => applied++);
  const items = [1, 2, 3, 4, 5, 6, 7, 8];
  await Promise.all(items.map((it) => world.session("k", owner).push(it)));
  await sim.run(2000);
  assert.equal(applied, 2);
  owner.crash();
  assert.deepEqual(await world.session("k").read(undefined, patient), [0, ...items]);
});
