/** A program for nodes under test: it hosts the session type `cart`. The argument is its configuration. */
import { z } from "zod";
import { createNode, defineSession } from "../../../mod.ts";

export const cart = defineSession("cart", {
  version: 1,
  shards: 6,
  state: z.object({ items: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});

if (import.meta.main) {
  const node = await createNode({ config: Deno.args[0], log() {} });
  node.host(cart, {
    create: () => ({ items: 0 }),
    add: (count, { state }) => state.items += count,
  });
}
