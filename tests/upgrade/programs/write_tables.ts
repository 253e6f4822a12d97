/**
 * Fills a folder of bootstrap.ts with tables, one of them resharded, a region that the stop saves,
 * and pending and dead-lettered messages. It writes `tables.backup`, and exits without a stop. What
 * the first node wrote is then in the database, and the rest in the journal.
 */
import { backups } from "../../../core/contracts/backups.ts";
import { delivery } from "../../../core/contracts/messenger.ts";
import { sessions } from "../../../core/contracts/session_provider.ts";
import { CallError } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";
import { articles, hostTables, hostTally, note, orders } from "./tables.ts";

const [folder] = Deno.args;
const guaranteed = { reliability: "guaranteed" } as const;
const article = (slug: string, day: number) => ({ slug, author: "ada", at: new Date(day * 864e5) });
Error.stackTraceLimit = 0; // Failures are stored with their stacks, which name this machine's paths.
setClock(writtenAt);
{
  await using node = await startNode(folder, "a", { replication: {} });
  await hostTables(node);
  await node.table(articles).insert("1", { ...article("moss", 1), subtitle: "green" });
  await node.table(articles).insert("2", article("oaks", 2));
  for (const total of [1, 2, 3]) await node.table(orders).insert(`acme/${total}`, { total });
  await node.get(sessions).reshard("order", { shards: 5, partitioned: true });
  await node.table(orders).insert("globex/4", { total: 4 });

  const tally = await hostTally(node);
  await tally.update(() => tally.bytes.fill(7, -2));

  node.handle(note, () => {
    throw new CallError("invalid_argument", "it is not wanted");
  });
  await node.send("a", note, "dead", guaranteed);
  await waitFor("the dead letter", () => node.get(delivery).deadLetters(1).count === 1);
}

// Without the replication plugin, the saved region stays as it is.
const node = await startNode(folder, "a");
await hostTables(node);
await node.table(articles).update("1", { likes: 3, subtitle: null });
await node.table(articles).insert("3", article("ferns", 3));
await node.table(articles).delete("2");
await node.table(orders).delete("acme/2");
for (const text of ["first", "second"]) await node.send("a", note, text, guaranteed);
await Deno.writeFile(`${folder}/tables.backup`, ReadableStream.from(node.get(backups).take()));
Deno.exit(0);
