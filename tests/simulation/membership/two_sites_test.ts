// Nine nodes in two sites, whose network loses packets or is cut.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineTable, type Node } from "../../../mod.ts";
import { nodeControl, peers, services, settings } from "../../../core/mod.ts";
import { networkHealth } from "../../../plugins/operations/admin/summaries.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false, maxVirtualMs: 3_600_000 };
const edge = defineService("edge", {
  version: 1,
  methods: { name: { input: z.void(), output: z.string(), idempotent: true } },
});
const orders = defineTable("order", { state: z.object({}), shards: 3 });
const types = { f: "sclerotia", w: "rhizomorph", c: "hyphae" };
const main = ["f1", "f2", "w1", "w2", "c1"];
const branch = ["f3", "w3", "w4", "c2"];

async function start(sim: Simulation, program: (node: Node) => unknown = () => {}) {
  const nodes = new Map();
  for (const id of [...main, ...branch]) {
    const node = { type: types[id[0]], datacenter: main.includes(id) ? "main" : "branch" };
    const gossip = id[0] === "c" ? {} : { swim: { insecure: true } };
    const plugins = { raft: true, file: {}, static: { seeds: ["f1:7000"] }, ...gossip };
    const startNode = simulatedNode({ node, plugins });
    nodes.set(
      id,
      await sim.node(id, async (host, context) => {
        const started = await startNode(host, context);
        if (id[0] === "w") started.serve(edge, { name: () => id });
        program(started);
        return started;
      }),
    );
  }
  await sim.run(30_000);
  return (id: string): Node => nodes.get(id).value;
}

extendedScenario("under 30% loss, node_failed is for a node that has failed", once, async (sim) => {
  const failures: { by: string; of: string }[] = [];
  const nodeOf = await start(sim, async (node) => {
    for await (const event of node.events()) {
      if (event.type === "node_failed") failures.push({ by: node.id, of: event.node.id });
    }
  });
  for (const one of main) for (const other of branch) sim.link(one, other, { loss: 0.3 });
  for (let second = 0; second < 240; second++) {
    for (const id of ["c1", "c2"]) {
      nodeOf(id).client(edge).name(undefined, { node: "w3" }).catch(() => {});
    }
    await sim.run(1000);
  }
  // Gossip still misses a refutation now and then.
  assert.ok(failures.length <= 2, JSON.stringify(failures));

  failures.length = 0;
  sim.crash("w3");
  await sim.run(60_000);
  const witnesses = new Set(failures.filter((it) => it.of === "w3").map((it) => it.by));
  assert.deepEqual([...witnesses].sort(), [...main, ...branch].filter((it) => it !== "w3").sort());
});

scenario("a site that is cut off says so, and its client restarts", once, async (sim) => {
  const nodeOf = await start(sim, (node) => node.id[0] === "f" && node.host(orders));
  await nodeOf("f1").table(orders).put("first", {});
  sim.partition(main, branch);
  await sim.run(120_000);

  const node = nodeOf("f3");
  const { reasons } = networkHealth({
    settings: node.get(settings),
    control: node.get(nodeControl),
    peers: () => node.get(peers),
    services: () => node.get(services),
  });
  assert.match(
    reasons[0],
    /seems partitioned: 5 nodes are out of reach \(c1, f1, f2, w1, w2\)/,
  );
  assert.doesNotMatch(reasons.join("\n"), /lower |: dead/);

  await sim.stop("c2");
  await sim.restart("c2");
  assert.match(await nodeOf("c2").client(edge).name(undefined, { timeout: "10s" }), /w[34]/);
});
