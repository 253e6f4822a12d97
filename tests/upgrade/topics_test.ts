// Topics in a cluster whose seed and relay runs the previous release, in the simulator.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineTopic, type Node } from "../../mod.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const plugins = { relay: {}, static: { seeds: ["old:7000"] } };
const reading = defineTopic("reading.{device}", z.int());
const meter = defineService("meter", {
  version: 1,
  methods: { read: { input: z.void(), output: z.int() } },
});

Deno.test("the previous release forwards records with topics, and relays their values", async () => {
  await using release = await Runtime.of(previousRelease);
  const previous = await import(`file://${release.path}simulation.ts`);
  await simulate({ seed: 1, runs: 1, stopNodes: false }, async (sim) => {
    const { value: old } = await sim.node<Node>("old", previous.simulatedNode({ plugins }));
    const device = simulatedNode({ node: { type: "rhizomorph", bindAddress: false }, plugins });
    const { value: a } = await sim.node("a", device);
    const { value: b } = await sim.node("b", device);
    b.serve(meter, { read: () => 21 });
    const seen: number[] = [];
    await b.subscribe(reading, {}, (it) => seen.push(it));
    for (const value of [1, 2]) await a.publish(reading, { device: "a" }, value);
    await sim.until(() => seen.length === 2);
    assert.deepEqual(seen, [1, 2]);
    assert.equal(await old.client(meter).read(), 21);
    assert.equal(old.health().status, "healthy");
  });
});
