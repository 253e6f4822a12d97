// Steps, waits and limits.
import assert from "node:assert/strict";
import { z } from "zod";
import { workflowLimits } from "../../../core/contracts/workflows.ts";
import { NonRetryableError } from "../../../mod.ts";
import { sessions } from "../../../plugin.ts";
import { workflowType } from "../../../plugins/data/workflows/requests/wire.ts";
import { hostOrders, order } from "../queues/fixture.ts";
import { flow, queueOf, sleep, test, throwing, workflowOf } from "./fixture.ts";
import { restartPlugins } from "../../harness/reload.ts";

test("a run starts once, and its finished steps do not run again after a crash", async (t) => {
  const started = await t.start(async (_, run) => {
    const a = await run.step("a", t.effect("a", new Map([[1, 2n]])));
    return [a, await run.signal("go"), await run.step("b", t.effect("b"))];
  });
  assert.equal(started.duplicate, false);
  assert.equal((await t.run.start(1)).duplicate, true);
  await t.until("waiting");
  await t.restart();
  await t.run.signal("go", 5);
  assert.deepEqual(await t.run.result(), [new Map([[1, 2n]]), 5, undefined]);
  assert.deepEqual(t.ran, ["a", "b"]);
  await assert.rejects(t.run.signal("go", 1), { code: "conflict" });
});

test("attempts share one key across errors, timeouts and crashes", async (t) => {
  const keys = [];
  await t.start(async (_, run) => {
    await run.step("a", async ({ attempt, idempotencyKey, signal }) => {
      keys.push(idempotencyKey);
      if (attempt === 1) throw new Error("refused");
      if (attempt < 4) await sleep(1e6, signal);
    }, { timeout: "5s" });
    return run.step("b", (it) => it.idempotencyKey);
  });
  await t.sim.until(() => keys.length === 3);
  await t.restart();
  assert.notEqual(await t.run.result(), keys[0]);
  assert.deepEqual([keys.length, new Set(keys).size], [4, 1]);
  const [{ failures }] = (await t.run.get()).steps;
  assert.match(failures.map((it) => it.reason).join(), /refused.*timeout of 5000 ms.*interrupted/);
});

test("each replay sees the same order, values and errors", async (t) => {
  const views = [];
  await t.start(async (_, run) => {
    const seen = [];
    await Promise.all(Array.from({ length: 8 }, async (_, at) => {
      const value = await run.step(`s${at}`, async () => {
        await sleep(at * 13 % 20);
        if (at % 3 === 0) throw Object.assign(new NonRetryableError("no"), { status: 402, f() {} });
        return -0;
      }).catch((error) => [error.message, error.status, error.f]);
      for (let hops = at * 7; hops > 0; hops--) await null;
      seen.push([at, value, run.now(), run.random()]);
      seen.push(
        await Promise.race([
          run.sleep(`t${at}`, 10),
          run.step(`r${at}`, () => sleep(at * 3).then(() => at)),
        ]),
      );
    }));
    views.push(seen);
    for (const name of "xyz") await run.sleep(name, "1s");
  });
  await t.run.result();
  assert.ok(views.length >= 4);
  for (const it of views) assert.deepEqual(it, views[0]);
  assert.deepEqual(views[0].find((it) => it?.[0] === 0)[1], ["no", 402, undefined]);
});

test("signals are validated, kept in order and deduplicated, and time out", async (t) => {
  await t.start(async (_, run) => {
    await run.sleep("first", "10s");
    const all = [];
    for (let it; (it = await run.signal("count", { timeout: "1s" }));) all.push(it);
    return all;
  });
  await assert.rejects(t.run.signal("count", "x"), /the signal "count" is invalid/);
  await assert.rejects(t.run.signal("cuont", 1), /no signal "cuont".*count/);
  await assert.rejects(t.node.workflow(flow, "other").signal("go", 1), { code: "not_found" });
  for (const it of [1, 2, 2, 3]) await t.run.signal("count", it, { idempotencyKey: `${it}` });
  await assert.rejects(t.run.result({ timeout: 100 }), { code: "deadline_exceeded" });
  assert.deepEqual(await t.run.result(), [1, 2, 3]);
});

test("children, jobs and transactions return their results", async (t) => {
  const [child, jobs] = [workflowOf({ input: z.int() }, "child"), queueOf()];
  await t.start(async (_, run) => {
    await run.signal("go");
    return await Promise.all([
      run.child("c", child, 2, { id: "kid" }),
      run.child("bad", child, 1, { id: "taken" }).catch((it) => it.code),
      run.job("j", jobs, 3),
      run.transaction("t", async (tx) => (await tx.session(order, "o").place({ input: 0 }), 7)),
    ]);
  }, (node) => {
    node.host(child, async (input, run) => input * await run.signal("count"));
    node.work(jobs, (it) => it * 10);
    hostOrders(node, jobs);
  });
  await t.node.workflow(child, "taken").start(1);
  await t.run.signal("go", null);
  await t.until("waiting");
  await t.restart();
  await t.node.workflow(child, "kid").signal("count", 4);
  assert.deepEqual(await t.run.result(), [8, "already_exists", 30, 7]);
  assert.equal(await t.node.session(order, "o").count(), 1);
});

test("a parent waits for a child that no node hosts, and health says so", async (t) => {
  const child = workflowOf({}, "child");
  await t.start((_, run) => run.child("c", child, 1));
  await t.sim.until(() => /a run of .* waits for "child"/.test(t.cluster.reasons));
  t.node.host(child, () => 2);
  assert.equal(await t.run.result(), 2);
  await t.sim.until(() => !t.cluster.reasons.includes("waits for"));
});

