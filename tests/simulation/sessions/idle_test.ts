// The work of session hosts that have nothing to do.
import assert from "node:assert/strict";
import { ShardPlacer } from "../../../plugins/data/replication_log/placement/placer.ts";
import { ShardCopy } from "../../../plugins/data/shards/store/copy/shard_copy.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { listParts, once, patient, SessionWorld } from "./fixture.ts";

extendedScenario(
  "idle hosts rarely plan their shards, and still fail over at once",
  once,
  async (sim) => {
    const world = await SessionWorld.start(sim, "abc");
    await world.session("k").push(1, patient);
    await sim.run(10_000);
    const { step } = ShardPlacer.prototype;
    let steps = 0;
    ShardPlacer.prototype.step = function (...args) {
      steps++;
      step.apply(this, args);
    };
    await sim.run(30_000).finally(() => ShardPlacer.prototype.step = step);
    const stepsAtEachTick = 100 * world.hosts.length * listParts.shards;
    assert(steps <= stepsAtEachTick / 8, `${steps} steps`);

    for (let round = 0; round < 5; round++) {
      const owner = world.ownerOf("k");
      owner.crash();
      await sim.until(() => world.ownerOf("k") !== owner, 2500);
      await owner.start();
      await sim.run(120_700); // Longer than a hold-down, and into another phase of the ticks.
    }
  },
);

scenario("a shard without due rows stops looking for them", once, async (sim) => {
  const world = await SessionWorld.start(sim, "abc");
  await world.session("k").push(1, patient);
  await sim.run(10_000);
  const { due } = ShardCopy.prototype;
  let scans = 0;
  ShardCopy.prototype.due = function (...args) {
    scans++;
    return due.apply(this, args);
  };
  await sim.run(70_000).finally(() => ShardCopy.prototype.due = due);
  assert.equal(scans, 0);
});
