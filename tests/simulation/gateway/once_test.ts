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
