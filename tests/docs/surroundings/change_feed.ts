/** The surroundings of the excerpts in docs/guides/change-feed.md. */
import { defineSession } from "@mycnet/runtime";
import { z } from "zod";

export const ticket = defineSession("ticket", {
  version: 1,
  history: "7d",
  state: z.object({ title: z.string() }),
  methods: { retitle: { input: z.string(), output: z.string() } },
});

export declare const search:
  & Record<"remove" | "put" | "update" | "removeAllExcept", (...values: unknown[]) => Promise<void>>
  & { send(key: string, state: unknown): Promise<Response> };

type Query = (text: string, values: unknown[]) => Promise<{ rowCount: number }>;
export declare const database: { transaction(run: (query: Query) => Promise<void>): Promise<void> };
