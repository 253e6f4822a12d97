/** A live list of tickets, for members only. */
import { z } from "zod";
import { defineService, defineSession, type Node } from "../../../../mod.ts";

const ticket = defineSession("ticket", {
  version: 1,
  shards: 3,
  state: z.object({ owner: z.string() }),
  methods: { assign: { input: z.string(), output: z.void() } },
  indexes: { byOwner: { on: ["owner"] } },
});
const member = defineSession("member", {
  version: 1,
  shards: 1,
  state: z.object({ isActive: z.boolean() }),
  methods: {
    remove: { input: z.void(), output: z.void() },
    isActive: { input: z.void(), output: z.boolean(), readOnly: true },
  },
});
const desk = defineService("desk", {
  version: 1,
  methods: {
    mine: { input: z.void(), stream: z.array(z.string()), endless: true, idempotent: true },
  },
});

export type { desk, member, ticket };

export default function start(node: Node): void {
  node.host(ticket, {
    create: () => ({ owner: "" }),
    assign: (owner, { state }) => void (state.owner = owner),
  }, { authorize: ({ client }) => client.name === "jwt:admin" });
  node.host(member, {
    create: () => ({ isActive: true }),
    remove: (_, { state }) => void (state.isActive = false),
    isActive: (_, { state }) => state.isActive,
  }, { authorize: ({ client }) => client.name === "jwt:admin" });
  node.serve(desk, {
    async *mine(_, { metadata, signal }) {
      const mine = node.sessions(ticket).index("byOwner", { owner: metadata.client });
      for await (const items of mine.watch({ signal })) yield items.map((it) => it.key);
    },
  }, { authorize: ({ client }) => node.session(member, client.name).isActive() });
}
