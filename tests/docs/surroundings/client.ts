/** The surroundings of the excerpts in docs/guides/client.md. */
import { workflows } from "@mycnet/client";
import type { checkout } from "./common.ts";

export { checkout } from "./common.ts";
export const run = await workflows<typeof checkout>("")("id").start({ cents: 1 });
export declare const item: string;
