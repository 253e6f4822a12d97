// An `authorize` function that reads its own key, while other requests change that key.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { z } from "zod";
import {
  defineService,
  defineSession,
  defineTable,
  defineWorkflow,
  detached,
} from "../../../mod.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";

const pages = defineTable("page", {
  state: z.object({ name: z.string(), owner: z.string(), likes: z.int().default(0) }),
  shards: 1,
  indexes: { byName: { on: ["name"] } },
  methods: {
    owner: { input: z.void(), output: z.string().optional(), readOnly: true },
    ownerUnderLock: { input: z.void(), output: z.string().optional() },
    like: { input: z.void(), output: z.void() },
  },
});
const owners = defineService("owners", {
  version: 1,
  methods: { of: { input: z.string(), output: z.string().optional() } },
});
const handlers = {
  owner: (_, { state }) => state.owner,
  ownerUnderLock: (_, { state }) => state.owner,
  like: (_, { state }) => void state.likes++,
};

const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
const outcomeOf = (call) => call.then(() => "answered", (error) => error.code);
const absent = (error) => error.code === "not_found" ? undefined : Promise.reject(error);

/** A batching loader reads in the async context of whoever has started the batch. */
const inOtherContext = AsyncLocalStorage.snapshot();

/** The ways in which a rule can learn who owns a page. */
const reads = {
  get: async (node, key) => (await node.table(pages).get(key))?.owner,
  getMany: async (node, key) => (await node.table(pages).getMany([key, "other"]))[0]?.owner,
  method: (node, key) => node.session(pages, key).owner().catch(absent),
  "locking method": (node, key) => node.session(pages, key).ownerUnderLock().catch(absent),
  index: async (node, key) =>
    (await node.sessions(pages).index("byName", { name: key }).page()).items[0]?.state.owner,
  transaction: (node, key) =>
    node.transaction(async (tx) => (await tx.table(pages).get(key))?.owner),
  service: (node, key) => node.client(owners).of(key),
  detached: (node, key) => detached(() => reads.get(node, key)),
  loader: (node, key) => inOtherContext(() => reads.get(node, key)),
};

function pageTest(title: string, body) {
  Deno.test(title, () =>
    simulate({ seed: 1, runs: 1, stopNodes: false }, async (sim) => {
      const plugins = { file: {}, raft: { bootstrap: true } };
      const { value: node } = await sim.node(
        "a",
        simulatedNode({ node: { type: "sclerotia" }, plugins }),
      );
      // One node sends its calls of a key in order, so Eve uses another.
      const { value: other } = await sim.node(
        "b",
        simulatedNode({
          node: { type: "rhizomorph" },
          plugins: { static: { seeds: ["a:7000"] }, raft: {} },
        }),
      );
      node.serve(owners, { of: (key) => reads.get(node, key) });
      const rule = { runs: 0, read: reads.get, onRead: () => {} };
      const isFreeOrOwn = async (client, key) => {
        const owner = await rule.read(node, key);
        rule.onRead();
        await pause(client.name === "eve" ? 100 : 5);
        return owner === undefined || owner === client.name;
      };
      await node.host(pages, handlers, {
        authorize({ client, key }) {
          rule.runs++;
          return client.name === "agent" || isFreeOrOwn(client, key);
        },
      }).whenReady();
      await sim.run(3000);
      const as = (name: string, key: string) =>
        asClient(name === "eve" ? other : node, { name }).session(pages, key);
      await body({ sim, node, other, rule, as });
    }));
}

pageTest("a request does not overtake the owner's first write", async ({ node, rule, as }) => {
  for (const [name, read] of Object.entries(reads)) {
    rule.read = read;
    for (const method of ["put", "get", "delete"]) {
      const key = `${name} ${method}`;
      const hasRead = new Promise((resolve) => rule.onRead = resolve);
      const input = method === "put" ? { name: key, owner: "eve" } : undefined;
      const byEve = outcomeOf(as("eve", key)[method](input));
      assert.equal(await Promise.race([hasRead, byEve]), undefined, key);
      await as("ada", key).put({ name: key, owner: "ada" });
      assert.equal(await byEve, "permission_denied", key);
      assert.equal((await node.table(pages).get(key)).owner, "ada", key);
    }
  }
});

pageTest("the calls of a key that keeps changing pass at the second try", async (it) => {
  await it.node.table(pages).put("hot", { name: "hot", owner: "ada" });
  let ticks = 0;
  const tick = () => it.node.session(pages, "hot").like().then(() => ticks++);
  const ticking = setInterval(tick, 2);
  const page = it.as("ada", "hot");
  await Promise.all(Array.from({ length: 40 }, (_, at) => at % 2 ? page.like() : page.get()));
  clearInterval(ticking);
  await tick();
  assert.ok(it.rule.runs <= 80, `${it.rule.runs} runs`);
  assert.equal((await it.node.table(pages).get("hot")).likes, ticks + 20);
});

pageTest("a rule that returns no promise runs once", async ({ node, rule, as }) => {
  await node.table(pages).put("hot", { name: "hot", owner: "ada" });
  await Promise.all(Array.from({ length: 20 }, () => as("agent", "hot").like()));
  assert.equal(rule.runs, 20);
});

