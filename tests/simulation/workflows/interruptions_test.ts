// Planned stops and moves neither use up attempts nor hold up other work.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { extendedScenario } from "../harness.ts";
import { Cluster, once, queueOf, sleep, test, workflowOf } from "./fixture.ts";

const slow = ({ signal }) => sleep(60_000, signal);

async function restartThrice(t) {
  for (let count = 0; count < 3; count++) {
    await t.sim.run(5000);
    await t.sim.stop("a");
    await t.sim.restart("a");
  }
}

const jobs = queueOf({ attempts: 2 });
const kinds = {
  step: (run) => run.step("work", slow, { attempts: 2 }),
  transaction: (run) =>
    run.transaction("work", () => sleep(60_000), { attempts: 1, timeout: "2m" }),
  job: (run) => run.job("work", jobs, null),
};
for (const [kind, body] of Object.entries(kinds)) {
  test(`stops use up no attempt of a ${kind}`, async (t) => {
    await t.start((_, run) => body(run), (node) => node.work(jobs, (_, job) => slow(job)));
    await restartThrice(t);
    const { steps: [step] } = await t.until("completed");
    assert.equal(step.attempts, 1);
  });
}

test("stops use up no attempt of a timer", async (t) => {
  const call = { input: z.void(), output: z.void() };
  const methods = { arm: call, ring: { ...call, timeout: "2m" } };
  const alarm = defineSession("alarm", { version: 1, shards: 1, state: z.null(), methods });
  t.program = (node) =>
    node.host(alarm, {
      create: () => null,
      arm: (_, context) => context.setTimer("ring", { method: "ring", after: 1000, attempts: 1 }),
      ring: () => sleep(60_000).then(t.effect("ring")),
    });
  t.program(t.node);
  await t.node.session(alarm, "s").arm();
  await restartThrice(t);
  await t.sim.until(() => t.ran.length > 0, 120_000);
});

test("a step with one attempt does not run again after a stop", async (t) => {
  await t.start((_, run) =>
    run.step("work", (it) => (t.ran.push("work"), slow(it)), { attempts: 1 })
  );
  await restartThrice(t);
  await t.until("failed");
  assert.deepEqual(t.ran, ["work"]);
});

test("crashes use up attempts", async (t) => {
  await t.start((_, run) => kinds.step(run));
  await t.sim.run(1000);
  await t.restart();
  await t.restart();
  await t.until("failed");
});

extendedScenario(
  "a slow step holds up the runs of neither version in a deploy",
  once,
  async (sim) => {
    const [v1, v2] = [1, 2].map((version) => workflowOf({ version, shards: 2 }));
    const body = (ms, run) => run.step("ask", () => sleep(ms), { attempts: 2 });
    const { hosts: [, { value: node }] } = await Cluster.start(
      sim,
      "ab",
      (it) => it.host(v1, body),
    );
    const executeAll = (definition, name, ms) =>
      Promise.all([..."abcdefgh"].map((id) => node.workflow(definition, name + id).execute(ms)));
    const slowRuns = executeAll(v1, "slow", 240_000);
    await sim.run(5000);
    node.host(v2, body);
    const deployedMs = sim.now;
    const newRuns = executeAll(v2, "new", 0);
    await sim.run(1500);
    await executeAll(v1, "old", 0);
    assert.ok(sim.now - deployedMs < 3000, `old runs took ${sim.now - deployedMs} ms`);
    await newRuns;
    assert.ok(sim.now - deployedMs < 15_000, `new runs took ${sim.now - deployedMs} ms`);
    await slowRuns;
  },
);
