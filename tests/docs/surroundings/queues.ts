/** The surroundings of the excerpts in docs/guides/queues.md. */
import { defineQueue } from "@mycnet/runtime";
import { z } from "zod";
import { emails, node } from "./common.ts";

export { once } from "node:events";
export { Worker } from "node:worker_threads";
export const queue = node.queue(emails);
export declare const first: { to: string };
export declare const second: { to: string };
export declare const third: { to: string };
export declare const revision: number;
export const reindex = defineQueue("reindex", {
  version: 1,
  input: z.object({ page: z.string(), revision: z.int() }),
});
export const calls = defineQueue("calls", { version: 1, input: z.object({ url: z.url() }) });
export const primes = defineQueue("primes", { version: 1, input: z.int(), output: z.int() });
