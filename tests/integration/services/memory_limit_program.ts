/** A node without heap flags that keeps a little more memory with each call, and then drops it. */
import { z } from "zod";
import { peakMemory } from "../../../bench/lib/memory.ts";
import { codeOf, createNode, defineService } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";

/** What the program reports. */
export interface Outcome {
  /** The code and text of the first refusal. */
  readonly code: string | undefined;
  readonly reason: string;
  readonly peakBytes: number;
  readonly limitBytes: number;
}

const hoard = defineService("hoard", {
  version: 1,
  methods: { keep: { input: z.void(), output: z.void() } },
});
// A first start also transpiles, which takes memory that has nothing to do with the node.
const limitBytes = peakMemory() + 384 * 1024 * 1024;
await using node = await createNode({ config: false, node: { memoryLimit: limitBytes } });
const kept: number[][] = [];
await node.serve(hoard, {
  async keep() {
    kept.push(new Array(50_000).fill(0.5));
    await new Promise((resolve) => setTimeout(resolve, 1));
  },
}).whenReady();

const client = node.client(hoard, { attempts: 1 });
let refusal: unknown;
while (refusal === undefined && peakMemory() <= limitBytes) {
  refusal = await client.keep().catch((error) => error);
}
const reason = String(refusal);
kept.length = 0;
await waitFor("the end of the shortage", () => node.health().status, (it) => it === "healthy");
await client.keep();
const outcome: Outcome = { code: codeOf(refusal), reason, peakBytes: peakMemory(), limitBytes };
console.log(JSON.stringify({ event: "recovered", ...outcome }));
