// Changes of code while a run is in flight.
import assert from "node:assert/strict";
import { z } from "zod";
import { extendedScenario } from "../harness.ts";
import { Cluster, flow, once, queueOf, sleep, test, workflowOf } from "./fixture.ts";

/** Compiles a body from statements, so that its names are literals of its source. */
const bodyOf = (t, statements: string) =>
  new Function(
    "t",
    "sleep",
    `return async (_, run) => {
    const s = (name, ms = 0, options) => run.step(name, () => sleep(ms).then(t.effect(name)), options);
    const u = (name) => run.step(...t.undoable(name));
    const v = (name, value) => run.step(name, t.effect(name, value));
    ${statements.split(";").map((it) => `await ${it};`).join("")}
    await run.signal("go");
    await run.sleep("again", 100);
  }`,
  )(t, sleep);

/** A wrapper hides the body's source, as a bundler or a helper does. */
const wrappedOf = (t, statements: string) => {
  const body = bodyOf(t, statements);
  return (input, run) => body(input, run);
};

const safe = [
  ["adding", `u("a");u("b")`, `s("x");u("a");u("y");u("b");s("z")`, "abxyz"],
  ["reordering", `u("a");u("b");s("c")`, `s("c");u("b");s("x");u("a")`, "abcx"],
  ["removing", `s("a");run.sleep("p", 1);u("b")`, `u("b")`, "ab"],
  ["replacing with a new step", `s("a");u("b")`, `u("b");s("x", 0, { isNew: true })`, "abx"],
  ["parallelizing", `s("a");s("b")`, `Promise.all([s("x"), s("b"), s("a")])`, "abx"],
  ["serializing", `Promise.all([s("a", 50), s("b")])`, `s("a");s("b")`, "ba"],
  ["removing a parallel step", `Promise.all([s("a", 50), s("b")])`, `s("a")`, "ba"],
  ["adding a named value", `run.now();s("a")`, `run.now("n");run.now();s("a")`, "a"],
  ["adding a wait", `u("a")`, `run.sleep("p", 9000);s("x");u("a")`, "ax"],
  [
    "adding, and moving behind a wait",
    `u("a")`,
    `s("x");run.signal("count", { timeout: 1 });u("a")`,
    "ax",
  ],
  [
    "adding a step whose result is used",
    `s("a")`,
    `v("x", { ids: [1] }).then(({ ids }) => s("y" + ids.map(String)));s("a")`,
    "axy1",
  ],
  [
    "adding a guard",
    `s("a")`,
    `v("x", false).then((isFraud) => isFraud && Promise.reject());s("a")`,
    "ax",
  ],
  [
    "adding to the winner of a race",
    `Promise.race([v("a", 1), s("b", 50)]).then((it) => s("won" + it))`,
    `Promise.race([s("x", 99).then(() => v("a", 1)), s("b")]).then((it) => s("won" + it))`,
    "awon1bx",
  ],
  [
    "a declared rename",
    `s("a");s("b")`,
    `s("x");s("c", 0, { renamedFrom: ["z", "a"] });s("b")`,
    "abx",
  ],
];
for (const [what, before, after, effects] of safe) {
  for (const compile of [bodyOf, wrappedOf]) {
    test(`${what} is safe${compile === wrappedOf ? " in a wrapped body" : ""}`, async (t) => {
      await t.start(compile(t, before));
      await t.sim.run(1000);
      await t.restart(compile(t, after));
      await t.run.signal("go", 1);
      await t.until("completed");
      assert.equal(t.ran.join(""), effects);
    });
  }
}

test("an addition that no placeholder passes is safe while the stored names are literals", async (t) => {
  await t.start(bodyOf(t, `s("a")`));
  await t.sim.run(1000);
  await t.restart(bodyOf(t, `v("x", "ok").then((it) => it === "ok" && s("a"))`));
  await t.run.signal("go", 1);
  await t.until("completed");
  assert.deepEqual(t.ran, ["a", "x"]);
});

test("a step may be added once a run has gone on without a removed one", async (t) => {
  await t.start(wrappedOf(t, `s("a");run.signal("count")`));
  await t.sim.run(1000);
  await t.restart(wrappedOf(t, `run.signal("count");s("b")`));
  await t.run.signal("count", 1);
  await t.sim.run(1000);
  await t.restart(wrappedOf(t, `s("x");run.signal("count");s("b")`));
  await t.run.signal("go", 1);
  await t.until("completed");
  assert.deepEqual(t.ran, ["a", "b", "x"]);
});

