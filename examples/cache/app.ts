/**
 * Caches exchange rates with a plugin that uses only public imports. Read api.ts first, then
 * plugin.ts. Copy the key of mycnet.jsonc to deno.json, and run:
 *
 *   deno run -A mod.ts init --id solo   # Once.
 *   deno run -A mod.ts node examples/cache/app.ts
 *   deno run -A mod.ts call shop/price 8   # In another terminal, several times.
 */
import { defineService, type Node } from "@mycnet/runtime";
import { z } from "zod";
import { caches, defineCache } from "./api.ts";

const rates = defineCache("rates", {
  version: 1,
  input: z.object({ from: z.string(), to: z.string() }),
  value: z.number(),
  key: ({ from, to }) => `${from}/${to}`,
});

const shop = defineService("shop", {
  version: 1,
  methods: { price: { input: z.number(), output: z.number(), idempotent: true } },
});

/** Stands for a slow request to another system. */
function askBank({ from, to }: { from: string; to: string }): Promise<number> {
  console.log(`the bank is asked for ${from} in ${to}`);
  return Promise.resolve(1.25);
}

export default (node: Node): void => {
  node.with(caches, (it) => it.serve(rates, askBank));
  node.serve(shop, {
    price: async (euros) => euros * await node.get(caches).get(rates, { from: "EUR", to: "USD" }),
  });
};
