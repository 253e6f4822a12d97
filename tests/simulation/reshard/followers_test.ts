// A consumer without `onListed` cannot tell from a new listing what was deleted.
import assert from "node:assert/strict";
import { z } from "zod";
import { sessions } from "../../../core/mod.ts";
import { defineTable } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

const notes = defineTable("note", { state: z.object({}), shards: 2, history: "1m" });

/** Lets a consumer copy some records, and deletes half of them while it is stopped. */
async function deleteBehindConsumer(sim) {
  const node = (await ProgramCluster.start(sim, "a", (it) => it.host(notes))).node("a");
  const copy = new Set<string>();
  const follow = () =>
    node.follow(notes, "copy", (changes) => {
      for (const { key, state } of changes) copy[state ? "add" : "delete"](key);
    });
  for (const key of "stuvwxyz") await node.table(notes).insert(key, {});
  {
    await using _consumer = follow();
    await sim.until(() => copy.size === 8);
  }
  for (const key of "stuv") await node.table(notes).delete(key);
  return { node, copy, follow };
}

scenario("a consumer gets the deletions from before a resharding", once, async (sim) => {
  const { node, copy, follow } = await deleteBehindConsumer(sim);
  for (const shards of [3, 5]) {
    await node.get(sessions).reshard("note", { shards, dropHistory: true });
  }
  follow();
  await sim.until(() => copy.size === 4);
  assert.deepEqual([...copy].sort(), [..."wxyz"]);
  await sim.run(10_000);
  assert.deepEqual(node.health().reasons, []);
});

scenario("health names a consumer whose deletions have expired", once, async (sim) => {
  const { node, follow } = await deleteBehindConsumer(sim);
  await sim.run(180_000);
  await node.get(sessions).reshard("note", { shards: 3, dropHistory: true });
  follow();
  await sim.until(() => /"copy" of "note".*may keep deleted/.test(node.health().reasons.join()));
});
