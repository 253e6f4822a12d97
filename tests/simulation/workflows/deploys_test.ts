// Changes of code while a run is in flight.
import assert from "node:assert/strict";
import { scenario } from "../harness.ts";
import { Cluster, flow, once, sleep, test, workflowOf } from "./fixture.ts";

/** Compiles a body from statements, so that its names are literals of its source. */
const bodyOf = (t, statements: string) =>
  new Function(
    "t",
    "sleep",
    `return async (_, run) => {
    const s = (name, ms = 0) => run.step(name, () => sleep(ms).then(t.effect(name)));
    const u = (name) => run.step(...t.undoable(name));
    ${statements.split(";").map((it) => `await ${it};`).join("")}
    await run.signal("go");
    await run.sleep("again", 100);
  }`,
  )(t, sleep);

const safe = [
  ["adding", `u("a");u("b")`, `s("x");u("a");u("y");u("b");s("z")`, "abxyz"],
  ["reordering", `u("a");u("b");s("c")`, `s("c");u("b");s("x");u("a")`, "abcx"],
  ["removing", `s("a");run.sleep("p", 1);u("b")`, `u("b");s("x")`, "abx"],
  ["parallelizing", `s("a");s("b")`, `Promise.all([s("x"), s("b"), s("a")])`, "abx"],
  ["adding a named value", `run.now();s("a")`, `run.now("n");run.now();s("a")`, "a"],
];
for (const [what, before, after, effects] of safe) {
  test(`${what} is safe`, async (t) => {
    await t.start(bodyOf(t, before));
    await t.sim.run(1000);
    await t.restart(bodyOf(t, after));
    await t.run.signal("go", 1);
    await t.until("completed");
    assert.equal(t.ran.join(""), effects);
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
  [
    `Promise.race([s("a"), s("b", 50)])`,
    `Promise.race([s("x").then(() => s("a")), s("b")])`,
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

scenario(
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
