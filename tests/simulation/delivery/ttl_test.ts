// Messages with a ttl on idle links, in the simulator.
import assert from "node:assert/strict";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";

/** Starts two nodes with a link. Node "b" records the first byte of each message. */
async function pair(sim: Simulation) {
  const plugins = { static: { seeds: ["a:7000"] }, delivery: { retries: 0 } };
  const { value: a } = await sim.node("a", simulatedNode({ plugins }));
  const { value: b } = await sim.node("b", simulatedNode({ plugins }));
  const handled: number[] = [];
  b.handle("custom.note", (body) => void handled.push(body[0]));
  await sim.run(3000);
  return { a, handled };
}

for (const reliability of ["high", "guaranteed"] as const) {
  Deno.test(`a ${reliability} message with a ttl crosses an idle link at its first attempt`, async () => {
    await simulate({ seed: 1, runs: 1 }, async (sim) => {
      const { a, handled } = await pair(sim);
      for (let count = 0; count < 8; count++) {
        await sim.run(11_000 + 4000 * count);
        await a.send("b", "custom.note", Uint8Array.of(count), { reliability, ttl: "200ms" });
      }
      await sim.run(1000);
      assert.deepEqual(handled, [0, 1, 2, 3, 4, 5, 6, 7]);
      assert.equal(a.metrics().communication.messages_retransmitted, 0);
    });
  });
}
