// Topics between this release and the previous one, in the simulator.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTopic, type Node } from "../../mod.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const options = { plugins: { static: { seeds: ["old:7000"] } } };
const reading = defineTopic("reading.{device}", z.int());

Deno.test("either release gets the values that match its filter from the other", async () => {
  await using release = await Runtime.of(previousRelease);
  const previous = await import(`file://${release.path}simulation.ts`);
  await simulate({ seed: 1, runs: 1, stopNodes: false }, async (sim) => {
    const { value: old } = await sim.node<Node>("old", previous.simulatedNode(options));
    const { value: current } = await sim.node("current", simulatedNode(options));
    for (const [publisher, subscriber] of [[current, old], [old, current]]) {
      const device = publisher.id;
      const seen: number[] = [];
      await subscriber.subscribe(reading, { device }, (it) => seen.push(it));
      await publisher.publish(reading, { device }, 1);
      await publisher.publish(reading, { device: "other" }, 2);
      await publisher.publish(reading, { device }, 3);
      await sim.until(() => seen.includes(3));
      assert.deepEqual(seen, [1, 3]);
    }
  });
});

Deno.test("the previous release gets a gap for a subscription that it made in an outage", async () => {
  await using release = await Runtime.of(previousRelease);
  const previous = await import(`file://${release.path}simulation.ts`);
  await simulate({ seed: 1, runs: 1, stopNodes: false }, async (sim) => {
    const { value: old } = await sim.node<Node>("old", previous.simulatedNode(options));
    const { value: current } = await sim.node("current", simulatedNode(options));
    await old.subscribe(reading, { device: "a" }, () => {});
    await current.publish(reading, { device: "a" }, 1);
    await sim.run(3000);
    const cut = sim.partition(["old"], ["current"]);
    await sim.run(25_000);
    let gaps = 0;
    await old.subscribe(reading, { device: "b" }, () => {}, { onGap: () => gaps++ });
    await current.publish(reading, { device: "b" }, 2);
    cut[Symbol.dispose]();
    await sim.until(() => gaps > 0, 60_000);
  });
});
