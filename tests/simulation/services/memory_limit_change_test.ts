// `node.memoryLimit` changes on a running node.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { FakeMemory } from "./fake_memory.ts";

const echo = defineService("echo", {
  version: 1,
  methods: { ping: { input: z.void(), output: z.void() } },
});

scenario(
  "a new limit applies at once, and restarts nothing",
  { seeds: 1, runs: 1 },
  async (sim) => {
    const memory = new FakeMemory();
    memory.liveMiB = 380;
    const plugins = { static: { seeds: ["a:7000"] }, raft: true };
    const { value: node } = await sim.node(
      "a",
      (host, context) => simulatedNode({ plugins })(Object.assign(host, { memory }), context),
    );
    node.serve(echo, { ping: () => {} });
    await sim.run(5000);
    const changes = [["400Mi", true], ["1Gi", false], ["400Mi", true], [undefined, false]] as const;
    for (const [memoryLimit, isShort] of changes) {
      const { started, stopped } = await node.reconfigure({ node: { memoryLimit } });
      assert.deepEqual([started, stopped], [[], []]);
      assert.equal(/memory is short/.test(node.health().reasons.join()), isShort, memoryLimit);
    }
    await node.client(echo).ping();
    const lines = sim.logs.filter((it) => /memory limit has changed.*next start/.test(it.message));
    assert.equal(lines.length, changes.length);
  },
);
