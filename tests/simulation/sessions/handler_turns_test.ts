// Synchronous handlers of different keys that arrive together.
import assert from "node:assert/strict";
import process from "node:process";
import { z } from "zod";
import { defineSession, defineWorkflow } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { once, patient } from "./fixture.ts";

const visits = defineSession("visit", {
  version: 1,
  shards: 1,
  state: z.object({ latest: z.object({ user: z.string() }) }),
  methods: {
    note: { input: z.string(), output: z.void() },
    user: { input: z.void(), output: z.string(), readOnly: true },
  },
});

scenario("a handler's state is taken before the next handler runs", once, async (sim) => {
  const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  const shared = { user: "" };
  node.host(visits, {
    create: () => ({ latest: { user: "" } }),
    note(user, { state }) {
      shared.user = user;
      state.latest = shared;
    },
    user: (_, { state }) => state.latest.user,
  });
  const users = ["ada", "bob", "cy"];
  for (const it of users) await node.session(visits, it).note("nobody", patient);
  await Promise.all(users.map((it) => node.session(visits, it).note(it)));
  assert.deepEqual(await Promise.all(users.map((it) => node.session(visits, it).user())), users);
});

const tours = defineWorkflow("tour", { version: 1, shards: 1, input: z.string() });

const requests = {
  calls: (node, key, user) => node.session(visits, key).note(user, patient),
  transactions: (node, key, user) =>
    node.transaction((tx) => tx.session(visits, key).note(user), patient),
  starts: (node, key, user) => node.workflow(tours, key + user).start(user),
};
for (const [kind, request] of Object.entries(requests)) {
  scenario(`${kind} that compute for long take turns with other work`, once, async (sim) => {
    let computedMs = 0;
    const { value: node } = await sim.node("a", (host, context) => {
      const now = host.now.bind(host);
      host.now = () => now() + computedMs;
      return simulatedNode({ plugins: { raft: true } })(host, context);
    });
    let handlerMs = 0;
    let inTurn = 0;
    let mostInTurn = 0;
    const compute = (): void => {
      computedMs += handlerMs;
      mostInTurn = Math.max(mostInTurn, ++inTurn);
      queueMicrotask(() => process.nextTick(() => inTurn = 0));
    };
    node.host(visits, {
      create: () => ({ latest: { user: "" } }),
      note: (user, { state }) => {
        state.latest = { user };
        compute();
      },
      user: assert.fail,
    });
    const input = z.string().superRefine(compute);
    node.host(defineWorkflow("tour", { version: 1, shards: 1, input }), () => {});
    const requestAll = (user: string) =>
      Promise.all(Array.from({ length: 60 }, (_, key) => request(node, `${key}`, user)));
    await requestAll("ada");
    await sim.run(100);
    handlerMs = 5;
    mostInTurn = 0;
    await requestAll("bob");
    assert.ok(mostInTurn > 0 && mostInTurn <= 20, `${mostInTurn} ran in one turn`);
  });
}
