// Declared errors of a session or service that another handler does not catch.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineSession, isServiceError, serviceError } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { once } from "../coordination/fixture.ts";
import { scenario } from "../harness.ts";

const call = { input: z.void(), output: z.void() };
const errors = { soldOut: z.object({ left: z.int() }) };
const stateless = { version: 1, shards: 1, state: z.object({ tries: z.int() }) };
const show = defineSession("show", {
  ...stateless,
  methods: { hold: call },
  errors: { soldOut: z.object({ left: z.int(), margin: z.int() }) },
});
const cart = defineSession("cart", {
  ...stateless,
  methods: { add: call, tries: { input: z.void(), output: z.int() } },
  errors,
});
const shop = defineService("shop", {
  version: 1,
  methods: { buy: call, checkOut: call, nested: call, watch: { input: z.void(), stream: z.int() } },
  errors,
});

scenario("a declared error passes through every handler that declares it", once, async (sim) => {
  const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  const create = () => ({ tries: 0 });
  const key = 'a "secret": key';
  node.host(show, {
    create,
    hold() {
      throw serviceError(show, "soldOut", { left: 0, margin: 7 }, "sorry: no seats");
    },
  });
  node.host(cart, {
    create,
    add(_, { state }) {
      state.tries++;
      return node.session(show, key).hold();
    },
    tries: (_, { state }) => state.tries,
  });
  const client = node.client(shop, { timeout: "30s" });
  node.serve(shop, {
    buy: () => node.session(show, key).hold(),
    checkOut: () => node.transaction((tx) => tx.session(show, key).hold()),
    nested: () => node.transaction((tx) => tx.session(cart, "ann").add()),
    async *watch() {
      yield 1;
      await node.session(show, key).hold();
    },
  });
  const passed = (outer: typeof shop | typeof cart) => (error: unknown) => {
    assert.ok(isServiceError(outer as typeof shop, error), `${error}`);
    assert.deepEqual([error.errorName, error.data], ["soldOut", { left: 0 }]);
    assert.match(error.message, /^(shop\/\w+|cart\/add of "ann") on a: sorry: no seats$/);
    return true;
  };
  await assert.rejects(client.buy(), passed(shop));
  await assert.rejects(client.checkOut(), passed(shop));
  await assert.rejects(client.nested(), passed(shop));
  await assert.rejects(Array.fromAsync(client.watch()), passed(shop));
  await assert.rejects(node.session(cart, "ann").add(), passed(cart));
  assert.equal(await node.session(cart, "ann").tries(), 0);
});
