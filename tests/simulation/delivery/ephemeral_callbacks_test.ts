// The handler of an ephemeral worker's guaranteed message calls that worker, which sends another.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineSession, type Node } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const guaranteed = { reliability: "guaranteed" } as const;
const empty = new Uint8Array(0);
const methods = { take: { input: z.void(), output: z.void() } };
const stock = defineService("stock", { version: 1, methods });
const relay = defineService("relay", { version: 1, methods });
const cart = defineSession("cart", { version: 1, shards: 1, state: z.object({}), methods });

/** Starts the full node "a", and "pod", whose handlers send an audit to "a". */
async function start(sim: Simulation) {
  const plugins = {
    static: { seeds: ["a:7000"] },
    file: {},
    policy: { allow: [{ types: ["rhizomorph"], serve: ["*"] }] },
  };
  const full = { plugins: { ...plugins, raft: { bootstrap: true } } };
  const { value: a } = await sim.node("a", simulatedNode(full));
  const worker = { plugins, node: { type: "rhizomorph", ephemeral: true } } as const;
  const { value: pod } = await sim.node("pod", simulatedNode(worker));
  const handled: string[] = [];
  const audit = () => pod.send("a", "custom.audit", empty, guaranteed);
  pod.serve(stock, { take: audit });
  pod.handle("custom.take", audit);
  a.handle("custom.audit", () => void handled.push("audit"));
  a.serve(relay, { take: () => a.client(stock).take() });
  a.host(cart, { create: () => ({}), take: () => a.client(stock).take() });
  await sim.run(15_000);
  return { a, pod, handled };
}

const chains: Record<string, (node: Node) => Promise<unknown>> = {
  "a call": (node) => node.client(stock).take(),
  "two calls": (node) => node.client(relay).take(),
  "a request": (node) => node.request("pod", "custom.take", empty),
  "a session": (node) => node.session(cart, "pear").take(),
  "a transaction": (node) => node.transaction((it) => it.session(cart, "pear").take()),
};

for (const [name, callBack] of Object.entries(chains)) {
  scenario(`a send through ${name} does not wait behind its own cause`, once, async (sim) => {
    const { a, pod, handled } = await start(sim);
    a.handle("custom.order", async () => {
      await callBack(a);
      handled.push("order");
    });
    await pod.send("a", "custom.order", empty, guaranteed);
    await sim.run(60_000);
    assert.deepEqual(handled, ["order", "audit"]);
  });
}

scenario("an unrelated call's send waits behind a slow message", once, async (sim) => {
  const { a, pod, handled } = await start(sim);
  a.handle("custom.order", async () => {
    await sim.run(3000);
    handled.push("order");
  });
  const order = pod.send("a", "custom.order", empty, guaranteed);
  await sim.run(500);
  await a.client(stock).take();
  assert.deepEqual(handled, ["order", "audit"]);
  await order;
});
