/**
 * Fills a folder of bootstrap.ts with a history, a consumer's position and a saved region, and exits
 * without a stop. What the first node wrote is then in the database, and the rest in the journal.
 */
import { waitFor } from "../../harness/wait.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";
import { hostTickets, regionBytes, ticket } from "./history.ts";

const [folder] = Deno.args;
setClock(writtenAt);
{
  await using node = await startNode(folder, "a", { replication: {} });
  await hostTickets(node);
  for (const key of ["acme/1", "acme/2", "acme/3", "globex/1"]) {
    await node.session(ticket, key).retitle("Printer");
  }
  const listed = Promise.withResolvers<void>();
  const titles = new Set<string | undefined>();
  await using _consumer = node.follow(ticket, "search", (changes) => {
    for (const { state } of changes) titles.add(state?.title);
  }, { onListed: () => listed.resolve() });
  await listed.promise;
  await node.session(ticket, "acme/1").retitle("Scanner");
  await waitFor("the consumer to get a change", () => titles.has("Scanner"));

  await using region = await node.memory("saved", { bytes: regionBytes });
  region.bytes[0] = 1;
  region.bytes[regionBytes - 1] = 2;
  await region.commit();
  await node.saveRegion("saved", `${folder}/saved.region`);
}

const node = await startNode(folder, "a");
await hostTickets(node);
await node.session(ticket, "acme/1").retitle("Copier");
await node.sessions(ticket).deleteMany({ prefix: "acme/3" });
Deno.exit(0);
