/** Opens folders that write_history.ts filled. */
import { waitFor } from "../../harness/wait.ts";
import { startNode } from "./fixture_node.ts";
import { hostTickets, regionBytes, ticket } from "./history.ts";
import { readEach } from "./read_each.ts";

await readEach(async (folder) => {
  await using node = await startNode(folder, "a", { replication: {} });
  await hostTickets(node);
  const tickets = node.sessions(ticket);

  const followed = new Map<string, string>();
  await using _consumer = node.follow(ticket, "search", (changes) => {
    for (const { key, cause } of changes) followed.set(key, cause?.kind ?? "listing");
  });
  await waitFor("the consumer to go on", () => followed.has("acme/1") && followed.has("acme/3"));
  const causes = Object.fromEntries(followed);

  const titles = await Array.fromAsync(tickets.history("acme/1"), (it) => it.after?.title);
  const [deletion] = await Array.fromAsync(tickets.history("acme/3"));
  const { unknownTimers } = await tickets.undo(deletion.cause.id!);
  const { items } = await tickets.partition("acme").index("byTitle", { title: "Printer" }).page();
  const printers = items.map((it) => it.key).sort();

  await node.loadRegion("loaded", `${folder}/saved.region`);
  await using region = await node.memory("loaded", { bytes: regionBytes });
  const ends = [region.bytes[0], region.bytes[regionBytes - 1]];
  return { causes, titles, printers, ends, unknownTimers: unknownTimers ?? 0 };
});