pageTest("a rule that changes its key each time fails, and frees the key", async (it) => {
  await it.node.table(pages).put("hot", { name: "hot", owner: "ada" });
  it.rule.read = (node, key) => node.session(pages, key).like();
  await assert.rejects(it.as("ada", "hot").delete(), { code: "conflict" });
  assert.equal(await it.node.session(pages, "hot").ownerUnderLock(), "ada");
});

pageTest("a signal does not overtake the start of another user's run", async ({ node, other }) => {
  const order = defineWorkflow("order", {
    version: 1,
    shards: 1,
    input: z.string(),
    signals: { cancel: z.null() },
  });
  const hasRead = Promise.withResolvers<void>();
  await node.host(order, (_, run) => run.signal("cancel"), {
    async authorize({ client, key }) {
      const run = await node.workflow(order, key).get();
      hasRead.resolve();
      await pause(100);
      return run === undefined || run.input === client.name;
    },
  }).whenReady();
  const byEve = outcomeOf(
    asClient(other, { name: "eve" }).workflow(order, "1").signal("cancel", null),
  );
  await hasRead.promise;
  await node.workflow(order, "1").start("ada");
  assert.equal(await byEve, "permission_denied");
  await asClient(other, { name: "ada" }).workflow(order, "1").signal("cancel", null);
});

pageTest("a read from a backup does not overtake the owner's first write", async (it) => {
  const plugins = { static: { seeds: ["a:7000"] }, file: {}, raft: {} };
  const { value: second } = await it.sim.node(
    "c",
    simulatedNode({ node: { type: "sclerotia" }, plugins }),
  );
  await second.host(pages, handlers, {
    async authorize({ key }) {
      const owner = await reads.get(second, key);
      it.rule.onRead();
      await pause(100);
      return owner === undefined;
    },
  }).whenReady();
  await it.sim.run(20_000);
  // One of the two hosts is the backup.
  for (const [reader, writer] of [[second, it.node], [it.node, second]]) {
    const key = reader.id;
    const hasRead = new Promise((resolve) => it.rule.onRead = resolve);
    const byEve = outcomeOf(asClient(reader, { name: "eve" }).session(pages, key).get());
    assert.equal(await Promise.race([hasRead, byEve]), undefined);
    await writer.table(pages).put(key, { name: key, owner: "ada" });
    assert.equal(await byEve, "permission_denied");
  }
});

/** Collects a subscription's events, and the code of its error. */
function follow(events) {
  const seen = { values: [], end: undefined };
  (async () => {
    for await (const { value } of events) seen.values.push(value);
    seen.end = "done";
  })().catch((error) => seen.end = error.code);
  return seen;
}

pageTest("a subscription to a free key gets nothing of another owner", async (it) => {
  const { sim, node, other } = it;
  const diary = defineSession("diary", {
    version: 1,
    shards: 1,
    state: z.object({ owner: z.string().optional() }),
    events: z.string(),
    methods: {
      write: { input: z.string(), output: z.void() },
      owner: { input: z.void(), output: z.string().optional(), readOnly: true },
    },
  });
  const isFreeOrOwn = async ({ name }, key) => {
    const owner = await node.session(diary, key).owner();
    await pause(100);
    return owner === undefined || owner === name;
  };
  await node.host(diary, {
    create: () => ({}),
    write(text, { state, publish }) {
      state.owner = "ada";
      publish(text);
    },
    owner: handlers.owner,
  }, { authorize: ({ client, key }) => client.name === "agent" || isFreeOrOwn(client, key) })
    .whenReady();
  await sim.run(3000);
  // Ada takes the key while the rule runs, or after the subscriptions have started.
  for (const delayMs of [50, 1000]) {
    const key = `after ${delayMs}`;
    const streams = ["agent", "eve", "ada"].map((name) =>
      follow(asClient(other, { name }).session(diary, key).subscribe({ after: 0 }))
    );
    await sim.run(delayMs);
    for (const text of ["one", "two"]) await node.session(diary, key).write(text);
    await sim.run(1000);
    const all = { values: ["one", "two"], end: undefined };
    assert.deepEqual(streams, [all, { values: [], end: "permission_denied" }, all], key);
  }
});

pageTest("a subscription to a free id gets nothing of another user's run", async (it) => {
  const { sim, node, other } = it;
  const order = defineWorkflow("order", {
    version: 1,
    shards: 1,
    input: z.string(),
    events: z.string(),
  });
  await node.host(order, async (_, run) => {
    await run.emit("paid");
  }, {
    async authorize({ client, key }) {
      const run = await node.workflow(order, key).get();
      return run === undefined || run.input === client.name;
    },
  }).whenReady();
  await sim.run(3000);
  const [eve, ada] = ["eve", "ada"].map((name) =>
    follow(asClient(other, { name }).workflow(order, "1").subscribe({ after: 0 }))
  );
  await sim.run(1000);
  await node.workflow(order, "1").start("ada");
  await sim.run(2000);
  assert.deepEqual(eve, { values: [], end: "permission_denied" });
  assert.deepEqual(ada, { values: [{ type: "event", event: "paid" }], end: "done" });
});
