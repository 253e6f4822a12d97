/** The surroundings of the excerpts in docs/guides/stores.md. */
import { z } from "zod";
import { node } from "./common.ts";

export const codes = node.store("codes", z.int());
export const settings = node.store("settings", z.object({ limit: z.number() }));
