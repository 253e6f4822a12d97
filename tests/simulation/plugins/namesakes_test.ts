// A user's plugin may have the id of a part of the node.
import assert from "node:assert/strict";
import { z } from "zod";
import { capability, definePlugin } from "../../../plugin.ts";
import { simulatedNode } from "../../../simulation.ts";
import { createTestCluster } from "../../../testing.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1 } as const;

/** Returns a plugin that notes the id of each instance. */
function noting(ids: string[]) {
  return definePlugin({
    name: "acme.notes",
    summary: "Notes its id.",
    provides: capability<number>("notes"),
    needs: {},
    config: z.strictObject({}),
    setup: ({ id }) => ids.push(id),
  });
}

scenario("a plugin may have the id of one of the node's own parts", once, async (sim) => {
  const ids: string[] = [];
  const use = noting(ids);
  const { value: node } = await sim.node("a", simulatedNode({ plugins: { node: use } }));
  const plugins = { settings: use, program: use };
  const { started, stopped } = await sim.track("reload", node.reconfigure({ plugins }));
  assert.deepEqual(ids, ["node", "settings", "program"]);
  assert.deepEqual(started.map(({ id }) => id), ["own.settings", "own.program"]);
  assert.deepEqual(stopped, []);
});

scenario("a simulated node keeps its presets beside namesakes", once, async (sim) => {
  const ids: string[] = [];
  const plugins = { admin: noting(ids), file: noting(ids), raft: true };
  const { value: node } = await sim.node("a", simulatedNode({ plugins }));
  assert.deepEqual(ids.sort(), ["admin", "file"]);
  assert.ok(!node.plugins().some(({ plugin }) => plugin === "admin"));
});

Deno.test("a test cluster keeps its presets beside namesakes", async () => {
  const use = noting([]);
  const plugins = { admin: use, memory: use, static: use };
  await using cluster = await createTestCluster(2, { node: () => ({ plugins }) });
  assert.ok(!cluster.nodes[0].plugins().some(({ plugin }) => plugin === "admin"));
});
