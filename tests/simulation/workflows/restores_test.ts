// After a restore of either side, a run sends its open jobs and children again.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, defineTable } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { flow, queueOf, sleep, test, workflowOf } from "./fixture.ts";

const child = workflowOf({}, "child");
const rows = defineTable("rows", { state: z.object({ count: z.int() }) });

/** Takes a backup, and returns the function that restores types of it. */
async function backUp({ node }) {
  const { take, restore } = node.get(backups);
  const file = await Array.fromAsync(take());
  return (...types) => restore(() => file, { overwrite: true, ...types.length > 0 && { types } });
}

async function hostFamily(it, childBody) {
  it.node.host(flow, (_, run) => run.child("child", child, null, { id: "c" }));
  it.node.host(child, childBody);
  await it.node.workflow(child, "other").start(null);
}

test("a child that a restore has taken is started again", async (it) => {
  await hostFamily(it, (_, run) => run.sleep("nap", "1m").then(() => "done"));
  const restore = await backUp(it);
  await it.run.start(null);
  await it.sim.run(5000);
  await restore("child");
  assert.equal((await it.until("completed")).result, "done");
});

test("such a child does not repeat a transaction by itself", async (it) => {
  it.node.host(rows);
  await hostFamily(it, async (_, run) => {
    await run.transaction("count", async (tx) => {
      const { count = 0 } = await tx.table(rows).get(run.id) ?? {};
      await tx.table(rows).put(run.id, { count: count + 1 });
    });
    await run.sleep("nap", "1m");
  });
  const restore = await backUp(it);
  await it.run.start(null);
  await it.sim.run(5000);
  await restore("child");
  await it.until("stuck", it.node.workflow(child, "c"));
  assert.deepEqual(await it.node.table(rows).get("c"), { count: 1 });
});

test("a restored parent hears of a child that has ended since the backup", async (it) => {
  await hostFamily(it, (_, run) => run.sleep("nap", "1m").then(() => "done"));
  await it.run.start(null);
  await it.sim.run(5000);
  const restore = await backUp(it);
  await it.run.result();
  await restore("flow");
  assert.equal((await it.until("completed")).result, "done");
});

test("a cancelled child is cancelled again after its restore", async (it) => {
  await hostFamily(it, async (_, run) => {
    await run.step("book", () => {}, { undo: () => sleep(20_000) });
    await run.signal("go");
  });
  await it.run.start(null);
  await it.sim.run(5000);
  const restore = await backUp(it);
  await it.run.cancel();
  await it.sim.run(1000);
  await restore("child");
  await it.until("cancelled");
});

for (const [attempts, state] of [[3, "completed"], [1, "failed"]]) {
  test(`a run is ${state} after a restore has taken its job of ${attempts} attempts`, async (it) => {
    const jobs = queueOf({ attempts });
    await it.node.queue(jobs).add("other");
    const restore = await backUp(it);
    await it.start((_, run) => run.job("job", jobs, "own"));
    await it.sim.run(5000);
    await restore("mycnet.queues");
    it.node.work(jobs, (input) => input);
    await it.until(state);
  });

  test(`a job of ${attempts} attempts that ran in a restore is not left half done`, async (it) => {
    const jobs = queueOf({ attempts });
    it.node.host(rows);
    it.node.work(jobs, async (count, { signal }) => {
      for (let at = 0; at < count; at++) {
        await it.node.table(rows).put(`${at}`, { count });
        await sleep(1000, signal);
      }
    });
    const { id } = await it.node.queue(jobs).add(20);
    await it.sim.run(3000);
    const restore = await backUp(it);
    await it.sim.run(10_000);
    await restore();
    await it.sim.run(60_000);
    assert.equal((await it.node.queue(jobs).get(id)).state, state);
    if (state === "completed") assert.equal(await it.node.table(rows).count(), 20);
  });
}

const billing = workflowOf({}, "billing");
const invoices = queueOf();
const reminders = defineSession("reminders", {
  version: 1,
  shards: 1,
  state: z.object({}),
  methods: {
    plan: { input: z.void(), output: z.void() },
    bill: { input: z.void(), output: z.void() },
  },
});
const bill = (from) => from.workflow(billing, "b").start(null).then(() => {});

/** Each stores work that starts the run in 10 s or less. */
const starters = {
  "a job": (node) => {
    node.work(invoices, () => bill(node));
    return node.queue(invoices).add(null, { delay: "10s" });
  },
  "a job's transaction": (node) => {
    node.work(invoices, () => node.transaction(bill));
    return node.queue(invoices).add(null, { delay: "10s" });
  },
  "a step": (node) => {
    node.host(
      flow,
      (_, run) => run.sleep("grace", "10s").then(() => run.step("s", () => bill(node))),
    );
    return node.workflow(flow, "r").start(null);
  },
  "a run's job": (node) => {
    node.work(invoices, () => bill(node));
    node.host(flow, (_, run) => run.sleep("grace", "10s").then(() => run.job("j", invoices, null)));
    return node.workflow(flow, "r").start(null);
  },
  "a timer": (node) => {
    node.host(reminders, {
      create: () => ({}),
      plan: (_, context) => context.setTimer("due", { method: "bill", after: "10s" }),
      bill: (_, context) => context.workflow(billing, "b").start(null),
    });
    return node.session(reminders, "k").plan();
  },
};
for (const [name, store] of Object.entries(starters)) {
  test(`a run that ${name} starts again after a restore has the same keys`, async (it) => {
    const keys = [];
    it.node.host(billing, (_, run) => run.step("charge", (step) => keys.push(step.idempotencyKey)));
    await store(it.node);
    const restore = await backUp(it);
    await it.sim.until(() => keys.length === 1, 30_000);
    await restore();
    await it.sim.until(() => keys.length === 2, 60_000);
    assert.equal(keys[1], keys[0]);
  });
}

test("a later job with the same id starts a run with other keys", async (it) => {
  const keys = new Set();
  const jobs = queueOf({ deduplicateFor: "1s" });
  it.node.host(
    billing,
    (_, run) => run.step("charge", (step) => void keys.add(step.idempotencyKey)),
  );
  it.node.work(jobs, () => bill(it.node));
  for (let round = 0; round < 2; round++) {
    await it.node.queue(jobs).add(null, { id: "monthly" });
    await it.sim.run(5000);
    assert.ok(await it.node.workflow(billing, "b").delete());
  }
  assert.equal(keys.size, 2);
});

test("a job that starts an undone run again does not repeat its keys", async (it) => {
  const keys = new Set();
  it.node.host(billing, async (_, run) => {
    await run.step("charge", (step) => void keys.add(step.idempotencyKey), { undo() {} });
    throw new Error("sold out");
  });
  const run = it.node.workflow(billing, "b");
  it.node.work(invoices, () => run.execute(null).finally(() => run.delete()));
  await it.node.queue(invoices).add(null);
  await it.sim.run(60_000);
  assert.equal(keys.size, 5);
});
