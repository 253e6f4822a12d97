/** What programs notice of a reload, which is to be nothing. */
import assert from "node:assert/strict";
import { z } from "zod";
import { clusterTest } from "../../tests/harness/leaks.ts";
import { databases } from "../contracts/store.ts";
import { capability, definePlugin } from "../kernel/plugin.ts";
import type { Node } from "./node.ts";
import { linked, TestNodes } from "../../tests/doubles/node.ts";
import { defineService } from "../../service.ts";

const bank = defineService("bank", {
  version: 1,
  methods: {
    pay: { input: z.int(), output: z.int() },
    list: { input: z.void(), stream: z.string() },
  },
});

const shop = defineService("shop", {
  version: 1,
  methods: { open: { input: z.void(), output: z.string() } },
});

let folders = 0;
/** A change that nothing of a node lives through. */
async function restartAll(node: Node): Promise<void> {
  const { started } = await node.reconfigure({ node: { stateDir: `unused-${++folders}` } }, {
    force: true,
  });
  assert.ok(started.some(({ id }) => id === "peers"));
}

const token = "0123456789abcdef";
const overHttp = { admin: { listen: false, token }, "http-gateway": {} };
/** Calls `bank/pay` over HTTP. */
function payOverHttp(node: Node, headers: Record<string, string> = {}): Promise<Response> {
  return node.fetchAdmin(
    new Request("http://127.0.0.1/services/bank/pay", {
      method: "POST",
      body: "5",
      headers: {
        "content-type": "application/json",
        "authorization": `Bearer ${token}`,
        ...headers,
      },
    }),
  );
}

clusterTest("what ran with an idempotency key does not run again after a reload", async () => {
  const nodes = new TestNodes();
  await using b = await nodes.start("b");
  const seeds = { static: { seeds: ["memory://b"] } };
  await using a = await nodes.start("a", { plugins: { ...seeds, ...overHttp } });
  let ran = 0;
  await using _serving = b.serve(bank, { pay: () => ++ran, list: () => [] });
  await using _handling = b.handle("custom.pay", () => new Uint8Array([++ran]));
  const ask = async () => {
    await linked(a, "b");
    const response = await payOverHttp(a, { "idempotency-key": "over HTTP", "mycnet-node": "b" });
    return [
      await a.client(bank).pay(5, { idempotencyKey: "called", node: "b" }),
      (await a.request("b", "custom.pay", new Uint8Array(1), { idempotencyKey: "asked" }))[0],
      await response.json(),
    ];
  };
  const first = await ask();
  await restartAll(b);
  assert.deepEqual(await ask(), first);
  await restartAll(a);
  assert.deepEqual(await ask(), first);
  assert.equal(ran, 3);
});

clusterTest("a reload that ends a call does not end what its key is for", async () => {
  const nodes = new TestNodes();
  await using b = await nodes.start("b", { plugins: { services: { drainTimeout: 10 } } });
  await using a = await nodes.start("a", { plugins: { static: { seeds: ["memory://b"] } } });
  const begun = Promise.withResolvers<void>();
  const gate = Promise.withResolvers<void>();
  let ran = 0;
  await using _serving = b.serve(bank, {
    pay: async () => {
      begun.resolve();
      await gate.promise;
      return ++ran;
    },
    list: () => [],
  });
  const pay = () => a.client(bank).pay(5, { idempotencyKey: "k", node: "b", attempts: 1 });
  const first = pay();
  await begun.promise;
  const failed = assert.rejects(first, { code: "unavailable", mayHaveRun: true });
  await restartAll(b);
  await failed;
  await linked(a, "b");
  const again = pay();
  gate.resolve();
  assert.equal(await again, 1);
  assert.equal(await pay(), 1);
});

/** A plugin that restarts with the databases, and takes until `gate` opens for it. */
function slowToStop(stopping: () => void, gate: Promise<void>) {
  return definePlugin({
    name: "slow",
    summary: "Takes its time.",
    provides: capability<null>("slow"),
    needs: { databases },
    config: z.strictObject({}),
    setup: ({ own }) => {
      own({
        [Symbol.asyncDispose]: () => {
          stopping();
          return gate;
        },
      });
      return null;
    },
  });
}

