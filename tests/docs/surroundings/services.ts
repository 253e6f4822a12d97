/** The surroundings of the excerpts in docs/guides/services.md. */
import { defineService, type Handlers } from "@mycnet/runtime";
import { z } from "zod";
import type { shop } from "./common.ts";

export const stock = defineService("stock", {
  version: 1,
  methods: { take: { input: z.int(), output: z.int() } },
  errors: { tooFew: z.object({ left: z.int() }) },
});
export declare function shopHandlers(part: Partial<Handlers<typeof shop>>): void;
