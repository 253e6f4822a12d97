// Small changes of large states, which a host applies many at a time after a restart.
import assert from "node:assert/strict";
import { defineSession } from "../../../mod.ts";
import { defaultBudgetBytes } from "../../../plugins/data/shards/store/database/database.ts";
import { ShardCopy } from "../../../plugins/data/shards/store/copy/shard_copy.ts";
import { scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { listParts, once, patient, SessionWorld } from "./fixture.ts";

scenario("a host that catches up holds no more rows than its budget", once, async (sim) => {
  const world = await SessionWorld.start(
    sim,
    "abc",
    defineSession("list", { ...listParts, shards: 1 }),
  );
  const keys = Array.from({ length: 40 }, (_, at) => `${at}`);
  const stateBytes = 900_000;
  for (const key of keys) {
    await world.run(key, ({ state }) => void (state.padding = "x".repeat(stateBytes)));
  }
  const owner = world.ownerOf("0");
  await owner.stop();
  for (const key of keys) await world.session(key).push(1, patient);
  const { defer } = ShardCopy.prototype;
  let peakBytes = 0;
  ShardCopy.prototype.defer = function (...entry) {
    defer.apply(this, entry);
    peakBytes = Math.max(peakBytes, this.dirtyBytes);
  };
  try {
    await owner.start();
    await assertHeals(sim, world.hosts);
  } finally {
    ShardCopy.prototype.defer = defer;
  }
  assert.ok(Math.abs(peakBytes - defaultBudgetBytes) < 2 * stateBytes, `${peakBytes}`);
  await sim.until(() => world.ownerOf("0") === owner, 60_000);
  for (const key of keys) assert.deepEqual(await world.session(key).read(undefined, patient), [1]);
});
