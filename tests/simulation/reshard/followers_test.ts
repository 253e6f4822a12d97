// A consumer without `onListed` cannot tell from a new listing what was deleted.
import assert from "node:assert/strict";
import { z } from "zod";
import { sessions } from "../../../core/mod.ts";
import { defineTable } from "../../../mod.ts";
import type { HistoryShards } from "../../../plugins/data/sessions/history/requests.ts";
import { shards } from "../../../plugins/data/shards/contract.ts";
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
  for (const count of [3, 5]) {
    await node.get(sessions).reshard("note", { shards: count, dropHistory: true });
  }
  follow();
  await sim.until(() => copy.size === 4);
  assert.deepEqual([...copy].sort(), [..."wxyz"]);
  await sim.run(10_000);
  assert.deepEqual(node.health().reasons, []);
});

scenario("a consumer whose deletions have expired stops until it is dropped", once, async (sim) => {
  const { node, copy, follow } = await deleteBehindConsumer(sim);
  await sim.run(180_000);
  await node.get(sessions).reshard("note", { shards: 3, dropHistory: true });
  follow();
  const stopped = /"copy" of "note".*is stopped.*may keep deleted/;
  await sim.until(() => stopped.test(node.health().reasons.join()));
  await node.table(notes).put("later", {});
  await sim.run(60_000);
  assert.equal(copy.has("later"), false);

  copy.clear();
  const all = await node.get(shards).open<HistoryShards>("note");
  await all.askAll("dropConsumer", { name: "copy" });
  await sim.until(() => copy.size === 5);
  await sim.until(() => node.health().reasons.length === 0);
});
