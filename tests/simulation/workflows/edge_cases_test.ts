// Races, odd values, clock jumps, and cancellations and retries at awkward moments.
import assert from "node:assert/strict";
import { NonRetryableError } from "../../../mod.ts";
import { queueOf, sleep, test, throwing, workflowOf } from "./fixture.ts";

const child = workflowOf({}, "child");
const refuse = throwing(new NonRetryableError("refused"));
const soon = { timeout: "2m" };
const dayMs = 86_400_000;

test("nested parallel branches replay in their original order", async (t) => {
  await t.start(async (_, run) => {
    let count = 0;
    const step = async (label, ms) => {
      const work = () => sleep(ms).then(t.effect(label, label));
      assert.equal(await run.step(`${count++}`, work), label);
    };
    await Promise.all([30, 7].map(async (ms) => {
      await Promise.all([3, 1, 2].map(async (at) => {
        await step(`first ${ms} ${at}`, ms * at);
        await step(`second ${ms} ${at}`, 100 - ms);
      }));
      await step(`last ${ms}`, 0);
    }));
    await run.signal("go");
  });
  await t.until("waiting");
  await t.restart();
  await t.run.signal("go", 1);
  await t.run.result(soon);
  assert.equal(t.ran.length, 14);
});

test("the losers of a race run once, never win a replay and do not delay the end", async (t) => {
  await t.start(async (_, run) => {
    const winner = await Promise.race([
      run.signal("go", { timeout: "1d" }),
      run.sleep("deadline", "1d"),
      run.step("slow", () => sleep(3000).then(t.effect("slow", "slow"))),
      run.step("fast", t.effect("fast", "fast")),
    ]);
    await run.step("next", t.effect("next"));
    await run.sleep("pause", "10s");
    return winner;
  });
  assert.deepEqual([await t.run.result(soon), t.ran], ["fast", ["fast", "next", "slow"]]);
});

test("a signal right after the start arrives, and its timeout ends no later wait", async (t) => {
  await t.start(async (_, run) => {
    t.ran[0] = await run.signal("go", { timeout: "5s" });
    await run.signal("go");
    await run.step("once", throwing(new Error("down")), { attempts: 1 });
  });
  await t.run.signal("go", false);
  await t.sim.run(1000);
  assert.equal((await t.until("waiting")).wakesAt, undefined);
  await t.restart();
  await t.until("waiting");
  await t.run.signal("go", 1);
  await assert.rejects(t.run.result(soon), /"once" failed: down/);
  assert.deepEqual(t.ran, [false]);
});

test("signals arrive once while a run keeps continuing as new", async (t) => {
  await t.start(async (input, run) => {
    const next = await Promise.race([run.signal("count"), run.sleep("idle", 5)]);
    return next === 0 ? input : run.continueAsNew([input ?? [], next ?? []].flat());
  });
  const sent = Array.from({ length: 30 }, (_, at) => at + 1);
  for (const it of sent.flatMap((it) => [it, it])) {
    await t.run.signal("count", it, { idempotencyKey: `${it}` });
    await t.sim.run(it % 8);
  }
  await t.run.signal("count", 0);
  assert.deepEqual(await t.run.result(soon), sent);
});

test("a cancellation at any moment reaches a child that keeps continuing as new", async (t) => {
  const parent = workflowOf();
  t.node.host(parent, (_, run) => run.child("c", child, 0));
  t.node.host(child, (_, run) => (run.step("s", () => sleep(3)), run.continueAsNew(0)));
  for (let ms = 0; ms < 25; ms++) {
    const run = await t.node.workflow(parent, `${ms}`).start(0);
    await t.sim.run(ms);
    await run.cancel();
    await assert.rejects(run.result(soon), { code: "cancelled" });
  }
  await t.sim.run(1000);
  assert.deepEqual((await t.node.workflows(child).status()).versions, {});
});

