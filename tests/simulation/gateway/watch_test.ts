// Watches of records and jobs, on nodes and through a gateway, and served topics.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineQueue, defineTable, defineTopic } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";
import { restartPlugins } from "../../harness/reload.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once, sleep } from "../workflows/fixture.ts";

const state = z.object({ owner: z.string(), text: z.string() });
const notes = defineTable("notes", { state, shards: 1 });
const renders = defineQueue("renders", {
  version: 1,
  input: z.string(),
  output: z.int(),
  attempts: 1,
});

async function start(sim, names = ["a"]) {
  const seeds = names.map((it) => `${it}:7000`);
  const nodes = [];
  for (const name of names) {
    const plugins = { static: { seeds }, file: {}, raft: { bootstrap: name === "a" } };
    nodes.push(await sim.node(name, simulatedNode({ plugins })));
  }
  return nodes;
}

function follow(items: AsyncIterable<unknown>, pick = (it) => it) {
  const view = { items: [], end: undefined };
  (async () => {
    for await (const it of items) view.items.push(pick(it));
  })().then(() => view.end = "done", (error) => view.end = error.code);
  return view;
}

scenario(
  "a node watches a record through each kind of change, without polling",
  once,
  async (sim) => {
    const [{ value: node }] = await start(sim);
    await node.host(notes).whenReady();
    const table = node.table(notes);
    const methods = new Set();
    let reads = 0;
    node.use((call, next) => {
      methods.add(call.method);
      if (call.side === "client" && call.method === "get") reads++;
      return next();
    });
    const abort = new AbortController();
    const view = follow(table.watch("n", { signal: abort.signal }), (it) => it?.text);
    const changes = [
      () => table.insert("n", { owner: "ada", text: "one" }),
      () => table.put("n", { owner: "ada", text: "one" }),
      () => node.transaction((tx) => tx.table(notes).update("n", { text: "two" })),
      () =>
        table.importMany([{ key: "n", state: { owner: "ada", text: "three" } }], {
          overwrite: true,
        }),
      () => table.delete("n"),
    ];
    for (const change of changes) {
      await sim.run(500);
      await change();
    }
    await sim.run(100);
    assert.deepEqual(view.items, [undefined, "one", "two", "three", undefined]);
    const before = reads;
    await sim.run(60_000);
    assert.equal(reads, before);
    assert.ok(!methods.has("mycnetChanges"));
    abort.abort();
    await sim.run(100);
    assert.equal(view.end, "aborted");
  },
);

extendedScenario(
  "a node's watches outlast the loss of any host, and a reload",
  once,
  async (sim) => {
    const hosts = await start(sim, ["a", "b", "c"]);
    await Promise.all(hosts.map((it) => it.value.host(notes).whenReady()));
    const plugins = { static: { seeds: ["a:7000", "b:7000"] }, raft: {} };
    const { value: worker } = await sim.node(
      "w",
      simulatedNode({ node: { type: "rhizomorph" }, plugins }),
    );
    await sim.run(10_000);
    await worker.queue(renders).add("ada", { id: "j" });
    const record = follow(worker.table(notes).watch("n"), (it) => it?.text);
    const job = follow(worker.queue(renders).watch("j"), (it) => it.state);
    const write = async (text: string) => {
      await worker.table(notes).put("n", { owner: "ada", text }, { timeout: "1m" });
      await sim.run(2000);
      assert.equal(record.items.at(-1), text);
    };
    for (const host of hosts) {
      host.crash({ connections: "silent" });
      await write(host.name);
      await host.start();
      host.value.host(notes);
      await sim.run(30_000);
    }
    await sim.track("reload", restartPlugins(worker));
    await write("reloaded");
    await worker.queue(renders).cancel("j");
    await sim.run(200);
    assert.deepEqual([...new Set(job.items), job.end], ["waiting", "cancelled", "done"]);
  },
);

scenario("a client's watch is authorized as `get`, for each value", once, async (sim) => {
  const [{ value: node }] = await start(sim);
  const table = node.table(notes);
  const authorize = async ({ client, key, method }) =>
    method !== "get" || (await table.get(key))?.owner === client.name;
  await node.host(notes, {}, { authorize }).whenReady();
  await table.put("n", { owner: "ada", text: "mine" });
  const [ada, eve] = ["ada", "eve"]
    .map((name) => follow(asClient(node, { name }).session(notes, "n").watch(), (it) => it.text));
  await sim.run(1000);
  await table.put("n", { owner: "bob", text: "secret" });
  await sim.run(1000);
  assert.deepEqual(ada, { items: ["mine"], end: "permission_denied" });
  assert.deepEqual(eve, { items: [], end: "permission_denied" });
});

