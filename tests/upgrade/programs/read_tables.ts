/** Opens folders that write_tables.ts filled, or restores their backups. */
import { backups } from "../../../core/contracts/backups.ts";
import { delivery } from "../../../core/contracts/messenger.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { codeOf, type Node } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { startNode } from "./fixture_node.ts";
import { articles, hostTables, hostTally, note, orders } from "./tables.ts";
import { readEach } from "./read_each.ts";

async function readTables(node: Node): Promise<object> {
  const table = node.table(articles);
  const { items } = await table.index("byAuthor", { author: "ada" }).page();
  const duplicate = { slug: "moss", author: "eve", at: new Date(0) };
  return {
    articles: await table.getMany(["1", "2"]),
    byAuthor: items.map((it) => it.key),
    duplicate: await table.insert("4", duplicate).catch(codeOf),
    orders: await node.table(orders).getMany(["acme/1", "acme/2", "acme/3", "globex/4"]),
    indexedOrders: await node.table(orders).index("byTotal", { total: 3 }).count(),
  };
}

/** Reads what a backup does not hold. */
async function readRest(node: Node): Promise<object> {
  const received: string[] = [];
  node.handle(note, (text) => void received.push(text));
  await waitFor("the pending messages", () => received.length === 2);
  // After a slow start, the pending messages are dead letters too, until their handler has run.
  const { letters } = await waitFor(
    "one dead letter",
    () => node.get(delivery).deadLetters(10),
    ({ count }) => count === 1,
  );
  await node.get(delivery).retryDead();
  const tally = await hostTally(node);
  return {
    shards: node.get(replicationLog).routes("order").shards,
    likes: await Array.fromAsync(node.table(articles).history("1"), (it) => it.after?.likes),
    region: [...tally.bytes.subarray(-3)],
    deadLetters: letters.map((it) => it.reason),
    received,
  };
}

await readEach(async (folder, backup) => {
  await using node = await startNode(folder, "a", { replication: {} });
  await hostTables(node);
  if (backup !== undefined) await node.get(backups).restore(() => [Deno.readFileSync(backup)]);
  return { ...await readTables(node), ...backup === undefined && await readRest(node) };
});
