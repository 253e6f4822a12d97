/** A node of bench/conduit.ts. A host runs examples/conduit, and the client only waits for them. */
import conduit from "../../examples/conduit/app.ts";
import { articles, favorites, follows, tables, users } from "../../examples/conduit/model.ts";
import { publicGateway } from "../../plugin.ts";
import { programArgument, serveCommands } from "../lib/program.ts";
import { articleRows, favoriteRows, followRows, secret, userRows } from "./conduit_data.ts";
import type { GroupNode } from "./coordination.ts";
import { settled, startNode } from "./sessions.ts";

const isHost = programArgument<GroupNode>().id !== "client";
await using node = await startNode(
  isHost ? { "public-gateway": { bindAddress: "127.0.0.1:0", services: [] } } : {},
);
Deno.env.set("JWT_SECRET", secret);
if (isHost) conduit(node);

const patient = { timeout: "2m" };
let filled = 0;

/** Imports some more of `count` articles. Returns how many are there. */
async function fill(count: number): Promise<number> {
  if (filled === 0) {
    await node.table(users).importMany(userRows(), patient);
    await node.table(follows).importMany(followRows(), patient);
    await node.table(favorites).importMany(favoriteRows(count), patient);
  }
  const rows = articleRows(count, filled).take(5000);
  filled += (await node.table(articles).importMany(rows, patient)).changed;
  return filled;
}

await serveCommands("", {
  settled: () => settled(node, tables.length),
  address: () => node.get(publicGateway).address,
  fill: (count) => fill(count as number),
  traffic: () => node.metrics().communication,
});
