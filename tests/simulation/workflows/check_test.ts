// `checkWorkflows` predicts from a backup what new code does to the runs in flight.
import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { backups } from "../../../plugin.ts";
import { unfinishedRuns } from "../../../plugins/data/workflows/check/backup_runs.ts";
import { simulate } from "../../../simulation.ts";
import { checkWorkflows } from "../../../testing.ts";
import { Cluster, flow, workflowOf } from "./fixture.ts";

const runCount = 60;
const effects = [];
const effect = () => effects.push("effect");
const undo = effect;

/** Returns a body that runs `first`, and then as many steps as its input says. */
const bodyOf = (first) => async (count, run) => {
  await first(run);
  for (let at = 0; at < count; at++) await run.step(`mail ${at}`, effect);
  await run.signal("go");
  await run.step("ship", effect);
};
const pay = (run) => run.step("pay", () => 5, { undo });

const { value: file } = await simulate({ seed: 1, runs: 1, stopNodes: false }, async (sim) => {
  const other = workflowOf({}, "other");
  const { node } = await Cluster.start(sim, "a", (node) => {
    node.host(flow, bodyOf(pay));
    node.host(other, bodyOf(pay));
  });
  for (let at = 0; at < runCount; at++) await node.workflow(flow, `r/${at}`).start(at % 15);
  await node.workflow(other, "o").start(0);
  const finished = await node.workflow(flow, "finished").start(1);
  await finished.signal("go", 1);
  await sim.run(5000);
  return await Array.fromAsync(node.get(backups).take());
});

const check = (first, definition = flow) =>
  Array.fromAsync(checkWorkflows(() => file, [[definition, bodyOf(first)]]));
const charge = (options?) => (run) => run.step("charge", effect, { undo, ...options });
const fraud = (run, options?) => run.step("fraud", effect, options);

const findings = {
  "a rename": [charge(), "blocks", /renamedFrom: "pay"/],
  "a rename behind a wait": [
    (run) => run.sleep("p", 1).then(() => charge()(run)),
    "blocks",
    /"pay"/,
  ],
  "a rename behind a new step": [
    (run) => fraud(run, { isNew: true }).then(() => charge()(run)),
    "blocks",
    /"pay"/,
  ],
  "a removed undo": [() => {}, "blocks", /"pay" has an undo/],
  "another shape": [async (run) => (await pay(run)).a.b, "blocks", /now throws/],
  "a missing version": [pay, "blocks", /no version 1/, workflowOf({ version: 2 })],
  "added steps": [
    (run) => fraud(run).then(() => pay(run)).then(() => run.step("log", effect)),
    "runsNewStep",
    /would run "fraud", "log"$/,
  ],
};
for (const [name, [first, outcome, reason, definition]] of Object.entries(findings)) {
  Deno.test(`it lists each unfinished run for ${name}, and runs no step`, async () => {
    effects.length = 0;
    const found = await check(first, definition);
    assert.equal(new Set(found.map((it) => it.id)).size, runCount);
    assert.equal(found.length, runCount);
    for (const it of found) {
      assert.deepEqual([it.workflow, it.version, it.outcome], ["flow", 1, outcome]);
      assert.match(it.reason, reason);
    }
    assert.deepEqual(effects, []);
  });
}

Deno.test("it lists nothing for the same code, or for a declared rename", async () => {
  assert.deepEqual(await check(pay), []);
  assert.deepEqual(await check(charge({ renamedFrom: "pay" })), []);
});

Deno.test("a bug behind the last stored step fails a run, or blocks it", async () => {
  const body = (count, run) =>
    bodyOf(pay)(count, { ...run, signal: () => (run.signal("go"), run.a.b) });
  for (const [blockOnBugs, outcome] of [[false, "fails"], [true, "blocks"]]) {
    const code = [[workflowOf({ blockOnBugs }), body]];
    const found = await Array.fromAsync(checkWorkflows(() => file, code));
    assert.deepEqual(new Set(found.map((it) => it.outcome)), new Set([outcome]));
  }
});

Deno.test("it finds a random number, and a typo in a branch that nothing awaits", async () => {
  const random = await check((run) => (Math.random(), pay(run)));
  assert.equal(random.filter((it) => /use run.random/.test(it.reason)).length, runCount);
  const body = async (_, run) => {
    await pay(run);
    Promise.resolve().then(() => run.a.b);
  };
  const found = await Array.fromAsync(checkWorkflows(() => file, [[flow, body]]));
  assert.equal(found.filter((it) => /a branch failed/.test(it.reason)).length, runCount);
});

Deno.test("runs that do not fit into memory are read in further passes", async () => {
  let passes = 0;
  const backup = { name: "backup", open: () => (passes++, file) };
  const runs = await Array.fromAsync(unfinishedRuns(createHost(), backup, new Set(["flow"]), 1000));
  const counts = new Map(runs.map((it) => [it.record.id, it.steps.map((step) => step.index)]));
  assert.deepEqual([runs.length, counts.size], [runCount, runCount]);
  for (let at = 0; at < runCount; at++) {
    assert.deepEqual(counts.get(`r/${at}`), [...Array(at % 15 + 2).keys()]);
  }
  assert.ok(passes > 1);
});

Deno.test("it refuses bad arguments and a truncated backup", async () => {
  const code = [[flow, bodyOf(pay)]];
  const refuses = (backup, code, expected) =>
    assert.rejects(Array.fromAsync(checkWorkflows(backup, code)), { code: expected });
  await refuses(file, code, "invalid_argument");
  await refuses(() => file, code[0], "invalid_argument");
  await refuses(() => file, [...code, ...code], "invalid_argument");
  await refuses(() => file.slice(0, -1), code, "corrupted");
});
