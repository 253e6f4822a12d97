// Runs that are started and signalled with the commit of a transaction or of a session's handler.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { logged } from "../queues/fixture.ts";
import { Cluster, flow, once, test, workflowOf } from "./fixture.ts";

const sender = defineSession("sender", {
  version: 1,
  shards: 2,
  state: z.int(),
  methods: { send: { input: z.any(), output: z.int() } },
});

function hostSender(node, definition = flow) {
  node.host(sender, {
    create: () => 0,
    send({ id, input, count, fails }, context) {
      const run = context.workflow(definition, id);
      if (count === undefined) run.start(input);
      else run.signal("count", count, input === undefined ? {} : { start: { input } });
      if (fails) throw new Error("no stock");
      return ++context.state;
    },
  });
}

/** Returns its input and its signals, up to a zero. */
async function collect(input, run) {
  const seen = [input];
  for (let next; (next = await run.signal("count")) !== 0;) seen.push(next);
  return seen;
}

const ways = {
  handler: (node, message) => node.session(sender, "s").send(message),
  "handler in a transaction": (node, message) =>
    node.transaction((tx) => tx.session(sender, "s").send(message)),
  transaction: (node, { id, input, count, fails }) =>
    node.transaction(async (tx) => {
      const run = tx.workflow(flow, id);
      if (count === undefined) await run.start(input);
      else await run.signal("count", count, input === undefined ? {} : { start: { input } });
      if (fails) throw new Error("no stock");
    }),
};

for (const [name, send] of Object.entries(ways)) {
  test(`a ${name} starts and signals a run only if it commits`, async ({ node, run, sim }) => {
    node.host(flow, collect);
    hostSender(node);
    await sim.run(2000);
    await assert.rejects(send(node, { id: "r", input: "never", fails: true }));
    await send(node, { id: "r", input: "first" });
    const result = run.result();
    await send(node, { id: "r", input: "duplicate" });
    await assert.rejects(send(node, { id: "r", count: 9, fails: true }));
    await assert.rejects(send(node, { id: "r", count: "x" }));
    for (const count of [1, 2, 0]) await send(node, { id: "r", count, input: "unused" });
    assert.deepEqual(await result, ["first", 1, 2]);
  });

  extendedScenario(`each signal of a ${name} arrives once and in order, through crashes`, {
    ...once,
    seeds: 2,
  }, async (sim) => {
    const cluster = await Cluster.start(sim, "abc", (node) => {
      node.host(flow, collect);
      hostSender(node);
    });
    const { value: user } = await cluster.add("u");
    const acknowledged = [];
    let isOver = false;
    const load = (async () => {
      for (let count = 1; !isOver; count++) {
        await send(user, { id: "r", input: 0, count }).then(
          () => acknowledged.push(count),
          () => {},
        );
        await sim.run(sim.random.below(300));
      }
    })();
    for (const host of cluster.hosts) {
      await sim.run(2000 + sim.random.below(2000));
      host.crash();
      await sim.run(sim.random.below(4000));
      await host.start();
      await sim.run(5000);
    }
    isOver = true;
    await load;
    await send(user, { id: "r", count: 0 });
    const seen = await user.workflow(flow, "r").result();
    assert.deepEqual(seen, [...new Set(seen)].sort((a, b) => a - b));
    assert.deepEqual(acknowledged.filter((it) => !seen.includes(it)), []);
    assert.ok(acknowledged.length > 20);
  });
}

test("a transaction's signal is seen before a later one, and may be refused", async (it) => {
  const { node } = it;
  const run = await it.start(collect);
  for (const count of [1, 3]) {
    await ways.transaction(node, { id: "r", count });
    await run.signal("count", count + 1);
  }
  await run.signal("count", 0);
  assert.deepEqual(await run.result(), [null, 1, 2, 3, 4]);
  await assert.rejects(ways.transaction(node, { id: "r", count: 1 }), { code: "conflict" });
  await assert.rejects(ways.transaction(node, { id: "x", count: 1 }), { code: "not_found" });
  await node.transaction(async (tx) => {
    await tx.workflow(flow, "x").start("both");
    await tx.workflow(flow, "x").signal("count", 0);
  });
  assert.deepEqual(await node.workflow(flow, "x").result(), ["both"]);
});

test("a handler's start waits for a host, and health says so", async ({ node, sim, ...it }) => {
  hostSender(node);
  await ways.handler(node, { id: "r", input: "early", count: 0 });
  await sim.until(() => /messages of "sender" wait for .*"flow"/.test(it.cluster.reasons));
  node.host(flow, collect);
  await sim.run(6000);
  assert.deepEqual(await node.workflow(flow, "r").result(), ["early"]);
});

test("what nobody can be told of is logged, or fails its run", async ({ node, sim }) => {
  node.host(workflowOf({ input: z.string() }), collect);
  hostSender(node);
  await ways.handler(node, { id: "absent", count: 1 });
  await ways.handler(node, { id: "r", input: 5 });
  await sim.run(3000);
  assert.partialDeepStrictEqual(logged(sim, /committed signal/), [{ id: "absent" }]);
  await assert.rejects(node.workflow(flow, "r").result(), /the input/);
});

test("restoring the sender alone repeats and loses no signal", async ({ node, sim }) => {
  hostSender(node);
  const hosted = node.host(flow, collect);
  await ways.handler(node, { id: "r", input: 0, count: 1 });
  await sim.run(2000);
  const file = await Array.fromAsync(node.get(backups).take());
  await hosted[Symbol.asyncDispose]();
  await ways.handler(node, { id: "r", count: 2 });
  await ways.handler(node, { id: "r", count: 0 });
  await node.get(backups).restore(() => file, { overwrite: true, types: ["sender"] });
  node.host(flow, collect);
  assert.deepEqual(await node.workflow(flow, "r").result({ timeout: "1m" }), [0, 1, 2]);
});

for (const names of ["a", "abc"]) {
  scenario(`a signal follows a committed start at once, on "${names}"`, once, async (sim) => {
    const cluster = await Cluster.start(sim, names, (node) => {
      node.host(flow, (_, run) => run.signal("go"));
    });
    const { node } = cluster;
    for (let round = 0; round < 20; round++) {
      await node.transaction(async (tx) => {
        await tx.workflow(flow, `other ${round}`).start(null);
        await tx.workflow(flow, `${round}`).start(null);
      });
      await node.transaction((tx) => tx.workflow(flow, `${round}`).signal("go", round));
      assert.equal(await node.workflow(flow, `${round}`).result(), round);
    }
  });
}
