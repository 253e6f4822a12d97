// Failure, cancellation, and what an operator can do.
import assert from "node:assert/strict";
import { NonRetryableError } from "../../../mod.ts";
import { queueOf, sleep, test, throwing, workflowOf } from "./fixture.ts";

const refuse = throwing(new NonRetryableError("refused"));

test("a failed run waits for its running step, also across a crash, and undoes in reverse", async (t) => {
  await t.start(async (_, run) => {
    await run.step(...t.undoable("a"));
    await run.transaction(...t.undoable("b"));
    await Promise.all([
      run.step("slow", () => sleep(3000).then(() => "id"), { undo: (it) => t.ran.push(`-${it}`) }),
      run.step("bad", refuse, { undo: t.effect("-bad") }),
      run.sleep("long", "1d"),
    ]);
  });
  await t.sim.run(1000);
  await t.restart();
  await assert.rejects(t.run.result(), {
    code: "run_failed",
    message: /step "bad" failed: refused/,
  });
  assert.deepEqual(t.ran, ["a", "b", "-id", "-b", "-a"]);
});

test("a cancellation reaches children and waiting jobs, and starts no step", async (t) => {
  const [child, jobs] = [workflowOf({}, "child"), queueOf()];
  await t.start(
    async (_, run) => {
      await run.step(...t.undoable("a"));
      await Promise.allSettled([run.child("c", child, 0), run.job("j", jobs, 0)]);
      await run.step(...t.undoable("never"));
    },
    (node) =>
      node.host(child, async (_, run) => (await run.step(...t.undoable("c")), run.signal("go"))),
  );
  await t.sim.run(5000);
  assert.deepEqual([await t.run.cancel(), await t.run.cancel()], [true, false]);
  await assert.rejects(t.run.result(), { code: "cancelled" });
  assert.deepEqual(t.ran, ["a", "c", "-c", "-a"]);
  assert.equal((await t.node.queue(jobs).status()).counts.cancelled, 1);
});

test("a retry repeats the failed and the undone steps, and nothing else", async (t) => {
  const [child, jobs, keys] = [workflowOf({}, "child"), queueOf(), new Set()];
  let broken = 3;
  const needs = (level) => () => broken >= level ? refuse() : level;
  await t.start(async (_, run) => {
    await run.step("handled", () => (t.ran.push("handled"), refuse())).catch(() => {});
    await run.step("mail", t.effect("mail"));
    await run.step("charge", (it) => void keys.add(it.idempotencyKey), { undo() {} });
    return [
      await run.step("s", needs(3), { undo() {} }),
      await run.job("j", jobs, 0, { undo() {} }),
      await run.child("c", child, 0),
    ];
  }, (node) => {
    node.work(jobs, needs(2));
    node.host(
      child,
      async (_, run) => (await run.step("c", t.effect("c")), run.step("d", needs(1))),
    );
  });
  while (broken > 0) {
    await assert.rejects(t.run.result(), { code: "run_failed" });
    broken--;
    assert.equal(await t.run.retry(), true);
  }
  assert.deepEqual(await t.run.result(), [3, 2, 1]);
  assert.deepEqual([t.ran, keys.size, await t.run.retry()], [["handled", "mail", "c"], 4, false]);
});

for (const action of ["retry", "skip"]) {
  test(`a run whose undo keeps failing is stuck until a ${action}`, async (t) => {
    let undo = throwing(new Error("down"));
    await t.start(async (_, run) => {
      await run.step(...t.undoable("a"));
      await run.step("b", () => {}, { undo: () => undo(), attempts: 2, backoff: 1 });
      throw new Error("no");
    });
    await assert.rejects(t.run.result(), {
      code: "run_stuck",
      message: /undo of the step "b".*down/,
    });
    await t.restart();
    assert.match(t.cluster.reasons, /"flow" are stuck/);
    undo = t.effect("-b");
    await t.run[action]();
    await assert.rejects(t.run.result(), { code: "run_failed" });
    assert.deepEqual(t.ran, action === "retry" ? ["a", "-b", "-a"] : ["a", "-a"]);
    assert.doesNotMatch(t.cluster.reasons, /stuck/);
  });

  for (const undo of [undefined, () => {}]) {
    test(`a step of unknown outcome ${undo ? "with" : "without"} an undo waits for a ${action}`, async (t) => {
      const keys = [];
      await t.start(async (_, run) => {
        await run.step(...t.undoable("a"));
        await run.step("b", (it) => (keys.push(it.idempotencyKey), sleep(1000)), {
          attempts: 1,
          undo,
        });
      });
      await t.sim.until(() => keys.length > 0);
      await t.restart();
      assert.match((await t.until("stuck")).reason, /"b" may or may not have taken effect/);
      await t.run[action]();
      await t.until(action === "retry" ? "completed" : "failed");
      assert.deepEqual(
        [t.ran, keys],
        action === "retry" ? [["a"], [keys[0], keys[0]]] : [["a", "-a"], [keys[0]]],
      );
    });
  }
}

test("a forced cancellation aborts the running step and undoes nothing", async (t) => {
  await t.start(async (_, run) => {
    await run.step(...t.undoable("a"));
    await run.step("b", ({ signal }) => sleep(1e7, signal).catch(t.effect("aborted")));
  });
  await t.sim.run(1000);
  await t.run.cancel({ force: true });
  assert.equal((await t.until("cancelled")).steps[1].state, "abandoned");
  assert.deepEqual(t.ran, ["a", "aborted"]);
});

test("a job that has timed out may have taken effect", async (t) => {
  const jobs = queueOf({ attempts: 1, timeout: 100 });
  await t.start(
    (_, run) => run.job("j", jobs, 0, { undo() {} }),
    (node) => node.work(jobs, (_, { signal }) => sleep(5000, signal)),
  );
  await assert.rejects(t.run.result(), { code: "run_stuck" });
});
