// A simulated worker has a disk, as a real one does.
import assert from "node:assert/strict";
import { z } from "zod";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

scenario("a worker that restarts alone has its latent values", { seeds: 1 }, async (sim) => {
  const plugins = { static: { seeds: ["a:7000"] } };
  const { value: a } = await sim.node("a", simulatedNode({ plugins }));
  const worker = await sim.node("w", simulatedNode({ plugins, node: { type: "rhizomorph" } }));
  await a.store("fleet", z.string(), { tier: "latent" }).set("origin", "blue");
  await sim.run(5000);
  sim.partition(["a"], ["w"]);
  await worker.stop();
  await worker.start();
  assert.equal(
    await worker.value.store("fleet", z.string(), { tier: "latent" }).get("origin"),
    "blue",
  );
});
