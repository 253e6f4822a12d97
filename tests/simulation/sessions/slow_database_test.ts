// Calls that wait for a database that has fallen behind.
import assert from "node:assert/strict";
import { defineSession } from "../../../mod.ts";
import { DecryptedRows } from "../../../plugins/data/shards/store/stored/decrypted_rows.ts";
import type { Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { listParts, once, patient, SessionWorld } from "./fixture.ts";

const definition = defineSession("list", { ...listParts, shards: 1 });

/** Has the writes of the next copy that flushes hang, until disposed. */
function stallDatabase(): Disposable {
  const { write } = DecryptedRows.prototype;
  const stall = Promise.withResolvers<void>();
  const stalled = new Set<DecryptedRows>();
  DecryptedRows.prototype.write = async function (...args) {
    if (stalled.size === 0) stalled.add(this);
    if (stalled.has(this)) await stall.promise;
    return await write.apply(this, args);
  };
  return {
    [Symbol.dispose]() {
      DecryptedRows.prototype.write = write;
      stall.resolve();
    },
  };
}

/** Stores large states until a call has to wait. */
async function fillBacklog(sim: Simulation, world: SessionWorld): Promise<void> {
  for (let key = 0; key < 60; key++) {
    const call = world.run(`${key}`, ({ state }) => void (state.padding = "x".repeat(900_000)));
    const isWaiting = await Promise.race([call.then(() => false), sim.run(2000).then(() => true)]);
    if (isWaiting) return;
  }
  assert.fail("no call had to wait");
}

scenario("calls stop piling up behind a flush that hangs", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a", definition);
  {
    using _stall = stallDatabase();
    await fillBacklog(sim, world);
    await sim.run(30_000);
    const refused = world.session("late").push(1, { timeout: "2s" });
    await assert.rejects(refused, /the disk cannot keep up/);
  }
  assert.equal(await world.session("late").push(1, patient), 1);
});
