/** Opens folders that write_sessions.ts filled. */
import { transactions } from "../../../core/contracts/transactions.ts";
import { account, hostAccounts } from "./accounts.ts";
import { startNode } from "./fixture_node.ts";
import { waitFor } from "../../harness/wait.ts";
import { readEach } from "./read_each.ts";

await readEach(async (folder) => {
  await using node = await startNode(folder, "a");
  const pending = () => node.get(transactions).pending();
  const unfinished = (await pending()).map(({ state }) => state);
  hostAccounts(node);
  node.get(transactions).register({
    name: "exit",
    commit() {},
    abort() {},
    listPrepared: () => [],
  });
  await waitFor("the transaction to finish", async () => (await pending()).length === 0);
  await waitFor("the timer", async () => await node.session(account, "timed").balance() !== 0);

  const balances: Record<string, number> = {};
  for (const key of ["in-database", "in-journal", "timed", "payer", "payee"]) {
    balances[key] = await node.session(account, key).balance();
  }
  const events: number[] = [];
  for await (const { value } of node.session(account, "payer").subscribe({ after: 0 })) {
    if (events.push(value) === 2) break;
  }
  return { unfinished, balances, events };
});
