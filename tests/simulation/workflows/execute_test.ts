// `execute`, which starts a run and waits for its result.
import assert from "node:assert/strict";
import { flow, sleep, test, throwing } from "./fixture.ts";

async function clientOf(it, body) {
  it.program = (node) => node.host(flow, body);
  it.program(it.node);
  return (await it.cluster.add("u")).value.workflow(flow, "r");
}

test("a run that is executed twice runs once, and both calls get its result", async (it) => {
  const run = await clientOf(it, (input, run) => run.step("one", it.effect("one", input)));
  assert.deepEqual(await Promise.all([run.execute(1), run.execute(1)]), [1, 1]);
  await assert.rejects(run.execute(3), { code: "invalid_argument", message: /another input/ });
  assert.equal((await run.start(4)).duplicate, true);
  assert.deepEqual(it.ran, ["one"]);
});

test("executing a failing run throws as `result` does", async (it) => {
  const failing = throwing(new Error("declined"));
  const run = await clientOf(it, (_, run) => run.step("one", failing, { attempts: 1 }));
  await assert.rejects(run.execute(null), { code: "run_failed", message: /declined/ });
});

for (const crashAtMs of [300, 5000]) {
  test(`an execution outlasts a crash after ${crashAtMs} ms, and takes signals`, async (it) => {
    const run = await clientOf(it, async (_, run) => {
      await run.step("one", it.effect("one"));
      return await run.signal("go");
    });
    const result = run.execute(null);
    await it.sim.run(crashAtMs);
    await it.restart();
    await run.signal("go", "late");
    assert.equal(await result, "late");
    assert.deepEqual(it.ran, ["one"]);
  });
}

test("waiting executions hold up no signal", async (it) => {
  const run = await clientOf(it, (_, run) => run.signal("go"));
  const results = Array.from({ length: 10 }, () => run.execute(null));
  await it.until("waiting");
  const sinceMs = Date.now();
  await run.signal("go", 7);
  assert.ok(Date.now() - sinceMs < 500);
  assert.deepEqual(await Promise.all(results), Array(10).fill(7));
});

test("a timeout or a signal ends an execution's wait, but not its run", async (it) => {
  const run = await clientOf(it, (_, run) => run.step("slow", () => sleep(10_000).then(() => 7)));
  await run.get();
  for (const timeout of [100, 2500]) {
    const sinceMs = Date.now();
    const message = new RegExp(`within ${timeout} ms`);
    await assert.rejects(run.execute(null, { timeout }), { code: "deadline_exceeded", message });
    assert.ok(Date.now() - sinceMs < timeout + 100);
  }
  await assert.rejects(run.execute(null, { signal: AbortSignal.abort() }), { code: "aborted" });
  assert.equal(await run.result(), 7);
});