test("a run continues as a new one with its signals, and leaves no rows behind", async (t) => {
  const brief = workflowOf({ keep: "1m" });
  const keys = new Set();
  t.node.host(brief, async (sum, run) => {
    const next = await run.signal("count");
    for (let at = 0; at < 60; at++) {
      await run.step(`${at}`, (it) => void keys.add(it.idempotencyKey));
    }
    await run.transaction("t", () => 1);
    return next === 0 ? sum : run.continueAsNew(sum + next);
  });
  await t.run.start(0);
  for (const it of [1, 2, 3, 0, 9]) await t.run.signal("count", it);
  assert.equal(await t.run.result(), 6);
  assert.equal(keys.size, 240);
  await t.sim.run(125_000);
  assert.equal(await t.run.get(), undefined);
  assert.equal(await t.node.get(sessions).collection(workflowType("flow")).count(), 1);
  assert.equal((await t.run.start(0)).duplicate, false);
});

test("a long run is not replayed at each wait, and its timeline has all steps", async (t) => {
  let replays = 0;
  await t.start(async (_, run) => {
    replays++;
    for (let at = 0; at < 1200; at++) await run.sleep(`${at}`, 5);
  });
  await t.run.result();
  assert.ok(replays <= 50, `${replays}`);
  assert.equal((await t.run.get()).steps.length, 1200);
});

test("runs are listed and counted by state", async (t) => {
  t.node.host(flow, (waits, run) => waits ? run.signal("go") : 0);
  const ids = Array.from({ length: 500 }, (_, at) => `a/"\n😀${at}`);
  await Promise.all(ids.map((id, at) => t.node.workflow(flow, id).start(at >= 50)));
  await t.sim.run(1000);
  const runs = t.node.workflows(flow);
  const listed = await Array.fromAsync(runs.list("waiting"), (it) => it.id);
  assert.deepEqual(listed.sort(), ids.slice(50).sort());
  const { counts, versions } = await runs.status();
  assert.deepEqual([counts.waiting, counts.completed, versions], [450, 50, { 1: 450 }]);
});

test("a branch that fails before it is awaited does not end the process", async (t) => {
  await t.start(async (_, run) => {
    const branch = (async () => await run.step("a", throwing(new NonRetryableError("no"))))();
    await run.sleep("pause", "1s");
    return branch.catch((it) => it.message);
  });
  assert.equal(await t.run.result(), "no");
});

test("a stop lets a running step finish, and a reload ends no wait", async (t) => {
  await t.start(async (_, run) => {
    await run.step("a", () => sleep(3000).then(t.effect("a")), { attempts: 1 });
    return run.signal("go");
  });
  await t.sim.run(100);
  await t.sim.stop("a");
  await t.sim.restart("a");
  const result = t.run.result();
  await t.sim.run(5000);
  const before = t.node.get(sessions);
  await restartPlugins(t.node);
  assert.notEqual(t.node.get(sessions), before);
  await t.run.signal("go", 1);
  assert.deepEqual([await result, t.ran], [1, ["a"]]);
});

test("a body that awaits something else beside a signal is blocked", async (t) => {
  await t.start(async (_, run) => {
    void run.signal("go").then(() => {});
    await sleep(100);
    await run.step("a", () => {});
  });
  assert.match((await t.until("blocked")).reason, /after awaiting something else/);
});

const large = new Uint8Array(250_000);
const mistakes = {
  'name "a" is used twice': async (run) => {
    for (;;) await run.step("a", () => {}).catch(() => {});
  },
  "waits for something else": () => sleep(10),
  "run.step was called inside a step": (run) => run.step("a", () => run.step("b", () => {})),
  'result of the step "a" has 300005 bytes': (run) => run.step("a", () => new Uint8Array(300_000)),
  'result of the step "a" cannot be stored': (run) => run.step("a", () => new URL("a:b")),
  'run.step."a".*retries': (run) => run.step("a", () => {}, { retries: 1 }),
  'run.sleep."3d".: the second argument': (run) => run.sleep("3d"),
  "must be a list of signals": (run) => run.receive("go"),
  [`"@now#25001" exceeds the limit of ${workflowLimits.steps}`](run) {
    for (;;) run.now();
  },
  'results before the step "last"': async (run) => {
    await Promise.all(Array.from({ length: 140 }, (_, at) => run.step(`${at}`, () => large)));
    await run.step("last", () => {});
  },
};
for (const [message, body] of Object.entries(mistakes)) {
  // The error of a step is thrown into the body, which passes it on.
  const state = /result of the step/.test(message) ? "failed" : "blocked";
  test(`a run with a mistake is ${state}: ${message}`, async (t) => {
    await t.start((_, run) => body(run));
    await t.sim.run(5000); // A shard that is busy with large results refuses a read.
    assert.match((await t.until(state)).reason, new RegExp(message));
  });
}

for (const [keepFailed, state] of [[undefined, "failed"], ["1d", undefined]]) {
  test(`after 30 days, a failed run is ${state} if keepFailed is ${keepFailed}`, async (t) => {
    t.node.host(workflowOf({ keep: "1m", keepFailed }), () => Promise.reject(new Error("503")));
    await t.run.start(null);
    await t.until("failed");
    t.sim.clock("a").step(30 * 86_400_000);
    await t.sim.run(125_000);
    assert.equal((await t.run.get())?.state, state);
  });
}
