/**
 * Two tables make a feed: numbered pages of the articles by some authors, with each author's name.
 *
 *   deno run examples/table_queries.ts
 */
import { anyOf, defineTable } from "@mycnet/runtime";
import { createTestCluster } from "@mycnet/runtime/testing";
import { z } from "zod";

const users = defineTable("user", { state: z.object({ name: z.string() }) });
const articles = defineTable("article", {
  state: z.object({ title: z.string(), authorId: z.string(), day: z.int() }),
  indexes: { byAuthor: { on: ["authorId"], orderBy: "day" } },
});

// A test cluster keeps its data in memory, so each run starts empty.
await using cluster = await createTestCluster(1);
const [node] = cluster.nodes;
await node.host(users).whenReady();
await node.host(articles).whenReady();

const authorIds = ["ada", "bob", "eve"];
await node.table(users).insert("ada", { name: "Ada" });
await node.table(users).insert("bob", { name: "Bob" });
await node.table(users).insert("eve", { name: "Eve" });
for (const [day, title] of ["Moss", "Ferns", "Oaks", "Lichen", "Yeast", "Truffles"].entries()) {
  const authorId = authorIds[day % authorIds.length];
  await node.table(articles).insert(title.toLowerCase(), { title, authorId, day });
}

// One query finds the articles of both authors, in one order.
const feed = node.table(articles).index("byAuthor", { authorId: anyOf(["ada", "eve"]) });

for (const offset of [0, 2]) {
  const { items, total } = await feed.page({ order: "desc", offset, limit: 2, count: true });
  const authors = await node.table(users).getMany(items.map(({ state }) => state.authorId));
  for (const [at, { state }] of items.entries()) {
    console.log(`${offset + at + 1} of ${total}: ${state.title}, by ${authors[at]?.name}`);
  }
}
