// A stop waits for commits only if there is something to commit.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { Cluster } from "../queues/fixture.ts";

const notes = defineTable("notes", { shards: 3, state: z.object({ text: z.string() }) });

scenario("an idle host that is cut off stops at once", { seeds: 1, runs: 1 }, async (sim) => {
  await Cluster.start(sim, "abc", (node) => void node.host(notes));
  sim.partition(["a"], ["b", "c"]);
  await sim.run(20_000);
  const sinceMs = sim.now;
  await sim.stop("a");
  assert.ok(sim.now - sinceMs < 1000, `it took ${sim.now - sinceMs} ms`);
});
