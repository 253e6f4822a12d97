/**
 * The three hosts of a table restart one after the other. No write of a caller fails or is lost.
 *
 *   deno run examples/rolling_restart.ts
 *
 * Whole nodes run in the simulator, and a few lines stand for their supervisor. In a real cluster
 * that is systemd or `mycnet node --supervise`, and the command is `mycnet rolling-restart`.
 */
import { defineTable, type Node } from "@mycnet/runtime";
import { simulate, simulatedNode } from "@mycnet/runtime/simulation";
import { z } from "zod";

const orders = defineTable("order", { state: z.object({ cents: z.int() }) });

await simulate({ seed: 1, runs: 1 }, async (sim) => {
  const seeds = ["oak:7000", "elm:7000", "ash:7000"];
  const plugins = { raft: true, static: { seeds } };
  const start = simulatedNode({ node: { supervised: true }, plugins });
  const hosts = new Map<string, Node>();
  let restarts = 0;

  async function supervise(id: string, node: Node): Promise<void> {
    hosts.set(id, node);
    await node.closed;
    if (!node.restarting) return;
    await sim.restart(id);
    console.log(`${id} has restarted`);
    restarts++;
  }

  for (const id of ["oak", "elm", "ash"]) {
    await sim.node(id, async (host, context) => {
      const node = await start(host, context);
      node.host(orders);
      void supervise(id, node);
      return node;
    });
  }
  const client = simulatedNode({ node: { type: "hyphae" }, plugins });
  const { value: shop } = await sim.node("shop", client);
  await sim.run(30_000); // Until all three have a vote. This takes no real time.

  // If an insert failed, it would end the program.
  let placed = 0;
  async function placeOrders(): Promise<void> {
    while (restarts < hosts.size) {
      await shop.table(orders).insert(`order-${placed}`, { cents: 100 });
      placed++;
      await sim.run(100);
    }
  }

  // Each node hands over its shards first, and stops only when the others can spare it.
  await Promise.all([placeOrders(), hosts.get("oak")!.cluster.rollingRestart()]);
  const stored = await hosts.get("elm")!.table(orders).count();
  console.log(`${placed} orders placed, ${stored} stored`);
});
