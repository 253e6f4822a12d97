/** Opens the folder that write_history.ts filled, and prints what it holds as one line of JSON. */
import { waitFor } from "../../harness/wait.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";
import { hostTickets, regionBytes, ticket } from "./history.ts";

const [folder] = Deno.args;
setClock(writtenAt + 3_600_000);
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
const contents = { causes, titles, printers, ends };
console.log(JSON.stringify({ event: "contents", contents, unknownTimers }));
