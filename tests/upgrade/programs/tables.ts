/** Tables, a region that is saved by a stop, and messages. Import it only from release 7 on. */
import { z } from "zod";
import { defineMessage, defineTable, type Node, type Region } from "../../../mod.ts";

/** A table with a default, a date, an optional field and two indexes. */
export const articles = defineTable("article", {
  state: z.object({
    slug: z.string(),
    author: z.string(),
    at: z.date(),
    likes: z.int().default(0),
    subtitle: z.string().optional(),
  }),
  history: "7d",
  indexes: {
    byAuthor: { on: ["author"], orderBy: "at", plaintextOrder: true },
    bySlug: { on: ["slug"], unique: true },
  },
});

/** A table that is resharded to five partitioned shards, while its definition stays. */
export const orders = defineTable("order", {
  shards: 2,
  state: z.object({ total: z.int() }),
  indexes: { byTotal: { on: ["total"] } },
});

/** A guaranteed message. */
export const note = defineMessage("custom.note", z.string());

/** Hosts both tables. */
export async function hostTables(node: Node): Promise<void> {
  await Promise.all([node.host(articles).whenReady(), node.host(orders).whenReady()]);
}

/** Hosts the region until the node stops, and returns it once it is open. */
export function hostTally(node: Node): Promise<Region> {
  return new Promise((resolve) => {
    node.hostRegion("tally", {
      bytes: 16_384,
      saveOnStop: true,
      version: "2",
      module: Uint8Array.of(2),
    }, resolve);
  });
}
