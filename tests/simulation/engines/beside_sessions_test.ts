// The types of engines share a runtime with session types, but do not depend on the sessions plugin.
import assert from "node:assert/strict";
import { adminRoutes, capability, definePlugin, emptyConfig, sessions } from "../../../core/mod.ts";
import { auditLogs } from "../../../plugins/shared/node/audit.ts";
import { shards } from "../../../plugins/data/shards/contract.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { Cluster, once, order, queueOf, test } from "../queues/fixture.ts";
import { flow } from "../workflows/fixture.ts";

scenario("jobs and runs start in a transaction without the sessions plugin", once, async (sim) => {
  const { node } = await Cluster.start(sim, "a", undefined, { sessions: false });
  const jobs = queueOf();
  const ran = Promise.withResolvers();
  await node.work(jobs, ran.resolve).whenReady();
  await node.host(flow, (input, run) => run.step("double", () => 2 * input)).whenReady();
  await node.transaction(async (tx) => {
    await tx.queue(jobs).add("job");
    await tx.workflow(flow, "r").start(21);
  });
  assert.equal(await ran.promise, "job");
  assert.equal(await node.workflow(flow, "r").result(), 42);
});

test("a migration of the queues' type says that it has no states", {}, async ({ node, queue }) => {
  await queue.add(1);
  const found = Promise.withResolvers();
  await using _routes = node.with(adminRoutes, (it) => {
    if (it.operations?.some(({ path }) => path.endsWith(":type/migrate"))) found.resolve(it);
  });
  const url = "http://node/api/v1/sessions/mycnet.queues/migrate";
  const group = await found.promise;
  await assert.rejects(
    async () => await group.fetch(new Request(url, { method: "POST" }), { administers: true }),
    { code: "invalid_argument", message: /has no states to migrate/ },
  );
});

scenario("an attempt to delete a queue's row is audited", once, async (sim) => {
  const lines: string[] = [];
  const { node } = await Cluster.start(sim, "a", undefined, {
    auditor: definePlugin({
      name: "auditor",
      summary: "Collects the audit log.",
      provides: capability("auditor"),
      needs: {},
      config: emptyConfig,
      setup({ contribute }) {
        contribute(auditLogs, { note: (it) => void lines.push(JSON.stringify(it)) });
        return {};
      },
    }),
  });
  await node.queue(queueOf()).add(1);
  const all = await node.get(shards).open("mycnet.queues");
  await assert.rejects(all.ask(0, "replace", { id: "1", key: "k", overwrite: true }), {
    code: "invalid_argument",
  });
  const line = {
    node: "a",
    type: "sclerotia",
    act: "write",
    what: "sessions/mycnet.queues/k",
    reason: "deleted or restored a session",
    allowed: true,
  };
  assert.deepEqual(lines, [JSON.stringify(line)]);
});

scenario("a sessions plugin that has stopped hosts no type", once, async (sim) => {
  const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  const stopped = node.get(sessions);
  await node.reconfigure({ plugins: { sessions: false } });
  const handlers = { create: () => 0, count: () => 0, place: () => "" };
  assert.throws(() => stopped.host(order, handlers), { code: "closed" });
});