test("a declared rename keeps the result, the idempotency key and the undo", async (t) => {
  const keys = [];
  const undo = (result) => t.ran.push(result);
  const bodyWith = (prefix, optionsOf) => async (_, run) => {
    await run.step(`${prefix}reserve`, () => prefix, { undo, ...optionsOf("old reserve") });
    await run.step(`${prefix}pay`, ({ idempotencyKey, attempt }) => {
      keys.push(idempotencyKey);
      return attempt === 1 && new Promise(() => {});
    }, optionsOf("old pay"));
    throw new Error("sold out");
  };
  await t.start(bodyWith("old ", () => ({})));
  await t.sim.run(1000);
  await t.restart(bodyWith("new ", (renamedFrom) => ({ renamedFrom })));
  await t.until("failed");
  assert.deepEqual([keys, t.ran], [[keys[0], keys[0]], ["old "]]);
});

test("one trial serves all additions to a long run, and none follows them", async (t) => {
  let executions = 0;
  const bodyWith = (isAudited) => async (_, run) => {
    executions++;
    for (let at = 0; at < 200; at++) {
      if (isAudited) await run.step(`audit ${at}`, () => {});
      await run.step(`mail ${at}`, t.effect("mail"));
      if (at === 99) await run.signal("go");
    }
  };
  await t.start(bodyWith(false));
  await t.until("waiting");
  await t.restart(bodyWith(true));
  executions = 0;
  await t.run.signal("go", 1);
  await t.until("completed");
  assert.deepEqual([executions, t.ran.length], [2, 200]);
});

for (const method of ["transaction", "job", "child"]) {
  test(`a renamed ${method} blocks the run until the rename is declared`, async (t) => {
    const jobs = queueOf();
    const child = workflowOf({}, "child");
    const args = { transaction: [t.effect("paid")], job: [jobs, 0], child: [child, 0] }[method];
    const deploy = (name, options?) => (node) => {
      node.work(jobs, t.effect("paid"));
      node.host(child, (_, run) => run.step("pay", t.effect("paid")));
      node.host(flow, async (_, run) => {
        await run[method](name, ...args, options);
        await run.signal("go");
      });
    };
    deploy("pay")(t.node);
    await t.run.start(null);
    await t.sim.run(10_000);
    t.program = deploy("charge");
    await t.restart();
    await t.run.signal("go", 1);
    assert.match((await t.until("blocked")).reason, /renamedFrom: "pay".*isNew: true/);
    t.program = deploy("charge", { renamedFrom: "pay" });
    await t.restart();
    await t.until("completed");
    assert.deepEqual(t.ran, ["paid"]);
  });
}

const unsafe = [
  [`s("a");String("a")`, `s("b");String("a")`, /"a" seems to be renamed to "b"/],
  [`u("a");s("b")`, `s("b")`, /"a" has an undo, but was removed or renamed/],
  [`u("a")`, `u("b")`, /"a" has an undo, but was removed or renamed/],
  [`u("a" + 1)`, `0`, /"a1" has an undo, but was removed or renamed/],
  [`s("a")`, `s("b")`, /"a" seems to be renamed to "b"/],
  [`u("a")`, `s("a")`, /"a" has lost its undo/],
  [`s("a")`, `run.sleep("a", 1)`, /"a" was run.step, and is now run.sleep/],
  [`s("a")`, `(await s("a")).field`, /now throws before.*field/],
  [`s("a");run.now()`, `run.now();s("a");run.now()`, /run.now.. without a name was added/],
  [`run.now();s("a");run.now()`, `s("a");run.now()`, /run.now.. was removed/],
  [`s("a");u("b")`, `u("b");s("x")`, /"a" seems to be renamed to "x"/],
  [`s("a" + 1)`, `s("b" + 1)`, /"a1" seems to be renamed to "b1"/],
  [`((n) => s(n))("a")`, `((n) => s("v2 " + n))("a")`, /"a" seems to be renamed to "v2 a"/],
  [`s("a")`, `run.sleep("p", 9000);s("b")`, /"a" seems to be renamed to "b"/],
  [`Promise.all([s("a", 50), s("c")])`, `Promise.all([s("b"), s("c")])`, /"a" seems to be renamed/],
  [`Promise.all([s("a"), s("c", 50)])`, `Promise.all([s("b"), s("c")])`, /"a" seems to be renamed/],
  [
    `Promise.all([0, 1].map((n) => s("a" + n)))`,
    `Promise.all([1, 2].map((n) => s("a" + n)))`,
    /"a0" seems/,
  ],
  [`s("a")`, `s("b", 0, { renamedFrom: "a" });s("a")`, /another that is renamed from it/],
  [
    `Promise.race([s("a"), s("b", 50)])`,
    `Promise.race([run.signal("count").then(() => s("a")), s("b")])`,
    /"a" ended before the parallel step "b"/,
  ],
];
for (const [before, after, reason] of unsafe) {
  test(`${before} to ${after} blocks the run until it is rolled back`, async (t) => {
    await t.start(bodyOf(t, before));
    await t.sim.run(1000);
    const effects = [...t.ran];
    await t.restart(bodyOf(t, after));
    await t.run.signal("go", 1);
    assert.match((await t.until("blocked")).reason, reason);
    assert.match(t.cluster.reasons, /"flow" are blocked/);
    await t.restart(bodyOf(t, before));
    await t.until("completed");
    assert.deepEqual(t.ran, effects);
  });
}

