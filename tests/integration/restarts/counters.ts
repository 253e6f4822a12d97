/** The application of replacement_test.ts: counters on disk, in memory and in a region. */
import { z } from "zod";
import { defineService, defineSession, type Node } from "../../../mod.ts";

/** Not idempotent, so no client may hide a failure by repeating it. */
const methods = { next: { input: z.null(), output: z.int() } };
const counter = { version: 1, shards: 4, state: z.object({ count: z.int() }), methods };

export const onDisk = defineSession("disk", counter);
export const inMemory = defineSession("memory", { ...counter, durability: "memory" });
export const tickets = defineService("tickets", { version: 1, methods });

/** The hot standby of docs/guides/memory.md. */
function sell(node: Node): void {
  node.hostRegion("tickets", { bytes: 4096, requireBackup: true }, (region) => {
    const sold = new Uint32Array(region.bytes.buffer, 0, 1);
    return node.serve(tickets, {
      async next() {
        const ticket = ++sold[0];
        await region.commit();
        return ticket;
      },
    });
  });
}

export default function counters(node: Node): void {
  for (const type of [onDisk, inMemory]) {
    node.host(type, { create: () => ({ count: 0 }), next: (_, { state }) => ++state.count });
  }
  sell(node);
}