clusterTest(
  "what a program calls and sends during a reload waits for its end, and the node says that it is not ready",
  async () => {
    const nodes = new TestNodes();
    await using b = await nodes.start("b");
    const stopping = Promise.withResolvers<void>();
    const gate = Promise.withResolvers<void>();
    const slow = { use: slowToStop(stopping.resolve, gate.promise) };
    await using a = await nodes.start("a", {
      plugins: { static: { seeds: ["memory://b"] }, slow, ...overHttp },
      // What starts first stops last.
      adapt: (entries) => entries.toSorted((one) => one.id === "slow" ? -1 : 0),
    });
    await using _serving = b.serve(bank, { pay: (it) => it, list: () => ["x"] });
    const arrived = Promise.withResolvers<void>();
    await using _noted = b.handle("custom.note", () => arrived.resolve());
    await using _asked = b.handle("custom.ask", (it) => it);
    await linked(a, "b");
    const client = a.client(bank);
    assert.equal(await client.pay(1), 1);
    const readyz = async () => (await a.fetchAdmin(new Request("http://127.0.0.1/readyz"))).status;
    assert.deepEqual([a.ready, await readyz(), (await payOverHttp(a)).status], [true, 200, 200]);

    const parked = a.client(shop).open();
    const reload = a.reconfigure({ plugins: { databases: { folder: "elsewhere" } } }, {
      force: true,
    });
    await stopping.promise;
    assert.deepEqual([a.ready, await readyz(), (await payOverHttp(a)).status], [false, 503, 503]);
    const other = await payOverHttp(a, {
      authorization: "Bearer of somebody whom the gateway knows",
    });
    assert.equal(other.status, 503);
    const nothing = new Uint8Array(1);
    await assert.rejects(client.pay(2, { timeout: 1 }), {
      code: "deadline_exceeded",
      mayHaveRun: false,
    });
    await assert.rejects(a.send("b", "custom.note", nothing, { signal: AbortSignal.abort() }), {
      code: "aborted",
    });
    const waiting = Promise.all([
      client.pay(3),
      Array.fromAsync(client.list()),
      a.request("b", "custom.ask", nothing),
      a.send("b", "custom.note", nothing),
    ]);
    await using late = a.handle("custom.late", () => {});
    gate.resolve();
    await reload;
    assert.deepEqual(await waiting, [3, ["x"], nothing, undefined]);
    await arrived.promise;
    await using _opening = b.serve(shop, { open: () => "from nine" });
    assert.equal(await parked, "from nine", "what waited already when the reload began");
    assert.equal(a.ready, true);
    assert.throws(() => a.handle("custom.late", () => {}), { code: "duplicate_handler" });
    void late;
  },
);

clusterTest("what waits for a reload fails when the node stops instead", async () => {
  const stopping = Promise.withResolvers<void>();
  const gate = Promise.withResolvers<void>();
  const slow = { use: slowToStop(stopping.resolve, gate.promise) };
  await using a = await new TestNodes().start("a", { plugins: { slow } });
  const reload = a.reconfigure({ plugins: { databases: { folder: "elsewhere" } } });
  const over = assert.rejects(reload, { code: "closed" });
  await stopping.promise;
  const failed = assert.rejects(a.client(bank).pay(1), { code: "closed", mayHaveRun: false });
  const stopped = a.stop();
  await failed;
  gate.resolve();
  await Promise.all([over, stopped]);
});

clusterTest("no setting of what core itself runs restarts anything", async () => {
  await using a = await new TestNodes().start("a");
  const instances = () => a.plugins().map(({ id, startMs }) => [id, startMs]);
  const before = instances();
  const settings = {
    peers: {
      idleTimeout: "6m",
      linksPerPeer: 2,
      healthCheck: { interval: "2s" },
      link: { batch: { delay: 1 } },
    },
    delivery: { retries: 5, window: { messages: 5 }, maxSenders: 5 },
    messenger: { maxResults: 5 },
    services: { maxResults: 5 },
    spores: { maxRecords: 5 },
    latent: { interval: "9s" },
    bulk: { idleTimeout: "9s" },
    policy: {},
  };
  const { started, stopped, reconfigured } = await a.reconfigure({ plugins: settings });
  assert.deepEqual([...started, ...stopped], []);
  assert.deepEqual(reconfigured.toSorted(), [
    "bulk",
    "delivery",
    "latent",
    "messenger",
    "peers",
    "services",
    "spores",
  ]);
  assert.deepEqual(instances(), before);
});

clusterTest("what reconfigure says counts, over what createNode was given", async () => {
  const nodes = new TestNodes();
  await using b = await nodes.start("b");
  await using a = await nodes.start("a", {
    node: { rack: "r1", datacenter: "dc1" },
    plugins: { static: { seeds: [] } },
  });
  await a.reconfigure({
    node: { rack: "r2" },
    plugins: { static: { seeds: ["memory://b"] } },
  });
  await linked(a, "b");
  const { rack, datacenter } = a.self;
  assert.deepEqual([rack, datacenter], ["r2", "dc1"]);
  assert.equal(b.id, "b");
});
