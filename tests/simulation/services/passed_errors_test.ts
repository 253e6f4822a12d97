// Declared errors of a session or service that another handler does not catch.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineService,
  defineSession,
  isServiceError,
  MycnetError,
  serviceError,
} from "../../../mod.ts";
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

scenario("the runtime's errors keep their code, but not their text", once, async (sim) => {
  const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  const user = defineSession("user", {
    ...stateless,
    methods: { signUp: call },
    indexes: { byTries: { on: ["tries"], unique: true } },
  });
  const outer = defineService("outer", { version: 1, methods: { call } });
  node.host(user, { create: () => ({ tries: 0 }), signUp: (_, { state }) => void state.tries++ });
  await node.session(user, "ada").signUp(undefined, { timeout: "30s" });
  let work;
  node.serve(outer, { call: () => work() });
  const failure = (it) => {
    work = it;
    return node.client(outer).call().then(assert.fail, (error) => error);
  };
  for (
    const signUp of [
      () => node.session(user, "secret").signUp(),
      () => node.transaction((tx) => tx.session(user, "secret").signUp()),
    ]
  ) {
    const { code, details, message } = await failure(signUp);
    assert.deepEqual([code, details], ["unique_violation", { type: "user", index: "byTries" }]);
    assert.doesNotMatch(message, /secret/);
  }
  const codes = { transaction_unknown: null, closed: "unavailable", permission_denied: "internal" };
  for (const [thrown, expected] of Object.entries(codes)) {
    const { code, message } = await failure(() =>
      Promise.reject(new MycnetError(thrown, `secret ${thrown}`))
    );
    assert.equal(code, expected ?? thrown);
    assert.ok(JSON.stringify(sim.logs).includes(`secret ${thrown}`), "the log has the text");
    assert.doesNotMatch(message, /secret/);
  }
});
