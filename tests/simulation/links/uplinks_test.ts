// A client node stays linked to several nodes, and can be told not to start without one.
import assert from "node:assert/strict";
import { codeOf, type Node } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { z } from "zod";
import { defineService } from "../../../service.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { LargeCluster } from "../large_cluster.ts";

const once = { seeds: 2 };
const echo = defineService("echo", {
  version: 1,
  methods: { say: { input: z.int(), output: z.int() } },
});
const linked = (node: Node) =>
  node.members().filter(({ links }) => links.some(({ state }) => state === "up")).map(({ id }) =>
    id
  );
const client = (seeds: string[], uplinks = {}) =>
  simulatedNode({
    node: { type: "hyphae", bindAddress: false },
    plugins: { static: { seeds }, peers: { uplinks, idleTimeout: "10s" } },
  });

scenario("a client with one seed keeps three links, and replaces a lost one", once, async (sim) => {
  const server = simulatedNode({ plugins: { static: { seeds: ["a:7000"] } } });
  const servers = [];
  for (const name of ["a", "b", "c", "d", "e"]) servers.push(await sim.node(name, server));
  for (const { value } of servers) value.serve(echo, { say: (it) => it });
  const { value: node } = await sim.node("client", client(["a:7000"]));
  await sim.until(() => linked(node).length === 3);
  const chosen = linked(node);
  await sim.run(60_000);
  assert.deepEqual(linked(node), chosen, "idle links stay open, and no more are added");
  const lost = servers.find(({ name }) => name !== "a" && chosen.includes(name))!;
  lost.crash();
  await sim.until(() => !linked(node).includes(lost.name));
  await sim.until(() => linked(node).length === 3);
  assert.equal(node.health().status, "healthy");
});

scenario("a client that requires a link starts if one seed responds", once, async (sim) => {
  await sim.node("b", simulatedNode());
  const { value } = await sim.node("client", client(["a:7000", "b:7000"], { required: true }));
  assert.deepEqual(linked(value), ["b"]);
});

scenario(
  "without a seed that responds, only a client that requires one fails",
  once,
  async (sim) => {
    await sim.node("patient", client(["a:7000"]));
    await assert.rejects(
      sim.node("client", client(["a:7000"], { required: true })),
      (error: Error) => {
        assert.equal(codeOf(error.cause), "no_connections_established");
        assert.match(error.message, /no node could be reached within 5000 ms/);
        return true;
      },
    );
  },
);

for (const size of [8, 24]) {
  extendedScenario(
    `when the seeds of ${size} nodes lose power, workers link to each other within 25 s`,
    { seeds: 1, runs: 1, stopNodes: false },
    async (sim) => {
      const cluster = new LargeCluster(sim);
      await cluster.coldStart(size);
      await sim.run(10_000);
      for (const seed of cluster.sclerotia) seed.crash({ connections: "silent" });
      await sim.run(25_000);
      for (const { name, value } of cluster.workers) {
        const others = linked(value).filter((id) => id.startsWith("w"));
        assert.ok(others.length >= 3, `${name} is linked to [${others}]`);
      }
    },
  );
}
