// A stream's handler ends when its caller leaves, although it waits for a quiet source.
import assert from "node:assert/strict";
import { z } from "zod";
import { untilAborted } from "../../../core/mod.ts";
import { defineService, defineSession } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { once } from "../coordination/fixture.ts";
import { scenario } from "../harness.ts";

const follow = { input: z.null(), stream: z.null(), endless: true };
const room = defineService("room", { version: 1, methods: { follow } });
const note = defineSession("note", {
  version: 1,
  shards: 1,
  state: z.object({ rank: z.int() }),
  methods: { touch: { input: z.void(), output: z.void() } },
  indexes: { byRank: { on: [], orderBy: "rank" } },
});

const sources = {
  "presence": (node) => node.presence("room", z.string()).watch(),
  "a store": (node) => node.store("flags", z.int()).watchAll(),
  "a latent key": (node) => node.store("flags", z.int(), { tier: "latent" }).watch("key"),
  "a query": (node) => node.sessions(note).index("byRank", {}).watch(),
};

for (const [name, watch] of Object.entries(sources)) {
  scenario(`a closed stream ends its watch of ${name}`, once, async (sim) => {
    const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
    await node.host(note, { create: () => ({ rank: 0 }), touch() {} }).whenReady();
    let hasEnded = false;
    node.serve(room, {
      async *follow() {
        using _entry = { [Symbol.dispose]: () => hasEnded = true };
        for await (const _ of watch(node)) yield null;
      },
    });
    for await (const _ of node.client(room).follow(null)) {
      await sim.run(1000);
      break;
    }
    await sim.until(() => hasEnded, 1000);
  });
}

scenario("a shared watch outlives the cancelled call that started it", once, async (sim) => {
  const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  const flags = node.store("flags", z.int());
  await flags.set("key", 1);
  const cache = {};
  const keepFresh = async (name) => {
    for await (const _ of flags.watch("key")) cache[name] = await flags.get("key");
  };
  const read = { input: z.null(), output: z.void() };
  const cached = defineService("cached", { version: 1, methods: { follow, read } });
  node.serve(cached, {
    async read() {
      void keepFresh("read");
      await sim.run(2000);
    },
    async *follow(_, { signal }) {
      void keepFresh("follow");
      yield null;
      await untilAborted(signal);
    },
  });
  await assert.rejects(node.client(cached).read(null, { timeout: 100 }));
  for await (const _ of node.client(cached).follow(null)) break;
  await sim.run(3000);
  await flags.set("key", 2);
  await sim.run(1000);
  assert.deepEqual(cache, { read: 2, follow: 2 });
});
