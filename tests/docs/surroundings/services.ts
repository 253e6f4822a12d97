/** The surroundings of the excerpts in docs/guides/services.md. */
import { defineService, type Handlers } from "@mycnet/runtime";
import { z } from "zod";

export const stock = defineService("stock", {
  version: 1,
  methods: { take: { input: z.int(), output: z.int() } },
  errors: { tooFew: z.object({ left: z.int() }) },
});

const task = { input: z.string(), output: z.string() };
export const studio = defineService("studio", {
  version: 1,
  methods: { render: task, encode: task },
});
export declare const studioHandlers: Handlers<typeof studio>;
export declare const gpu: { readonly isBusy: boolean };
