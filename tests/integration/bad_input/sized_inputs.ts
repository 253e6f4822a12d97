/** One schema for every kind of input, for sizes_test.ts and small_heap_node.ts. */
import { z } from "zod";
import {
  defineMessage,
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineTopic,
  defineWorkflow,
} from "../../../mod.ts";

const line = z.object({
  sku: z.string().min(1).refine((it) => it === it.trim()),
  name: z.string(),
  count: z.int(),
  cents: z.int(),
  currency: z.string(),
  isGift: z.boolean(),
});
export const order = z.object({ note: z.string(), lines: z.array(line) });
export type Order = z.output<typeof order>;

const place = { input: order, output: z.int() };
export const shop = defineService("shop", {
  version: 1,
  methods: { place, upload: { input: z.void(), upload: order, output: z.int() } },
});
export const cart = defineSession("cart", {
  version: 1,
  shards: 1,
  state: order,
  methods: { place },
});
export const orders = defineTable("orders", { state: order, shards: 1 });
export const packing = defineQueue("packing", { version: 1, input: order, output: z.int() });
export const checkout = defineWorkflow("checkout", {
  version: 1,
  shards: 1,
  input: order,
  signals: { change: order },
});
export const placed = defineMessage("custom.placed", order, z.int());
export const news = defineTopic("news", order);
