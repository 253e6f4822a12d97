// A rolling restart deploys a program that no longer has a service and a session type.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineSession, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const methods = { ping: { input: z.void(), output: z.void() } };
const search = defineService("search", { version: 1, methods });
const cart = defineSession("cart", { version: 1, shards: 4, state: z.int(), methods });

scenario(
  "it passes the services and session types named as retired",
  { seeds: 1, runs: 1 },
  async (sim) => {
    const names = ["a", "b", "c"];
    const plugins = { static: { seeds: names.map((it) => `${it}:7000`) }, raft: true };
    const start = simulatedNode({ node: { supervised: true }, plugins });
    let isDeployed = false;
    const nodes: SimNode<Node>[] = [];
    for (const name of names) {
      nodes.push(
        await sim.node(name, async (host, context) => {
          const node = await start(host, context);
          if (isDeployed) return node;
          node.serve(search, { ping: () => {} });
          node.host(cart, { create: () => 0, ping: (_, context) => void context.state++ });
          return node;
        }),
      );
    }
    await sim.run(20_000);
    const { value: a } = nodes[0];
    await a.session(cart, "k").ping();
    isDeployed = true;
    for (const { name, value } of nodes) {
      void value.closed.then(() => value.restarting ? sim.restart(name) : undefined);
    }
    const result = await a.cluster.rollingRestart({ retired: ["search", "cart"] });
    assert.deepEqual(result, { restarted: ["b", "c"], restartsSelf: true });
    await sim.run(20_000);
  },
);
