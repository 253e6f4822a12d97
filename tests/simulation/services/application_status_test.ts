// What a node says about the application, also while parts of it are unavailable.
import assert from "node:assert/strict";
import { admin } from "../../../core/contracts/admin.ts";
import { backups } from "../../../core/contracts/backups.ts";
import { NonRetryableError } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { Cluster, hostOrders, once, queueOf } from "../queues/fixture.ts";
import { flow, throwing, workflowOf } from "../workflows/fixture.ts";

const token = "0123456789abcdef-test";
const plugins = { admin: { listen: false, token } };
const mails = queueOf({ attempts: 1 }, "mails");
const giveUp = throwing(new NonRetryableError("no"));

async function statusOf(node) {
  const headers = { authorization: `Bearer ${token}` };
  const request = new Request("http://localhost/api/v1/cluster/application", { headers });
  const response = await node.get(admin).fetch(request);
  assert.equal(response.status, 200);
  return await response.json();
}

scenario("the status has failures, the oldest job and the last whole backup", once, async (sim) => {
  const { node } = await Cluster.start(sim, "a", undefined, plugins);
  assert.deepEqual(await statusOf(node), { lastBackup: null, unavailable: [] });
  node.work(mails, giveUp);
  node.host(flow, giveUp);
  await node.queue(mails).add(null);
  await node.workflow(flow, "r").start(null);
  for (const name of ["older", "newer"]) {
    await node.queue(queueOf({}, name)).add(null);
    await sim.run(10_000);
  }
  for await (const _ of node.get(backups).take()) break;
  const { oldestWaitingJob, ...others } = await statusOf(node);
  assert.deepEqual(others, {
    failedJobs: [{ queue: "mails", count: 1 }],
    troubledRuns: [{ workflow: "flow", state: "failed", count: 1 }],
    lastBackup: null,
    unavailable: [],
  });
  assert.equal(oldestWaitingJob.queue, "older");
  assert(oldestWaitingJob.waitingMs >= 20_000);
  await Array.fromAsync(node.get(backups).take());
  assert.equal((await statusOf(node)).lastBackup.isScheduled, false);
});

extendedScenario(
  "without a quorum, the status says in time what it cannot read",
  once,
  async (sim) => {
    const cluster = await Cluster.start(sim, "abc", (node) => node.host(flow, giveUp), plugins);
    const { node } = cluster;
    await node.queue(mails).add(null);
    await assertHeals(sim, cluster.hosts); // A new shard with its only copy on a needs no quorum.
    sim.crash("b");
    sim.crash("c");
    await sim.run(3000);
    let status;
    statusOf(node).then((it) => status = it);
    await sim.run(2000);
    const parts = status.unavailable.map((it) => it.part);
    assert.deepEqual(parts.sort(), ["backups", "cron", "queues", "sessions", "workflows"]);
    assert.deepEqual(Object.keys(status), ["unavailable"]);
  },
);

scenario("a single host in a cluster says once that it has only one copy", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a", (node) => {
    hostOrders(node, mails);
    node.host(flow, giveUp);
    node.host(workflowOf({}, "other"), giveUp);
  });
  await sim.run(10_000);
  assert.equal(cluster.reasons, "", "the only node has nowhere to copy to");
  await cluster.add("b", undefined, "sclerotia");
  await sim.run(1000);
  assert.equal(cluster.reasons.match(/has only one copy/g).length, 1);
  assert.doesNotMatch(cluster.reasons, /plugins\./, "a setting would reach production too");
  for (const name of ["order", "flow", "other"]) assert(cluster.reasons.includes(`"${name}"`));
  assert(logged(sim).length <= 1, logged(sim).join("\n"));
});

function logged(sim) {
  return sim.logs.map((it) => JSON.stringify(it)).filter((it) => it.includes("only one copy"));
}

for (const end of ["crashed", "stopped"]) {
  scenario(`the status names a workflow whose only host has ${end}`, once, async (sim) => {
    const cluster = await Cluster.start(sim, "a", (node) => node.host(flow, () => {}), plugins);
    const { value: worker } = await cluster.add("w");
    const lonely = workflowOf({}, "lonely");
    worker.host(lonely, giveUp);
    await assert.rejects(worker.workflow(lonely, "r").execute(null), { code: "run_failed" });
    await sim.run(5000);
    assert.deepEqual((await statusOf(cluster.node)).unavailable, []);
    if (end === "crashed") sim.crash("w");
    else await worker[Symbol.asyncDispose]();
    await sim.run(60_000);
    const { troubledRuns, unavailable } = await statusOf(cluster.node);
    assert.deepEqual(unavailable.map((it) => [it.part, it.name]), [["workflows", "lonely"]]);
    assert.equal(troubledRuns, undefined, "it must not say that no run has failed");
  });
}
