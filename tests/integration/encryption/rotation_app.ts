/** The application of `rotation_test.ts`: a full node stores tickets, and a worker hands them out. */
import { z } from "zod";
import { defineService, defineTable, type Node } from "../../../mod.ts";

const counters = defineTable("counter", { state: z.object({ last: z.int() }), shards: 2 });
export const tickets = defineService("tickets", {
  version: 1,
  methods: { next: { input: z.void(), output: z.int() } },
});

export default function (node: Node): void {
  if (node.id === "oak") return void node.host(counters);
  node.serve(tickets, {
    async next() {
      const table = node.table(counters);
      if (await table.get("it") === undefined) await table.insert("it", { last: 0 });
      let last = 0;
      await table.update("it", (it) => {
        last = it.last + 1;
        return { last };
      });
      return last;
    },
  });
}
