/** The surroundings of the excerpts in docs/guides/client.md. */
import { workflows } from "@mycnet/client";
import { defineQueue, defineSession } from "@mycnet/runtime";
import { z } from "zod";
import type { checkout } from "./common.ts";

export { checkout } from "./common.ts";
export const run = await workflows<typeof checkout>("")("id").start({ cents: 1 });
export declare const item: string;

export const room = defineSession("room", {
  version: 1,
  state: z.object({ said: z.int() }),
  events: z.string(),
  methods: { say: { input: z.string(), output: z.void() } },
});
export const renders = defineQueue("renders", { version: 1, input: z.url(), output: z.string() });
