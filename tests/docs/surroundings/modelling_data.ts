/** The surroundings of the excerpts in docs/guides/modelling-data.md. */
import { defineQueue, defineSession, defineTable } from "@mycnet/runtime";
import { z } from "zod";

export { anyOf } from "@mycnet/runtime";
export { defineQueue };
export const users = defineTable("user", { state: z.object({ email: z.string() }) });
export const articles = defineTable("article", {
  state: z.object({ title: z.string(), authorId: z.string(), createdAt: z.date() }),
  indexes: { byAuthor: { on: ["authorId"], orderBy: "createdAt" } },
});
export const follows = defineTable("follow", {
  partitioned: true,
  state: z.object({ followeeId: z.string() }),
  indexes: { byFollowee: { on: ["followeeId"] } },
});

const sale = z.object({ customer: z.string(), seats: z.array(z.string()) });
export declare const customer: string;
export declare const seats: string[];
export const show = defineSession("show", {
  version: 1,
  state: z.object({}),
  methods: { sell: { input: sale, output: z.void() } },
});
export const order = defineSession("order", {
  version: 1,
  state: z.object({}),
  methods: { book: { input: sale.extend({ show: z.string() }), output: z.void() } },
});
export const emails = defineQueue("emails", { version: 1, input: z.object({ order: z.string() }) });
export const accounting = emails;
