// A gateway's clients get no other client's result, and repeat no call by accident.
import assert from "node:assert/strict";
import { z } from "zod";
import { client, sessions } from "../../../client/mod.ts";
import { defineService, defineSession } from "../../../mod.ts";
import { publicGateway } from "../../../plugin.ts";
import { simulatedNode } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";
import { scenario } from "../harness.ts";
import { flow, once, sleep } from "../workflows/fixture.ts";

const methods = { pay: { input: z.int(), output: z.int() } };
const bank = defineService("bank", { version: 1, methods });
const account = defineSession("account", { version: 1, shards: 1, state: z.int(), methods });
const prices = defineService("prices", {
  version: 1,
  methods: { quote: { ...methods.pay, idempotent: true } },
});
const open = { authorize: () => true };

async function start(sim) {
  const names = ["bank", "account"];
  const gateway = { listen: false, basePath: "/", services: names, anonymous: names };
  const plugins = { file: {}, raft: { bootstrap: true }, "public-gateway": gateway };
  const config = { node: { type: "sclerotia" }, plugins };
  const { value: node } = await sim.node("a", simulatedNode(config));
  await node.host(account, {
    create: () => 0,
    pay: (amount, context) => context.state += amount,
  }, open).whenReady();
  const send = (url: string, init: RequestInit): Promise<Response> => {
    const headers = new Headers(init.headers);
    headers.set("host", "localhost");
    return node.get(publicGateway).fetch(new Request(url, { ...init, headers }));
  };
  return { node, send };
}

const key = { idempotencyKey: "order/1" };
const keyedWork = {
  transaction: (node) => node.transaction((tx) => tx.session(account, "shop").pay(1), key),
  "session call": (node) => node.session(account, "shop").pay(1, key),
  "idempotent call": (node) => node.client(prices).quote(1, key),
  signal: (node) => node.workflow(flow, "r").signal("go", 1, key).then(() => 1),
};

for (const [kind, work] of Object.entries(keyedWork)) {
  scenario(`the key of a handler's ${kind} is refused for another client`, once, async (sim) => {
    const { node } = await start(sim);
    node.host(flow, (_, run) => run.sleep("long", "1d"));
    await node.workflow(flow, "r").start(null);
    node.serve(prices, { quote: () => 1 });
    node.serve(
      bank,
      { pay: () => work(node).catch(({ code }) => code === "conflict" ? -1 : -2) },
      open,
    );
    const payAs = (name: string) => asClient(node, { name }).client(bank).pay(1);
    assert.equal(await payAs("jwt:ada"), 1);
    assert.equal(await payAs("jwt:bob"), -1);
    assert.equal(await payAs("jwt:ada"), 1);
    assert.equal(await work(node), 1, "a job may repeat a request's key");
  });
}

scenario("a request that a browser sends again by itself runs once", once, async (sim) => {
  const { node, send } = await start(sim);
  let payments = 0;
  node.serve(bank, { pay: () => ++payments }, open);
  const fetch = async (url: string, init: RequestInit): Promise<Response> => {
    const body = await new Response(init.body).text();
    await send(url, { ...init, body });
    return await send(url, { ...init, body });
  };
  const { pay } = client<typeof bank>("http://localhost/services/bank", { fetch });
  await assert.rejects(pay(1), { code: "answer_gone", mayHaveRun: true });
  assert.equal(payments, 1);
});

for (const [sleepMs, outcome] of [[60_000, 10], [1_800_000, "unreachable"]] as const) {
  scenario(`a session's call runs once across a sleep of ${sleepMs} ms`, once, async (sim) => {
    const { node, send } = await start(sim);
    let hasSlept = false;
    const fetch = async (url: string, init: RequestInit): Promise<Response> => {
      const response = await send(url, init);
      if (hasSlept) return response;
      hasSlept = true;
      await sleep(sleepMs);
      throw new TypeError("Failed to fetch");
    };
    const options = { fetch, timeout: "1h" };
    const ada = sessions<typeof account>("http://localhost/services/account", options)("ada");
    assert.equal(await ada.pay(10).catch(({ code }) => code), outcome);
    assert.equal(await node.session(account, "ada").pay(0), 10);
  });
}

scenario(
  "a user's key for a session lasts a day, and an automatic one minutes",
  once,
  async (sim) => {
    const { node, send } = await start(sim);
    const inMemory = defineSession("cache", {
      version: 1,
      shards: 1,
      durability: "memory",
      state: z.int(),
      methods,
    });
    node.host(inMemory, { create: () => 0, pay: (amount, context) => context.state += amount });
    let automaticKey = "";
    const fetch = (url: string, init: RequestInit): Promise<Response> => {
      automaticKey ||= new Headers(init.headers).get("idempotency-key")!;
      return send(url, init);
    };
    const accountOf = sessions<typeof account>("http://localhost/services/account", { fetch });
    await accountOf("automatic").pay(1);
    const ownKey = { idempotencyKey: `random-${crypto.randomUUID()}` };
    const repeat = async () => [
      await accountOf("automatic").pay(1, { idempotencyKey: automaticKey }),
      await node.session(inMemory, "ada").pay(1, key),
      await accountOf("own").pay(1, ownKey),
      await node.session(account, "node").pay(1, key),
    ];
    assert.deepEqual(await repeat(), [1, 1, 1, 1]);
    for (const [hours, expected] of [[23, [2, 2, 1, 1]], [1, [3, 3, 2, 2]]] as const) {
      sim.clock("a").step(hours * 3_600_000);
      await sim.run(12 * 60_000);
      assert.deepEqual(await repeat(), expected);
    }
  },
);

scenario("an anonymous client's key must be unguessable", once, async (sim) => {
  const { node } = await start(sim);
  let payments = 0;
  node.serve(bank, { pay: () => ++payments }, open);
  const payFrom = (address: string, idempotencyKey: string) =>
    asClient(node, { name: `anonymous:${address}` }).client(bank).pay(1, { idempotencyKey });
  const refusal = { code: "invalid_argument", mayHaveRun: false, message: /random UUID/ };
  for (const it of ["open-cart", "random-1"]) {
    await assert.rejects(payFrom("192.0.2.1", it), refusal);
  }
  const cart = `cart/${crypto.randomUUID()}`;
  assert.deepEqual([await payFrom("192.0.2.1", cart), await payFrom("192.0.2.2", cart)], [1, 1]);
});
