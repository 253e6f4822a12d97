// The link between a full node and a worker adapts to a network that turns slow, and back.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1 };
const reports = defineService("reports", {
  version: 1,
  methods: { add: { input: z.string(), output: z.int(), timeout: "30s" } },
});

for (const strategy of ["capability-based", "bandwidth-based", "latency-based"] as const) {
  scenario(`a ${strategy} link falls back under pressure, and returns`, once, async (sim) => {
    const options = {
      plugins: { static: { seeds: ["a:7000"] } },
      profiles: { "sclerotia-rhizomorph": { adaptation: { strategy } } },
    };
    const { value: a } = await sim.node("a", simulatedNode(options));
    const worker = simulatedNode({ ...options, node: { type: "rhizomorph" } });
    const { value: w } = await sim.node("w", worker);
    a.serve(reports, { add: (text) => text.length });
    await sim.run(5000);
    const modes = () => [a, w].map((it) => it.members()[0].links[0].profile.adapted?.mode).join();
    const [{ id: linkId, profile: before }] = w.members()[0].links;

    let isSending = true;
    const callers = Array.from({ length: 8 }, async () => {
      while (isSending) {
        const text = Array.from({ length: 2000 }, () => sim.random.u32() % 1000).join(" ");
        assert.equal(await w.client(reports).add(text), text.length);
        await sim.run(100);
      }
    });
    await sim.run(5000);
    assert.doesNotMatch(modes(), /minimal/);

    sim.link("a", "w", { bytesPerSecond: 100_000, queueMs: 2000 });
    await sim.until(() => modes() === "minimal,minimal", 15_000);
    sim.link("a", "w", { bytesPerSecond: Infinity });
    await sim.until(() => modes() === "standard,standard", 15_000);
    isSending = false;
    await Promise.all(callers);

    const [{ id, profile }] = w.members()[0].links;
    assert.equal(id, linkId);
    assert.equal(profile.inForce.encryption, before.inForce.encryption);
  });
}