scenario("a table's own `watch` wins", once, async (sim) => {
  const [{ value: node }] = await start(sim);
  const methods = { watch: { input: z.void(), output: z.string() } };
  const issues = defineTable("issues", { state, shards: 1, methods });
  await node.host(issues, { watch: () => "watching" }, { authorize: () => true }).whenReady();
  assert.equal(await asClient(node, { name: "ada" }).session(issues, "i").watch(), "watching");
  assert.equal(await node.session(issues, "i").watch(), "watching");
});

scenario("a job's watch has its progress, and is authorized as `result`", once, async (sim) => {
  const [{ value: node }] = await start(sim);
  await node.work(renders, async (owner, { progress }) => {
    for (const frame of [1, 2]) {
      progress(frame);
      await sleep(2000);
    }
    if (owner === "bob") throw new Error("a confidential reason");
    return 2;
  }, {
    authorize: ({ client, method, input }) => method !== "result" || input === client.name,
  }).whenReady();
  const watchAs = (name: string, id: string) =>
    follow(asClient(node, { name }).queue(renders).watch(id));
  for (const id of ["ada", "bob"]) await node.queue(renders).add(id, { id, delay: "1s" });
  const views = [
    watchAs("ada", "ada"),
    watchAs("bob", "bob"),
    watchAs("eve", "ada"),
    watchAs("eve", "?"),
  ];
  await sim.run(30_000);
  const [ada, bob] = views;
  assert.deepEqual(views.map((it) => it.end), ["done", "done", "permission_denied", "not_found"]);
  assert.deepEqual([...new Set(ada.items.map((it) => it.progress))], [undefined, 1, 2]);
  assert.deepEqual([ada.items.at(-1).state, ada.items.at(-1).result], ["completed", 2]);
  assert.equal(bob.items.at(-1).state, "failed");
  assert.doesNotMatch(JSON.stringify(bob.items), /confidential/);
});

scenario(
  "a served topic gives its parameters to `authorize`, and has no unlisted wildcard",
  once,
  async (sim) => {
    const [{ value: node }] = await start(sim);
    const reading = defineTopic("reading.{site}.{device}", z.int().transform((it) => it + 1));
    const authorize = ({ params }) => params.site !== "secret";
    assert.throws(() => node.serveTopic(reading, {}), /"authorize" is required/);
    assert.throws(
      () => node.serveTopic(reading, { authorize, wildcards: ["x"] }),
      /no parameter "x"/,
    );
    await node.serveTopic(reading, { authorize, wildcards: ["device"] }).whenReady();
    const { subscribe } = asClient(node, { name: "ada" }).topic(reading);
    const views = [{ site: "ams" }, { site: "secret" }, {}].map((it) => follow(subscribe(it)));
    await sim.run(1000);
    for (const site of ["ams", "secret"]) await node.publish(reading, { site, device: "d" }, 1);
    await sim.run(1000);
    assert.deepEqual(views, [
      { items: [{ params: { site: "ams", device: "d" }, value: 2 }], end: undefined },
      { items: [], end: "permission_denied" },
      { items: [], end: "invalid_argument" },
    ]);
  },
);

scenario(
  "a page that does not read a topic holds up no publisher, and is told of its gap",
  once,
  async (sim) => {
    const [{ value: node }] = await start(sim);
    const lines = defineTopic("lines", z.string());
    await node.serveTopic(lines, { authorize: () => true }).whenReady();
    const items = asClient(node, { name: "ada" }).topic(lines).subscribe({})
      [Symbol.asyncIterator]();
    const first = items.next();
    await sim.run(1000);
    for (let line = 0; line < 3000; line++) await node.publish(lines, {}, "x".repeat(1000));
    await first;
    await sim.run(1000);
    const rest = Array.fromAsync({ [Symbol.asyncIterator]: () => items });
    await assert.rejects(rest, (error) => error.problem.reason === "events_missed");
  },
);
