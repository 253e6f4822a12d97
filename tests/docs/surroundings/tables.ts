/** The surroundings of the excerpts in docs/guides/tables.md. */
import { defineTable } from "@mycnet/runtime";
import { z } from "zod";

export const users = defineTable("user", { state: z.object({ email: z.string() }) });
export const articles = defineTable("article", {
  state: z.object({
    title: z.string(),
    subtitle: z.string().optional(),
    authorId: z.string(),
    createdAt: z.date(),
    likes: z.int().default(0),
  }),
  indexes: { newest: { on: [], orderBy: "createdAt" } },
});
