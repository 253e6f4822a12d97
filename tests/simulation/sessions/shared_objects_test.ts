import assert from "node:assert/strict";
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
