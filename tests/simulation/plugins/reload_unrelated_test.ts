// The restart of a user's plugin does no harm to work that never uses it.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineQueue, defineService, defineTopic } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import {
  database,
  once,
  outcomeOf,
  type Setup,
  sleep,
  slowSetup,
  startCaller,
  startServer,
  underLoad,
} from "./reload_fixture.ts";

const method = { input: z.void(), output: z.void() };
const shop = defineService("shop", { version: 1, methods: { price: method, report: method } });
const byte = new Uint8Array(1);

scenario("slow calls keep all their time beside calls that use the plugin", once, async (sim) => {
  const { reload } = await startServer(sim, slowSetup(1000), (node) => {
    node.serve(shop, { price: () => void node.get(database), report: () => sleep(4500) });
  });
  const client = (await startCaller(sim)).client(shop);
  const submit = () => Promise.all([client.price(), client.report()]);
  assert.deepEqual(await underLoad(sim, reload, submit, 300), ["ok"]);
});

scenario("a long call does not keep the calls that use the plugin waiting", once, async (sim) => {
  const { reload } = await startServer(sim, slowSetup(300), (node) => {
    node.serve(shop, { price: () => void node.get(database), report: () => sleep(20_000) });
  });
  const client = (await startCaller(sim)).client(shop);
  void outcomeOf(client.report(undefined, { timeout: "30s" }));
  const submit = () => client.price(undefined, { timeout: "1s" });
  assert.deepEqual(await underLoad(sim, reload, submit, 280), ["ok"]);
});

scenario("a running handler's own calls and requests do not wait", once, async (sim) => {
  const { reload } = await startServer(sim, slowSetup(300), (node) => {
    node.handle("custom.ask", () => sleep(600));
    node.serve(shop, {
      price: () => sleep(600),
      async report() {
        await sleep(1100);
        await node.request("a", "custom.ask", byte);
        await node.client(shop).price();
        await node.client(shop).price();
      },
    });
  });
  const reported = outcomeOf((await startCaller(sim)).client(shop).report());
  await sim.run(50);
  await sim.track("reload", reload());
  assert.equal(await sim.track("call", reported), "ok");
});

scenario("values and messages do not pile up during a slow restart", once, async (sim) => {
  const ticks = defineTopic("ticks", z.int());
  const handled = { messages: 0, values: 0 };
  const { reload } = await startServer(sim, slowSetup(3000), async (node) => {
    node.handle("custom.tick", () => void handled.messages++);
    await node.subscribe(ticks, {}, () => void handled.values++, { backlog: 50 });
  });
  const caller = await startCaller(sim);
  const reloaded = reload();
  for (let tick = 0; tick < 100; tick++) {
    void caller.send("a", "custom.tick", byte);
    void caller.publish(ticks, {}, tick);
    await sim.run(10);
  }
  await sim.run(500);
  assert.deepEqual(handled, { messages: 100, values: 100 });
  await sim.track("reload", reloaded);
});

scenario("a stop starts the work that waits for a restart", once, async (sim) => {
  let messages = 0;
  const { machine, reload } = await startServer(sim, slowSetup(25_000), (node) => {
    node.serve(shop, { price() {}, report() {} });
    node.handle("custom.tick", () => void messages++);
  });
  const caller = await startCaller(sim);
  void outcomeOf(reload());
  await sim.run(100);
  const priced = outcomeOf(caller.client(shop).price(undefined, { timeout: "30s" }));
  await sim.track("send", caller.send("a", "custom.tick", byte, { reliability: "high" }));
  const stopped = machine.stop();
  await sim.run(500);
  assert.equal(messages, 1);
  await sim.track("stop", stopped);
  assert.equal(await sim.track("call", priced), "ok");
});

scenario("the setups of two nodes that reload together can ask each other", once, async (sim) => {
  const start = (id: string, peer: string) => {
    const setup: Setup = ({ config, needs }) =>
      config.revision > 0 && needs.messenger.request(peer, "custom.ask", byte);
    return startServer(sim, setup, (node) => node.handle("custom.ask", () => sleep(1200)), { id });
  };
  const servers = [await start("a", "b"), await start("b", "a")];
  await sim.run(3000);
  const sinceMs = sim.now;
  await sim.track("reloads", Promise.all(servers.map((it) => it.reload())));
  assert.ok(sim.now - sinceMs < 2000);
});

scenario("a setup can wait for a job of its own node", once, async (sim) => {
  const warmups = defineQueue("warmups", { version: 1, input: z.int() });
  const setup: Setup = async ({ config, needs }) => {
    if (config.revision === 0) return;
    const queue = needs.queues.queue(warmups);
    await queue.result((await queue.add(1)).id);
  };
  const { reload } = await startServer(sim, setup, (node) => node.work(warmups, () => {}));
  await sim.run(15_000);
  const sinceMs = sim.now;
  await sim.track("reload", reload());
  assert.ok(sim.now - sinceMs < 1000);
});
