// When a session is first stored.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { once } from "../coordination/fixture.ts";
import { scenario } from "../harness.ts";

const method = { input: z.void(), output: z.void() };
const methods = { assign: method, look: method, discard: method };
const vote = defineSession("vote", { version: 1, shards: 1, state: z.unknown(), methods });

for (const initial of [0, { choice: "no" }]) {
  scenario(`an assigned ${typeof initial} is stored though create equals it`, once, async (sim) => {
    const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
    await node.host(vote, {
      create: () => initial,
      assign: (_, context) => void (context.state = initial),
      look: (_, { ...context }) => assert.deepEqual(context.state, initial),
      discard(_, context) {
        context.state = initial;
        context.delete();
      },
    }).whenReady();
    for (const name of Object.keys(methods)) await node.session(vote, name)[name]();
    await node.transaction((tx) => tx.session(vote, "in a transaction").assign());
    const keys = await Array.fromAsync(node.sessions(vote).list(), (it) => it.key);
    assert.deepEqual(keys.sort(), ["assign", "in a transaction"]);
  });
}
