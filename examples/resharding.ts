/**
 * A table goes from 2 shards to 6 while a caller writes to it. No write fails or is lost.
 *
 *   deno run examples/resharding.ts
 *
 * Three whole nodes run in the simulator. In a real cluster, the command is
 * `mycnet sessions reshard order --shards 6`.
 */
import { defineTable, type Node } from "@mycnet/runtime";
import { sessions } from "@mycnet/runtime/plugin";
import { simulate, simulatedNode } from "@mycnet/runtime/simulation";
import { z } from "zod";

const orders = defineTable("order", { shards: 2, state: z.object({ cents: z.int() }) });

await simulate({ seed: 1, runs: 1 }, async (sim) => {
  const seeds = ["oak:7000", "elm:7000", "ash:7000"];
  const start = simulatedNode({ plugins: { raft: true, static: { seeds } } });
  const nodes: Node[] = [];
  for (const id of ["oak", "elm", "ash"]) {
    const { value: node } = await sim.node(id, start);
    nodes.push(node);
  }
  await Promise.all(nodes.map((node) => node.host(orders).whenReady()));
  const [oak, elm] = nodes;

  // While the table is copied, an insert waits. If one failed, it would end the program.
  let placed = 0;
  let isOpen = true;
  async function placeOrders(): Promise<void> {
    while (isOpen) {
      await elm.table(orders).insert(`order-${placed}`, { cents: 100 });
      placed++;
      await sim.run(20);
    }
  }
  const placing = placeOrders();
  await sim.until(() => placed >= 20);

  console.log(`${placed} orders placed, resharding starts`);
  const { from, to, pauseMs } = await oak.get(sessions).reshard("order", { shards: 6 });
  console.log(
    `${from.shards} shards are now ${to.shards}, after a pause of ${Math.round(pauseMs!)} ms`,
  );

  await sim.run(500);
  isOpen = false;
  await placing;
  console.log(`${placed} orders placed, ${await oak.table(orders).count()} stored`);
});
