// Runs, parents and children after an operator has stepped in.
import assert from "node:assert/strict";
import { backups } from "../../../plugin.ts";
import { test, workflowOf } from "./fixture.ts";

const child = workflowOf({}, "child");
const soon = { timeout: "2m" };

test("a retry runs an undone child again under its own id", async (it) => {
  const keys = new Set();
  const run = await it.start(
    async (_, run) => {
      await run.child("c", child, null, { id: "own", undo() {} });
      await run.step("check", () => assert.equal(keys.size, 2), { attempts: 1 });
    },
    (node) => node.host(child, (_, run) => run.step("s", (it) => void keys.add(it.idempotencyKey))),
  );
  await it.until("failed");
  await run.retry();
  await run.result(soon);
  assert.equal((await it.node.workflows(child).status()).counts.completed, 1);
});

test("a parent that is restored alone gets its child's result after a retry", async (it) => {
  const run = await it.start(async (_, run) => {
    await run.sleep("wait", "10s");
    return await run.child("c", child, null);
  }, (node) => node.host(child, (_, run) => run.step("s", it.effect("s", 7))));
  const { take, restore } = it.node.get(backups);
  const file = await Array.fromAsync(take());
  await it.until("completed");
  await restore(() => file, { types: ["flow"], overwrite: true });
  await it.until("stuck");
  await run.retry();
  assert.deepEqual([await run.result(soon), it.ran], [7, ["s"]]);
});

test("force ends a child whose parent's workflow is no longer hosted", async (it) => {
  const hostChild = (node) => node.host(child, (_, run) => run.signal("go"));
  await it.start((_, run) => run.child("c", child, null, { id: "own" }), hostChild);
  await it.until("waiting");
  it.program = hostChild;
  await it.restart();
  const orphan = it.node.workflow(child, "own");
  await orphan.signal("go", 7);
  await it.sim.until(() => /a run of "child" cannot go on/.test(it.cluster.reasons));
  assert.equal(await orphan.cancel({ force: true }), true);
  assert.equal(await orphan.result(soon), 7);
});

test("a run that was retried and has continued as new still blocks on unsafe code", async (it) => {
  const run = await it.start(async (_, run) => {
    await run.signal("go");
    return run.continueAsNew(null);
  });
  await run.cancel();
  await it.until("cancelled");
  await run.retry();
  await run.signal("go", 1);
  await it.sim.run(1000);
  await it.restart((input) => input.missing);
  await it.run.signal("go", 1);
  await it.until("blocked");
});

test("a restored run repeats a step with the same key and the same random numbers", async (it) => {
  const run = await it.start(async (_, run) => {
    await run.sleep("wait", "10s");
    const drawn = [run.random(), run.random()];
    await run.step("pay", ({ idempotencyKey }) => it.ran.push([idempotencyKey, ...drawn]));
  });
  const { take, restore } = it.node.get(backups);
  const file = await Array.fromAsync(take());
  await it.until("completed");
  await restore(() => file, { overwrite: true });
  await run.result(soon);
  assert.deepEqual(it.ran[1], it.ran[0]);
  assert.equal(new Set(it.ran[0].slice(1).filter((it) => it >= 0 && it < 1)).size, 2);
});
