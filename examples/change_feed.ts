/**
 * A consumer follows a table's changes. A wrong bulk update is undone, and it sees that too.
 *
 *   deno run examples/change_feed.ts
 */
import { defineTable } from "@mycnet/runtime";
import { createTestCluster } from "@mycnet/runtime/testing";
import { z } from "zod";

// With `history`, each change is recorded in the commit that makes it.
const prices = defineTable("price", { history: "1d", state: z.object({ cents: z.int() }) });

// A test cluster keeps its data in memory, so each run starts empty.
await using cluster = await createTestCluster(1);
const [node] = cluster.nodes;
await node.host(prices).whenReady();
const table = node.table(prices);
await table.insert("cake", { cents: 450 });
await table.insert("tea", { cents: 300 });

// The map stands for a cache or a search index. It gets the existing records, and then each change.
const cache = new Map<string, number | undefined>();
let onChange = (): void => {};
await using _consumer = node.follow(prices, "cache", (changes) => {
  for (const { key, state } of changes) cache.set(key, state?.cents);
  onChange();
});

/** Prints the cache, once it has caught up with the table. */
async function showCache(): Promise<void> {
  const [cake, tea] = await table.getMany(["cake", "tea"]);
  while (cache.get("cake") !== cake?.cents || cache.get("tea") !== tea?.cents) {
    await new Promise<void>((resolve) => onChange = resolve);
  }
  console.log(`  the cache has cake at ${cache.get("cake")}, tea at ${cache.get("tea")}`);
}

console.log("the consumer starts");
await showCache();

const mistake = await table.updateMany({ prefix: "" }, (state) => {
  state.cents = 0;
});
console.log(`a script sets ${mistake.changed} prices to 0`);
await showCache();

await table.update("tea", { cents: 320 });
const { undone, skippedKeys } = await table.undo(mistake.id);
console.log(`undo restores ${undone}, and leaves ${skippedKeys}, which has changed since`);
await showCache();
