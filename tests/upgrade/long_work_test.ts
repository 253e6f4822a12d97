// Full servers, quiescing nodes and trace headers beside the previous release, in the simulator.
import assert from "node:assert/strict";
import { z } from "zod";
import { maintenance } from "../../core/mod.ts";
import { defineService, type Node } from "../../mod.ts";
import { carryTrace, parseTraceparent } from "../../plugins/shared/calls/tracing.ts";
import { simulate, simulatedNode, type Simulation } from "../../simulation.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const options = { plugins: { static: { seeds: ["new:7000"] } } };
const oven = defineService("oven", {
  version: 1,
  methods: { bake: { input: z.int(), output: z.string(), timeout: "5m" } },
});

/** Declares a test with one full node of each release. */
function mixedTest(
  sentence: string,
  script: (sim: Simulation, current: Node, old: Node) => Promise<void>,
): void {
  Deno.test(sentence, async () => {
    await using release = await Runtime.of(previousRelease);
    const previous = await import(`file://${release.path}simulation.ts`);
    await simulate({ seed: 1, runs: 1, stopNodes: false }, async (sim) => {
      const current = await sim.node("new", simulatedNode(options));
      const old = await sim.node<Node>("old", previous.simulatedNode(options));
      await script(sim, current.value, old.value);
    });
  });
}

function serve(sim: Simulation, node: Node, options?: { concurrency: number }): void {
  node.serve(oven, { bake: (ms) => sim.run(ms).then(() => node.id) }, options);
}

mixedTest("an older caller waits for a full server", async (sim, current, old) => {
  serve(sim, current, { concurrency: 2 });
  const calls = Array.from({ length: 6 }, () => old.client(oven).bake(20_000));
  assert.deepEqual(await Promise.all(calls), Array(6).fill("new"));
});

mixedTest("the calls of a full server go to an older one", async (sim, current, old) => {
  serve(sim, current, { concurrency: 1 });
  serve(sim, old);
  await sim.run(3000);
  for (const caller of [current, old]) {
    const calls = Array.from({ length: 10 }, () => caller.client(oven).bake(20_000));
    assert.equal((await Promise.all(calls)).filter((it) => it === "new").length, 1);
  }
});

mixedTest("an older caller leaves a quiescing node alone", async (sim, current, old) => {
  serve(sim, current);
  serve(sim, old);
  await sim.run(3000);
  await current.get(maintenance).quiesce!("new", "turn", 30_000);
  const calls = Array.from({ length: 10 }, () => old.client(oven).bake(100));
  assert.deepEqual(await Promise.all(calls), Array(10).fill("old"));
});

mixedTest("an older server passes over tracestate and baggage", async (sim, current, old) => {
  serve(sim, old);
  await sim.run(3000);
  const parent = parseTraceparent(`00-${"1".repeat(32)}-${"2".repeat(16)}-01`)!;
  const trace = { ...parent, state: "vendor=7", baggage: "tenant=acme" };
  assert.equal(await carryTrace(trace, () => current.client(oven).bake(1)), "old");
});
