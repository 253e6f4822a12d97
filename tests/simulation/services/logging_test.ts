// The log lines of handlers and jobs, and the request id that ties them together.
import assert from "node:assert/strict";
import { z } from "zod";
import { views } from "../../../core/contracts/views.ts";
import { requestIdKey } from "../../../core/kit/request_id.ts";
import { defineService, defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { Cluster, logged, once, queueOf } from "../queues/fixture.ts";
import { flow } from "../workflows/fixture.ts";

const method = { input: z.any(), output: z.int() };
const front = defineService("front", { version: 1, methods: { run: method } });
const cart = defineSession("cart", {
  version: 1,
  shards: 1,
  state: z.int(),
  methods: { add: method, remind: method, bad: method, fail: method, send: method },
});
const jobs = queueOf({ attempts: 1 });
const of = (id: string) => ({ metadata: { [requestIdKey]: id } });

function host(node) {
  node.host(flow, (_, run) => run.log.info("Running"));
  node.work(jobs, (_, { log }) => {
    log.info("Working");
    throw new Error("planted");
  });
  node.host(cart, {
    create: () => 0,
    add(_, { log, setTimer }) {
      log.info("Adding");
      setTimer("remind", { after: "1s", method: "remind", input: null });
      return 1;
    },
    remind: (_, { log }) => (log.info("Reminding"), 1),
    bad: () => "no number",
    fail: () => Promise.reject(new Error("planted")),
    send(_, context) {
      context.queue(jobs).add(null);
      context.workflow(flow, "of-session").start(null);
      return 1;
    },
  });
}

/** A full node with sessions, jobs and runs, and a worker whose handler runs `work`. */
async function start(sim, work) {
  const cluster = await Cluster.start(sim, "a", host);
  const { value: worker } = await cluster.add("w");
  worker.serve(front, { run: (input, context) => work(worker, input, context) });
  await sim.run(5000);
  const linesOf = (request, tail = 100) =>
    Array.fromAsync(cluster.node.get(views).logs({ request, tail }));
  return { cluster, run: worker.client(front).run, linesOf };
}

scenario("lines name their call, key, timer or cron job", once, async (sim) => {
  const { cluster, run } = await start(sim, (node, _, { log }) => {
    log.warn("Calling", { items: 2 });
    return node.session(cart, "ada").add(null);
  });
  cluster.node.cron("nightly", "* * * * *", ({ log }) => log.info("Sweeping"));
  await run(null, of("q1"));
  await sim.run(61_000);
  const fieldsOf = (message) => {
    const { plugin: _, ...fields } = logged(sim, message)[0];
    return fields;
  };
  assert.deepEqual([/^Calling/, /^Adding/, /^Reminding/, /^Sweeping/].map(fieldsOf), [
    { service: "front", method: "run", requestId: "q1", items: 2 },
    { service: "cart", method: "add", key: "ada", requestId: "q1" },
    { service: "cart", method: "remind", key: "ada" },
    { job: "nightly", attempt: 1 },
  ]);
});

scenario("a session's failure in a transaction has the request's id", once, async (sim) => {
  const { run, linesOf } = await start(
    sim,
    (node, name) => node.transaction((tx) => tx.session(cart, "ada")[name](null)),
  );
  for (const [name, message] of [["fail", /handler failed/], ["bad", /not match its schema/]]) {
    await assert.rejects(run(name, of(name)), { code: "internal" });
    const line = (await linesOf(name)).find((it) => it.node === "a");
    assert.match(line.message, message);
    assert.equal(line.fields.key, "ada");
  }
});

scenario("jobs and runs have the id of their request, however they began", once, async (sim) => {
  const ways = {
    async direct(node) {
      await node.queue(jobs).add(null);
      await node.workflow(flow, "direct").start(null);
    },
    async waiting(node) {
      await node.queue(jobs).addMany([{ input: null }]);
      await node.workflow(flow, "waiting").execute(null);
    },
    session: (node) => node.session(cart, "ada").send(null),
    transaction: (node) =>
      node.transaction(async (tx) => {
        await tx.queue(jobs).add(null);
        await tx.workflow(flow, "of-transaction").start(null);
      }),
  };
  const { run, linesOf } = await start(sim, (node, way) => ways[way](node).then(() => 1));
  await Promise.all(Object.keys(ways).map((way) => run(way, of(way))));
  await sim.run(5000);
  for (const way of Object.keys(ways)) {
    assert.deepEqual(
      (await linesOf(way)).map((it) => it.message).sort(),
      ["A job failed for good", "An attempt of a job failed", "Running", "Working"],
      way,
    );
  }
});

scenario("neither routine lines nor other failures hide a request's error", once, async (sim) => {
  const { run, linesOf } = await start(sim, (_node, fails, { log }) => {
    if (fails) throw new Error("planted");
    for (let count = 0; count < 2000; count++) log.info("Routine");
    return 1;
  });
  for (const id of ["q1", "q2", "q3"]) await assert.rejects(run(true, of(id)));
  await run(false, of("q4"));
  assert.deepEqual((await linesOf("q2", 1)).map((it) => it.fields.requestId), ["q2"]);
  assert.deepEqual(await linesOf("q2", 0), []);
});

scenario("a search says which node's log it could not read", once, async (sim) => {
  const { linesOf } = await start(sim, () => 1);
  sim.crash("w");
  const lines = await linesOf("q1");
  assert.deepEqual(lines.map((it) => [it.node, it.message]), [[
    "w",
    "Could not read this node's log",
  ]]);
});

scenario("a search names the dead nodes, which it does not ask", once, async (sim) => {
  const { linesOf } = await start(sim, () => 1);
  sim.crash("w");
  await sim.run(60_000);
  assert.deepEqual((await linesOf("q1")).map((it) => [it.message, it.fields]), [[
    "Could not ask these nodes for their logs",
    { nodes: "w (dead)" },
  ]]);
});

scenario("the history cuts long names of fields", once, async (sim) => {
  const { run, linesOf } = await start(sim, (_node, fields, { log }) => {
    log.warn("Bad order", fields);
    return 1;
  });
  await run({ ["k".repeat(5000)]: 1 }, of("q1"));
  const [{ fields }] = await linesOf("q1");
  assert.equal(Object.keys(fields).at(-1), `${"k".repeat(1000)}…`);
});
