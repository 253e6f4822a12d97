/**
 * Fills a folder of bootstrap.ts with sessions, events and a timer. It then exits in the
 * middle of a transaction: the commit is decided, and the sessions have only prepared it.
 */
import type { Participant } from "../../../mod.ts";
import { account, hostAccounts } from "./accounts.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";

const [folder] = Deno.args;
setClock(writtenAt);
{
  await using node = await startNode(folder, "a");
  hostAccounts(node);
  for (const amount of [1, 2]) await node.session(account, "in-database").add(amount);
  await node.session(account, "timed").addLater(7);
  await node.session(account, "payer").add(100);
}

const node = await startNode(folder, "a");
hostAccounts(node);
await node.session(account, "in-journal").add(5);
const exit: Participant<undefined> = {
  name: "exit",
  begin: () => ({ handle: undefined, prepare() {}, release() {} }),
  commit: () => Deno.exit(0),
  abort() {},
  listPrepared: () => [],
};
node.participant(exit);
await node.transaction(async (tx) => {
  await tx.use(exit); // The first participant is the first to commit.
  await tx.session(account, "payer").add(-30);
  await tx.session(account, "payee").add(30);
});
Deno.exit(1);
