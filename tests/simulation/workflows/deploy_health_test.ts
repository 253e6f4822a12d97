// Stored work that cannot go on stops a deploy only if the node's own code is the cause.
import assert from "node:assert/strict";
import { extendedScenario } from "../harness.ts";
import { Cluster, flow, once, queueOf, test, workflowOf } from "./fixture.ts";

const second = workflowOf({ version: 2 });
const waiting = (_, run) => run.sleep("nap", "1h");

/** Returns what a plugin's health means for a rolling restart. */
function verdict({ node }, plugin = "mycnet.workflows"): string {
  const { status, allowsDeploy } = node.health().reports[plugin];
  if (status === "healthy") return status;
  return allowsDeploy ? "goes on" : "stops";
}

async function deploy(it, program) {
  it.program = program;
  await it.restart();
  await it.sim.run(15_000);
}

test("a run that new code blocks stops that deploy, and no later one", async (it) => {
  await it.start(async (_, run) => {
    await run.step(...it.undoable("book"));
    await run.sleep("nap", "10s");
  });
  await it.sim.run(1000);
  const changed = (node) => node.host(flow, () => {});
  await deploy(it, changed);
  assert.equal(verdict(it), "stops");
  await deploy(it, changed);
  assert.equal(verdict(it), "goes on");
});

test("a version that new code drops stops that deploy, and no later one", async (it) => {
  await it.start(waiting);
  await it.sim.run(1000);
  await deploy(it, (node) => node.host(second, waiting));
  assert.equal(verdict(it), "stops");
  await deploy(it, (node) => node.host(second, waiting));
  assert.equal(verdict(it), "goes on");
});

test("the runs of a newer version stop no rollback", async (it) => {
  it.node.host(second, (_, run) => run.sleep("nap", "10s"));
  await it.node.workflow(second, "r").start(null);
  await it.sim.run(1000);
  await deploy(it, (node) => node.host(flow, waiting));
  assert.equal(verdict(it), "goes on");
});

test("the jobs of a newer version stop no rollback", async (it) => {
  await it.node.queue(queueOf({ version: 2 })).add(null);
  await deploy(it, (node) => node.work(queueOf(), () => {}));
  assert.equal(verdict(it, "mycnet.queues"), "goes on");
});

extendedScenario("runs that were blocked earlier excuse no broken deploy", once, async (sim) => {
  const legacy = workflowOf({}, "legacy");
  const restarted = [];
  let isDeployed = false;
  const program = (node) => {
    const isNew = isDeployed;
    if (isNew) restarted.push(node.id);
    node.host(legacy, (input) => input.address);
    node.host(flow, async (ms, run) => {
      await run.sleep("wait", ms);
      if (isNew) run.order.id;
    });
    void node.closed.then(() => node.restarting ? sim.restart(node.id) : undefined);
  };
  const { node } = await Cluster.start(sim, "abc", program, {}, { supervised: true });
  for (let at = 0; at < 10; at++) await node.workflow(legacy, `${at}`).start(null);
  for (let at = 0; at < 100; at++) await node.workflow(flow, `${at}`).start(100 + at * 250);
  isDeployed = true;
  await assert.rejects(node.cluster.rollingRestart({ timeout: "30s" }), /"flow" are blocked/);
  assert.equal(restarted.length, 1);
});
