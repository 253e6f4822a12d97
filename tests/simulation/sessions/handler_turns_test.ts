// Synchronous handlers of different keys that arrive together.
import assert from "node:assert/strict";
import process from "node:process";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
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

scenario("handlers that compute for long take turns with other work", once, async (sim) => {
  let computedMs = 0;
  const { value: node } = await sim.node("a", (host, context) => {
    const now = host.now.bind(host);
    host.now = () => now() + computedMs;
    return simulatedNode({ plugins: { raft: true } })(host, context);
  });
  let handlerMs = 0;
  let inTurn = 0;
  let mostInTurn = 0;
  node.host(visits, {
    create: () => ({ latest: { user: "" } }),
    note(user, { state }) {
      state.latest = { user };
      computedMs += handlerMs;
      mostInTurn = Math.max(mostInTurn, ++inTurn);
      queueMicrotask(() => process.nextTick(() => inTurn = 0));
    },
    user: assert.fail,
  });
  const noteAll = (user: string) =>
    Promise.all(
      Array.from({ length: 60 }, (_, key) => node.session(visits, `${key}`).note(user, patient)),
    );
  await noteAll("ada");
  await sim.run(100);
  handlerMs = 5;
  mostInTurn = 0;
  await noteAll("bob");
  assert.ok(mostInTurn <= 20, `${mostInTurn} handlers ran in one turn`);
});
