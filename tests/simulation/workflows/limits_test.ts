// The bounds on runs and signals.
import assert from "node:assert/strict";
import { defaultShards } from "../../../plugins/data/workflows/state/shard_keys.ts";
import { keyInShard } from "../../../plugins/shared/shards/placement.ts";
import { flow, sleep, test } from "./fixture.ts";

test("a shard runs 800 runs at once, and the others afterwards", async (t) => {
  t.node.host(flow, (_, run) => run.step("slow", () => sleep(10_000)));
  const ids = Array.from({ length: 900 }, (_, at) => keyInShard(`${at}.`, 0, defaultShards));
  await Promise.all(ids.map((id) => t.node.workflow(flow, id).start(0)));
  const counts = async (ms) => (await t.sim.run(ms), await t.node.workflows(flow).status()).counts;
  const { running, waiting } = await counts(1000);
  assert.deepEqual([running, waiting], [800, 100]);
  assert.equal((await counts(25_000)).completed, 900);
});

test("a full inbox refuses signals, and loses none", async (t) => {
  await t.start(async (_, run) => {
    await run.sleep("busy", "1m");
    let count = 0;
    while (await run.signal("go", { timeout: 0 })) count++;
    return count;
  });
  await Promise.all(Array.from({ length: 1000 }, () => t.run.signal("go", true)));
  await assert.rejects(t.run.signal("go", true), { code: "overloaded" });
  assert.equal(await t.run.result(), 1000);
});

test("a long id, a large input and the methods for services are refused", async (t) => {
  t.node.host(flow, () => {});
  await assert.rejects(t.node.workflow(flow, "x".repeat(257)).start(0), /256/);
  await assert.rejects(t.run.start(new Uint8Array(300_000)), { code: "too_large" });
  assert.throws(() => t.node.serve(flow, {}), /use node.host/);
  assert.throws(() => t.node.client(flow), /use node.workflow/);
});
