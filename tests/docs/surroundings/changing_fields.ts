/** The surroundings of the excerpts in docs/guides/changing-fields.md. */
import { z } from "zod";
import { defineSession } from "@mycnet/runtime";

const state = z.object({ description: z.string(), summary: z.string().optional() });
export const post = defineSession("post", {
  version: 2,
  state,
  methods: { update: { input: state.partial(), output: state } },
});