test("a cancelled child fails its parent, and the parent's retry resumes it", async (t) => {
  await t.start(
    (_, run) => run.child("c", child, 0, { id: "own" }),
    (node) => node.host(child, (_, run) => run.signal("go")),
  );
  const own = t.node.workflow(child, "own");
  await t.until("waiting", own);
  await own.cancel();
  await assert.rejects(t.run.result(soon), { code: "run_failed", message: /"own".*cancelled/ });
  await t.run.retry();
  await t.until("waiting", own);
  await own.signal("go", 7);
  assert.equal(await t.run.result(soon), 7);
});

test("negative, fractional and past waits end at once", async (t) => {
  await t.start(async (_, run) => {
    for (const [at, until] of [-1, 0, 0.25, new Date(-1)].entries()) {
      await run.sleep(`${at}`, until);
      await run.signal("go", { timeout: until });
    }
  });
  await t.run.result({ timeout: "1s" });
});

test("a sleep beyond 32 bits keeps its time through a crash and clock jumps", async (t) => {
  await t.start((_, run) =>
    Promise.race([run.sleep("long", "400d"), run.sleep("longest", Number.MAX_SAFE_INTEGER)])
  );
  const { wakesAt } = await t.until("waiting");
  assert.ok(wakesAt);
  for (const days of [-10, 409]) {
    t.sim.clock("a").step(days * dayMs);
    await t.restart();
    await t.run.signal("go", "causes a replay");
    assert.deepEqual((await t.until("waiting")).wakesAt, wakesAt);
  }
  t.sim.clock("a").step(dayMs);
  await t.run.result(soon);
});

test("an attempt that outlives its timeout cannot change the step's result", async (t) => {
  const attempts = [
    throwing(new Error("down")),
    () => new Promise(() => {}),
    () => sleep(2500).then(refuse),
    () => sleep(1200).then(() => "late"),
    () => sleep(900).then(() => "last"),
  ];
  await t.start((_, run) =>
    run.step("s", (it) => attempts[it.attempt - 1](), { timeout: "1s", backoff: 0 })
  );
  assert.equal(await t.run.result(soon), "last");
});

test("a step or body may throw any value", async (t) => {
  const circular = new Error("circular");
  circular.cause = circular;
  const getter = Object.defineProperty(new Error("getter"), "code", { get: refuse });
  const large = new Error("😀".repeat(200_000));
  const values = [circular, getter, large, null, undefined, 1n, Symbol(), Object.create(null)];
  t.node.host(child, async (at, run) => {
    await run.step("s", throwing(values[at]), { attempts: 1 }).catch(throwing(values[at]));
  });
  for (const at of values.keys()) {
    const run = await t.node.workflow(child, `${at}`).start(at);
    await assert.rejects(run.result(soon), { code: "run_failed" });
  }
});

test("a recovered run replays a transaction's error, and starts another at once", async (t) => {
  await t.start(async (_, run) => {
    const error = await run.transaction("a", () => (t.ran.push("a"), refuse())).catch((it) => it);
    await run.step("interrupted", ({ attempt }) => attempt > 1 || sleep(dayMs));
    return run.transaction("b", () => error.message, { attempts: 1 });
  });
  await t.sim.run(1000);
  await t.restart();
  assert.deepEqual([await t.run.result(soon), t.ran], ["refused", ["a"]]);
});

test("a fan-out to children and jobs survives a crash, a cancellation and a retry", async (t) => {
  const [jobs, inputs] = [queueOf(), [...Array(200).keys()]];
  await t.start(
    (_, run) =>
      Promise.all(
        inputs.map((it) => it % 4 ? run.child(`${it}`, child, it) : run.job(`${it}`, jobs, it)),
      ),
    (node) => node.host(child, (input, run) => run.sleep("pause", "1m").then(() => input)),
  );
  await t.sim.run(5);
  await t.restart();
  await t.run.cancel();
  await t.until("cancelled");
  t.node.work(jobs, (it) => it);
  await t.run.retry();
  assert.deepEqual(await t.run.result(soon), inputs);
});
