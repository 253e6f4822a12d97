import assert from "node:assert/strict";
import { MycnetError } from "../../../core/mod.ts";
import { primaryTest } from "../../../tests/doubles/primary.ts";
import { UnsentPages } from "./unsent_pages.ts";

primaryTest("pages go once and in order, and a refused checkpoint keeps them", async (rig) => {
  const unsent = new UnsentPages(rig.host, await rig.beginBacked());
  unsent.add([10, 2]);
  rig.channels.b.full = true;
  await assert.rejects(unsent.send(), { code: "overloaded" });
  rig.channels.b.full = false;
  unsent.add([2, 3]);
  await unsent.send();
  assert(unsent.isEmpty);
  assert.deepEqual(rig.channels.b.checkpoints, [[2, 3, 10]]);
});

primaryTest("the updates of one round trip share the next checkpoint", async (rig) => {
  const unsent = new UnsentPages(rig.host, await rig.beginBacked());
  const acknowledge = rig.hold("ack b");
  const released = [];
  for (const page of [1, 2, 3]) {
    unsent.add([page]);
    released.push(unsent.sendSoon());
    await rig.host.barrier();
  }
  await acknowledge();
  assert.deepEqual(rig.channels.b.checkpoints, [[1], [2, 3]]);
  assert.deepEqual(await Promise.all(released), [11, 12, 12]);
});

primaryTest("a commit serves the updates that wait, without a further checkpoint", async (rig) => {
  const unsent = new UnsentPages(rig.host, await rig.beginBacked());
  assert.deepEqual(await Promise.all([unsent.sendSoon(), unsent.send()]), [11, 11]);
  await rig.host.barrier();
  assert.equal(rig.primary.number, 11);
});

for (const outcome of ["done", "closed"]) {
  primaryTest(`an update waits while the backup lags, and ends as ${outcome}`, async (rig) => {
    const unsent = new UnsentPages(rig.host, await rig.beginBacked());
    rig.channels.b.full = true;
    const released = unsent.sendSoon();
    assert.deepEqual([await rig.stateOf(released), unsent.isEmpty], ["pending", false]);
    if (outcome === "done") rig.channels.b.full = false;
    else rig.primary.end(new MycnetError("closed", "the node stops"));
    await rig.host.advance(10);
    assert.deepEqual([await rig.stateOf(released), unsent.isEmpty], [outcome, true]);
  });
}
