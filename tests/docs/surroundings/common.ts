/** Names that the excerpts of any guide may use. This folder is type-checked, and never run. */
import {
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type Handlers,
  type Node,
  type SessionHandlers,
} from "@mycnet/runtime";
import assert from "node:assert/strict";
import { z } from "zod";

export { sessions, type StreamStatus } from "@mycnet/client";
export { defineService, defineSession, RetryLaterError } from "@mycnet/runtime";
export { assert, z };

export declare const node: Node;
export declare const id: string;
export declare const page: string;
export declare const token: string;
export declare const url: string;
export declare const outageBegan: Date;
export declare const monday: Date;
export declare function show(value: unknown): void;
export declare function pingDatabase(): Promise<void>;

export const shop = defineService("shop", {
  version: 1,
  methods: {
    price: { input: z.string(), output: z.number(), idempotent: true },
    buy: { input: z.object({ item: z.string(), count: z.int().default(1) }), output: z.int() },
  },
});
export declare const handlers: Handlers<typeof shop>;
export const price = node.client(shop).price;
export const buy = node.client(shop).buy;
export declare function serviceOptions(part: Partial<Parameters<typeof defineService>[1]>): void;

export const ticketOptions = {
  version: 1,
  state: z.object({
    owner: z.string(),
    email: z.string(),
    title: z.string(),
    status: z.enum(["open", "closed"]),
    openedAt: z.date(),
    tags: z.array(z.string()),
    priority: z.int().optional(),
  }),
  methods: {},
};
export const ticket = defineSession("ticket", {
  ...ticketOptions,
  indexes: { byOwner: { on: ["owner", "status"], orderBy: "openedAt" } },
});
export const tickets = node.sessions(ticket);

const orderSchema = z.object({ email: z.string(), cents: z.int() });
export declare const order: z.infer<typeof orderSchema>;
export const orders = defineSession("orders", {
  version: 1,
  state: z.object({ order: orderSchema, isApproved: z.boolean(), status: z.string() }),
  events: z.string(),
  methods: {
    place: { input: orderSchema, output: z.void() },
    approve: { input: z.void(), output: z.void() },
    ship: { input: z.void(), output: z.void() },
  },
});
export declare function orderHandlers(
  part: Partial<SessionHandlers<typeof orders>>,
): void;

export const emails = defineQueue("emails", { version: 1, input: z.object({ to: z.email() }) });
export const checkout = defineWorkflow("checkout", {
  version: 1,
  input: z.object({ cents: z.int() }),
  output: z.string(),
  signals: { confirm: z.boolean(), add: z.string() },
  replies: { add: z.int() },
  status: z.string(),
  events: z.string(),
});
