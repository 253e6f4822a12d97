/** The host or the worker of bench/tables.ts. */
import { z } from "zod";
import { defineTable } from "../../mod.ts";
import { programArgument, serveCommands } from "../lib/program.ts";
import { invoice } from "./sample_data.ts";
import { startNode } from "./sessions.ts";
import { tableCommands, type TableStore } from "./tables_load.ts";

const account = defineTable("account", {
  state: z.object({ views: z.int(), invoices: z.array(invoice) }),
});
const ticket = defineTable("ticket", {
  state: z.object({
    owner: z.int(),
    title: z.string(),
    body: z.string(),
    views: z.int(),
    openedAt: z.date(),
  }),
  indexes: { byOwner: { on: ["owner"], orderBy: "openedAt" } },
});

await using node = await startNode({
  policy: { allow: [{ nodes: ["client"], read: ["sessions"] }] },
});
if (node.self.type === "sclerotia") {
  await node.host(account).whenReady();
  await node.host(ticket).whenReady();
}
const accounts = node.table(account);
const tickets = node.table(ticket);
const store: TableStore = {
  putAccount: (key, state) => accounts.put(key, state),
  getAccount: (key) => accounts.get(key),
  setViews: (key, views) => accounts.update(key, { views }),
  addTickets: (rows) => tickets.importMany(rows),
  getTickets: (keys) => tickets.getMany(keys),
  page: (owner) => tickets.index("byOwner", { owner }).page({ order: "desc", limit: 20 }),
  count: () => tickets.count(),
  view: (key) => tickets.update(key, { views: Date.now() }),
  list: (prefix) => Array.fromAsync(tickets.list({ prefix })),
  async scan() {
    for await (const _ of tickets.list());
  },
  updateMany: (prefix) => tickets.updateMany({ prefix }, (it) => void it.views++),
  deleteMany: (prefix) => tickets.deleteMany({ prefix }),
};
await serveCommands("", {
  ...tableCommands(store, programArgument<{ tickets: number }>().tickets),
  settled: () => tickets.get("none", { timeout: "1m" }),
});
