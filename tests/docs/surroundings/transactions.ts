/** The surroundings of the excerpts in docs/guides/transactions.md. */
import { defineSession, type TransactionBodyContext } from "@mycnet/runtime";
import { z } from "zod";

export const shop = defineSession("shop", {
  version: 1,
  state: z.object({}),
  methods: {
    order: { input: z.void(), output: z.int() },
    take: { input: z.void(), output: z.void() },
  },
});
export const stock = shop;
export declare const items: string[];
export declare const tx: TransactionBodyContext;
