/** The public gateway while its node starts and stops, and during a deploy. */
import assert from "node:assert/strict";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { maintenance } from "../../../core/contracts/node.ts";
import { defineService } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { freePort } from "../../harness/ports.ts";

const order = z.object({ item: z.string() });
const stock = { input: z.null(), output: z.string() };
const v1 = defineService("shop", {
  version: 1,
  methods: { buy: { input: order, output: z.string() }, stock },
});
const v2 = defineService("shop", {
  version: 2,
  methods: {
    buy: { input: order.extend({ coupon: z.string().optional() }), output: z.string() },
    stock,
    left: { input: z.null(), output: z.number(), timeout: "20s" },
  },
});
const gateway = { bindAddress: "127.0.0.1:0", services: ["shop"], anonymous: ["shop"] };

function start(nodes: number, config: object = {}, options: object = {}) {
  return createTestCluster(nodes, {
    node: (at) => ({
      plugins: {
        raft: false,
        services: { balancer: "round_robin" },
        admin: { listen: false, token: "0123456789abcdef" },
        "public-gateway": at === 0 && { ...gateway, ...config },
      },
      ...options,
    }),
  });
}

async function post(address: string, path: string, input: unknown, more: object = {}) {
  const response = await fetch(`${address}/services/${path}`, {
    method: "POST",
    headers: { "content-type": "application/json", ...more },
    body: JSON.stringify(input),
  });
  return { status: response.status, body: await response.json() };
}

async function isOpen(address: string): Promise<boolean> {
  const port = Number(new URL(address).port);
  return await Deno.connect({ hostname: "127.0.0.1", port }).then(
    (it) => (it.close(), true),
    () => false,
  );
}

for (const maxConnections of [false, 16]) {
  Deno.test(`a stopping gateway closes its port and finishes its calls (maxConnections: ${maxConnections})`, async () => {
    await using cluster = await start(2, { maxConnections });
    const [front, back] = cluster.nodes;
    const [begun, answer] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()];
    back.serve(v1, { buy: () => (begun.resolve(), answer.promise), stock: () => "plenty" });
    const { address } = front.get(publicGateway);
    const slow = post(address, "shop/buy", { item: "pear" });
    await begun.promise;
    const ask = () => post(address, "shop/stock", null).catch(() => undefined);
    await ask(); // A port that has had no request for a second closes at once.
    const stopped = cluster.remove(front);
    const statuses = new Set<number>();
    for (let it; (it = await ask()) !== undefined;) statuses.add(it.status);
    assert.deepEqual([...statuses], [200]);
    assert.equal(await isOpen(address), false);
    answer.resolve("bought");
    assert.deepEqual(await slow, { status: 200, body: "bought" });
    await stopped;
  });
}

Deno.test("the port is closed and the node is not ready until the application has started", async () => {
  const bindAddress = `127.0.0.1:${freePort()}`;
  const started = Promise.withResolvers<void>();
  await using cluster = await start(1, { bindAddress }, { readyAfter: started.promise });
  const [node] = cluster.nodes;
  const seen = async () => [
    (await node.get(maintenance).report(node.id)).state,
    (await node.fetchAdmin(new Request("http://127.0.0.1/readyz"))).status,
    await isOpen(node.get(publicGateway).address),
  ];
  assert.deepEqual(await seen(), ["starting", 503, false]);
  started.resolve();
  await started.promise;
  assert.deepEqual(await seen(), ["ready", 200, true]);
});

Deno.test("during a deploy, calls go only to servers with the schemas that the gateway shows", async () => {
  await using cluster = await start(3);
  const [front, old, fresh] = cluster.nodes;
  old.serve(v1, { buy: () => "old", stock: () => "old" });
  const served = fresh.serve(v2, {
    buy: () => "new",
    stock: () => "new",
    left: (_, context) => context.deadline(),
  });
  for (const { id } of [old, fresh]) await front.client(v1).stock(null, { node: id });
  const { address } = front.get(publicGateway);
  const answers = async (path: string, input: unknown) => {
    const all = new Set<unknown>();
    for (let call = 0; call < 6; call++) all.add((await post(address, path, input)).body);
    return [...all].sort();
  };
  assert.deepEqual(await answers("shop/buy", { item: "pear", coupon: "half" }), ["new"]);
  assert.deepEqual(await answers("shop/stock", null), ["new", "old"]);
  assert.ok((await post(address, "shop/left", null)).body > 15_000, "the method's own timeout");

  await served[Symbol.asyncDispose](); // A rollback.
  assert.deepEqual(await answers("shop/buy", { item: "pear" }), ["old"]);
  const { status, body } = await post(address, "shop/left", null);
  assert.deepEqual([status, body.mayHaveRun], [503, false]);
});

Deno.test("404 is for what is not published, and a refusal says that nothing ran", async () => {
  await using cluster = await start(1, { tokens: { till: { token: "0123456789abcdef" } } });
  const { address } = cluster.nodes[0].get(publicGateway);
  const headers = { authorization: "Bearer 0123456789abcdef", "mycnet-timeout": "20" };
  const refusal = async (path: string) => {
    const { status, body } = await post(address, path, null, headers);
    return [status, body.mayHaveRun];
  };
  assert.deepEqual(await refusal("shop/stock"), [503, false]);
  assert.deepEqual(await refusal("bank/pay"), [404, false]);
});
