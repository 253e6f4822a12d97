/** The surroundings of the excerpts in docs/guides/sessions.md. */
import { defineSession, type SessionHandlers } from "@mycnet/runtime";
import { z } from "zod";
import { node } from "./common.ts";

const counted = z.object({ changes: z.int() });
export const account = defineSession("account", {
  version: 1,
  state: z.object({ cents: z.int(), payments: z.int().default(0) }),
  events: counted,
  methods: {
    add: { input: z.int(), output: z.int() },
    balance: { input: z.void(), output: z.int(), readOnly: true },
    pay: { input: z.int(), output: z.void() },
    read: { input: z.void(), output: counted },
  },
});
export const room = node.session(account, "room");
export declare const handlers: SessionHandlers<typeof account>;
export declare function accountHandlers(part: Partial<typeof handlers>): void;
export declare const bank: {
  charge(cents: number, options: { idempotencyKey: string }): Promise<void>;
};
export declare function apply(event: unknown): void;
export declare const context: { state: { total: number } };
export declare const total: number;
