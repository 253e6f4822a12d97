/**
 * A counter in replicated memory goes on after the node that holds it is killed, and after all
 * nodes have stopped.
 *
 *   deno run examples/memory_region.ts
 *
 * Three whole nodes run in the simulator, which can kill one of them within this process.
 * `mycnet demo --memory` kills real processes.
 */
import { defineService, type Node } from "@mycnet/runtime";
import { type SimNode, simulate, simulatedNode } from "@mycnet/runtime/simulation";
import { z } from "zod";

const seats = defineService("seats", {
  version: 1,
  methods: { next: { input: z.void(), output: z.object({ number: z.int(), from: z.string() }) } },
});

/** Every node runs this. The callback runs on the region's primary, and then on its successor. */
function app(node: Node): void {
  const options = {
    bytes: "4Ki",
    // Even the first updates wait until a second node has a copy. Leave this out to run a single node.
    requireBackup: true,
    // A crash of both holders loses the region. For a mere cache, add `ifLost: "empty"`.
  };
  node.hostRegion("seats", options, (region) => {
    const sold = new Uint32Array(region.bytes.buffer, 0, 1);
    node.serve(seats, {
      // `update` resolves once the backup has the change.
      next: () => region.update(() => ({ number: ++sold[0], from: node.id })),
    });
  });
}

await simulate({ seed: 1, runs: 1 }, async (sim) => {
  const seeds = ["oak:7000", "elm:7000", "ash:7000"];
  const plugins = { raft: true, file: {}, replication: {}, static: { seeds } };
  const start = simulatedNode({ plugins });
  const nodes: SimNode<Node>[] = [];
  for (const id of ["oak", "elm", "ash"]) nodes.push(await sim.node(id, start));
  await sim.run(30_000); // Until all three have a vote. This takes no real time.
  for (const node of nodes) app(node.value);

  async function buySeat(caller: SimNode<Node>): Promise<string> {
    const { number, from } = await caller.value.client(seats).next(undefined, { timeout: "30s" });
    console.log(`seat ${number} from ${from}`);
    return from;
  }

  await buySeat(nodes[0]);
  const primary = await buySeat(nodes[0]);

  sim.crash(primary);
  console.log(`${primary} is killed`);
  await sim.run(1000); // A call that is sent at the moment of the crash would fail.

  const survivors = nodes.filter(({ name }) => name !== primary);
  await buySeat(survivors[0]);
  await buySeat(survivors[0]);

  console.log("all nodes stop, and start again");
  await Promise.all(survivors.map(({ name }) => sim.stop(name)));
  for (const node of nodes) {
    await sim.restart(node.name);
    app(node.value);
  }
  await sim.run(30_000);
  await buySeat(nodes[0]);
});
