// Cron jobs on a node that stops.
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { Cluster, once, sleep } from "../queues/fixture.ts";

const dueAt = Date.parse("2030-01-01T03:00:00Z");
const beforeDue = { ...once, startWallTime: dueAt - 60_000 };

/** A daily job that obeys its signal. */
class Report {
  readonly startedOn: string[] = [];
  written = 0;

  constructor(readonly takesMs: number, readonly idempotent = false) {}

  readonly schedule = (node: Node) =>
    node.cron("report", "0 3 * * *", { idempotent: this.idempotent }, async ({ signal }) => {
      this.startedOn.push(node.id);
      await sleep(this.takesMs, signal);
      this.written++;
    });
}

for (const [takesMs, starts] of [[4000, 1], [30_000, 2]]) {
  scenario(`a stop has a run of ${takesMs} ms start ${starts} times`, beforeDue, async (sim) => {
    const report = new Report(takesMs, true);
    await Cluster.start(sim, "abc", report.schedule);
    await sim.until(() => report.startedOn.length > 0, 90_000);
    await sim.stop(report.startedOn[0]);
    await sim.run(60_000);
    assert.deepEqual([report.startedOn.length, report.written], [starts, 1]);
  });
}

scenario("a node that closes its ingress leaves a run to the others", beforeDue, async (sim) => {
  const report = new Report(30_000);
  await Cluster.start(sim, "abc", (node) => {
    if (node.id === "b") sim.clock("b").skew(20);
    node.beforeStop(() => sleep(4000));
    report.schedule(node);
  });
  await sim.run(dueAt - 3000 - Date.now());
  await sim.stop("b");
  await sim.run(60_000);
  assert.equal(report.written, 1);
});

scenario("a node that starts with a wrong date runs nothing early", beforeDue, async (sim) => {
  const report = new Report(0);
  await Cluster.start(sim, "abc", report.schedule);
  await sim.stop("c");
  sim.clock("c").step(86_400_000);
  await sim.restart("c");
  await sim.run(20_000);
  assert.deepEqual(report.startedOn, []);
  await sim.until(() => report.written === 1, 60_000);
});
