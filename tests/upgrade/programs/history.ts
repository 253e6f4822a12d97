/** A partitioned type with a history. Import it only in a release that has both. */
import { z } from "zod";
import { defineSession, type Node } from "../../../mod.ts";

/** A ticket, whose key starts with its tenant. */
export const ticket = defineSession("ticket", {
  version: 1,
  shards: 4,
  partitioned: true,
  history: "7d",
  state: z.object({ title: z.string() }),
  methods: { retitle: { input: z.string(), output: z.void() } },
  indexes: { byTitle: { on: ["title"] } },
});

/** The size of the saved region. */
export const regionBytes = 16_384;

/** Hosts tickets. */
export async function hostTickets(node: Node): Promise<void> {
  await node.host(ticket, {
    create: () => ({ title: "" }),
    retitle: (title, { state }) => void (state.title = title),
  }).whenReady();
}