test("a rename behind an added step blocks when the real result leads to it", async (t) => {
  await t.start(wrappedOf(t, `s("a")`));
  await t.sim.run(1000);
  await t.restart(wrappedOf(t, `v("x", false).then((isOld) => s(isOld ? "a" : "b"))`));
  await t.run.signal("go", 1);
  assert.match((await t.until("blocked")).reason, /"a" seems to be renamed to "b"/);
  assert.deepEqual(t.ran, ["a", "x"]);
});

test("a rename behind a step that an operator retries blocks", async (t) => {
  await t.start(async (_, run) => {
    const cause = await run.step("mail", () => assert.fail(), { attempts: 1 }).catch((it) => it);
    await run.step("pay", t.effect("pay"));
    throw cause;
  });
  await t.until("failed");
  await t.restart(async (_, run) => {
    await run.step("mail", () => {});
    await run.step("charge", t.effect("charge"));
  });
  await t.run.retry();
  assert.match((await t.until("blocked")).reason, /"pay" seems to be renamed to "charge"/);
});

test("a trial passes placeholders on to a status, a child and a wait", async (t) => {
  const shown = workflowOf({ status: z.int() });
  const child = workflowOf({}, "child");
  const deploy = (hasRate) => (node) => {
    node.host(child, () => {});
    node.host(shown, async (_, run) => {
      const rate = hasRate ? await run.step(`rate ${run.id}`, t.effect("rate", 5)) : 1;
      run.setStatus(rate);
      await run.sleep(`pause ${run.id}`, rate);
      await run.child(`pay ${run.id}`, child, { rate });
      await run.receive(["go"]);
    });
  };
  deploy(false)(t.node);
  await t.run.start(null);
  await t.sim.run(10_000);
  t.program = deploy(true);
  await t.restart();
  await t.run.signal("go", 1);
  await t.until("completed");
  assert.deepEqual(t.ran, ["rate"]);
});

test("a trial ends although the body loops on its placeholders", async (t) => {
  await t.start((_, run) => run.step("pay", () => {}).then(() => run.signal("go")));
  await t.sim.run(1000);
  await t.restart(async (_, run) => {
    for (let at = 0;; at++) {
      let page = await run.step(`page ${at}`, t.effect("page"));
      while (page?.next) page = page.next;
    }
  });
  await t.run.signal("go", 1);
  await t.until("blocked");
  assert.deepEqual(t.ran, []);
});

test("a cancelled run passes an added step to reach an undo", async (t) => {
  await t.start(bodyOf(t, `u("a")`));
  await t.sim.run(1000);
  await t.restart(bodyOf(t, `u("x");u("a");u("y")`));
  await t.run.cancel();
  await t.until("cancelled");
  assert.deepEqual(t.ran, ["a", "x", "-x", "-a"]);
});

const v2 = workflowOf({ version: 2 });
const returning =
  (version) => async (_, run) => (await run.signal("go", { timeout: "60s" }), version);

test("a run waits for its version, which can be hosted beside the next", async (t) => {
  await t.start(returning(1));
  t.program = (node) => node.host(v2, returning(2));
  await t.restart();
  assert.match(t.cluster.reasons, /need version 1/);
  const late = await t.node.workflow(flow, "late").start(0);
  await t.until("blocked");
  t.node.host(flow, returning(1));
  assert.deepEqual([await t.run.result(), await late.result()], [1, 2]);
  assert.throws(() => t.node.host(flow, returning(1)), { code: "duplicate_handler" });
});

extendedScenario(
  "shards move to the only host of a new version, and wait for running steps",
  once,
  async (sim) => {
    let attempts = 0;
    const slow = (_, run) => run.step("slow", () => (attempts++, sleep(4000)), { attempts: 1 });
    const { node, hosts } = await Cluster.start(sim, "abc", (node) => node.host(flow, slow));
    const startAll = (it) =>
      Promise.all(
        Array.from({ length: 24 }, (_, at) =>
          node.workflow(it, `${it.workflow.version}.${at}`).start(0)),
      );
    const old = await startAll(flow);
    hosts[2].value.host(v2, returning(2));
    const runs = await startAll(v2);
    await sim.stop("c");
    await sim.run(70_000);
    assert.ok((await node.workflows(v2).status()).counts.blocked > 0);
    hosts[1].value.host(v2, returning(2));
    for (const it of runs) assert.equal(await it.result(), 2);
    for (const it of old) await it.result();
    assert.equal(attempts, 24);
  },
);
