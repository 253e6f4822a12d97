// More clients run than `maxConnections` admits, and the nodes that hold data still link.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, type Node } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const counter = defineSession("counter", {
  version: 1,
  durability: "memory",
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.void(), output: z.int() } },
});
const plugins = { static: { seeds: ["a:7000"] } };

const isLinked = (node: Node, id: string): boolean =>
  node.members().some((it) => it.id === id && it.links.some(({ state }) => state === "up"));

scenario(
  "a worker gets a link to a crowded node once it hosts shards",
  { seeds: 1 },
  async (sim) => {
    const crowded = simulatedNode({ node: { maxConnections: 2 }, plugins: { raft: true } });
    const { value: a } = await sim.node("a", crowded);
    for (const name of ["x", "y", "z"]) {
      await sim.node(name, simulatedNode({ node: { type: "hyphae" }, plugins }));
    }
    await sim.run(5000);
    assert.equal(a.health().status, "degraded");
    const start = simulatedNode({
      node: { type: "rhizomorph" },
      plugins: { ...plugins, raft: true },
    });
    const { value: worker } = await sim.node("worker", start);
    await sim.run(10_000);
    assert.equal(isLinked(a, "worker"), false);

    worker.host(counter, { create: () => ({ count: 0 }), add: (_, { state }) => ++state.count });
    await sim.until(() => isLinked(a, "worker"));
    await sim.run(10_000);
    assert.equal(isLinked(a, "worker"), true);
    assert.equal(["x", "y", "z"].filter((id) => isLinked(a, id)).length, 1);
  },
);
