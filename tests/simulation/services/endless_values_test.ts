// A value that holds one object many times is small in memory, and endless for whatever walks it.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineMessage,
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineTopic,
  defineWorkflow,
} from "../../../mod.ts";
import { extendedScenario } from "../harness.ts";
import { ProgramCluster } from "../sessions/program.ts";

const text = "x".repeat(1 << 16);
let reads = 0;
/** The encoder reads this 512 times. A walk that has no limit fails, where it would hang. */
const leaf = {
  get text() {
    reads++;
    if (reads > 20_000) throw new Error("a walk has no limit");
    return text;
  },
};
const endless = { v: Array.from({ length: 40 }).reduce((v) => [v, v], leaf) };
const small = { v: 1 };

function definitionsOf(v) {
  const box = z.object({ v });
  const give = { input: z.void(), output: box };
  const take = { input: box, output: z.void() };
  const act = { input: z.void(), output: z.void() };
  const upload = { input: z.void(), upload: box, output: z.void() };
  const methods = { take, give, keep: act, emit: act, schedule: act };
  return {
    box,
    shop: defineService("shop", { version: 1, methods: { take, give, upload } }),
    cart: defineSession("cart", { version: 1, shards: 1, state: box, events: box, methods }),
    orders: defineTable("orders", { state: box, shards: 1 }),
    packing: defineQueue("packing", { version: 1, input: box, output: box, attempts: 1 }),
    checkout: defineWorkflow("checkout", {
      version: 1,
      shards: 1,
      input: box,
      output: box,
      signals: { change: box },
    }),
    placed: defineMessage("custom.placed", box, box),
    news: defineTopic("news", box),
  };
}

function serve(node, { shop, cart, orders, packing, checkout, placed }) {
  node.serve(shop, {
    take() {},
    give: () => endless,
    upload: async (_, { upload }) => void await Array.fromAsync(upload),
  });
  node.handle(placed, () => endless);
  node.work(packing, () => endless);
  node.host(cart, {
    create: () => ({ v: 1 }),
    take() {},
    give: () => endless,
    keep: (_, { state }) => void (state.v = endless.v),
    emit: (_, context) => context.publish(endless),
    schedule: (_, context) =>
      context.setTimer("later", { after: "1s", method: "take", input: endless }),
  });
  node.host(checkout, () => endless);
  return node.host(orders, {});
}

function waysIn(node, { box, shop, cart, orders, packing, checkout, placed, news }) {
  const calls = node.client(shop);
  const session = node.session(cart, "ada");
  const table = node.table(orders);
  const store = node.store("drafts", box);
  return {
    "a call": () => calls.take(endless),
    "a keyed call": () => calls.take(endless, { idempotencyKey: "1" }),
    "an output": () => calls.give(),
    "an upload": () => calls.upload(undefined, [endless]),
    "a message": () => node.send("a", placed, endless),
    "a reply": () => node.request("a", placed, small),
    "a topic's value": () => node.publish(news, {}, endless),
    "a session's input": () => session.take(endless),
    "a session's keyed input": () => session.take(endless, { idempotencyKey: "1" }),
    "a session's output": () => session.give(),
    "a session's state": () => session.keep(),
    "a session's event": () => session.emit(),
    "a session's timer": () => session.schedule(),
    "a record": () => table.put("1", endless),
    "a record's changes": () => table.update("1", endless),
    "a record's computed changes": () => table.update("1", () => endless),
    "a record in a transaction": () => node.transaction((tx) => tx.table(orders).put("1", endless)),
    "an import": () => node.sessions(cart).importMany([{ key: "b", state: endless }]),
    "a bulk update": () => table.updateMany({ prefix: "" }, (it) => void (it.v = endless.v)),
    "a store's value": () => store.set("1", endless),
    "a store's update": () => store.update("1", () => endless),
    "a job": () => node.queue(packing).add(endless),
    "a job's result": async () => {
      await node.queue(packing).add(small, { id: "1" });
      await node.queue(packing).result("1");
    },
    "a run": () => node.workflow(checkout, "1").start(endless),
    "a signal": () =>
      node.workflow(checkout, "2").signal("change", endless, { start: { input: small } }),
  };
}

// The runtime walks a value along its schema, so a recursive one leads furthest.
extendedScenario(
  "every way in refuses an endless value at the size limit",
  { seeds: 1 },
  async (sim) => {
    const definitions = definitionsOf(z.json());
    const cluster = await ProgramCluster.start(sim, "a", (node) => serve(node, definitions));
    const node = cluster.node("a");
    await node.table(definitions.orders).put("1", small);
    await node.store("drafts", definitions.box).set("1", small);
    for (const [way, send] of Object.entries(waysIn(node, definitions))) {
      reads = 0;
      const error = await Promise.try(send).then(
        () => assert.fail(`${way} was accepted`),
        (it) => it,
      );
      assert.match(error.message, /no limit is above 16777216|exceeds a size limit/, way);
      const wrapper = {
        "an import": "conflict",
        "a bulk update": "conflict",
        "a job's result": "job_failed",
      };
      assert.equal(error.code, wrapper[way] ?? "too_large", way);
    }
  },
);
