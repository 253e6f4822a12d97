/** Opens the folder that write_sessions.ts filled, and prints what it holds as one line of JSON. */
import { transactions } from "../../../core/contracts/transactions.ts";
import { account, hostAccounts } from "./accounts.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";
import { waitFor } from "../../harness/wait.ts";

setClock(writtenAt + 3_600_000);
await using node = await startNode(Deno.args[0], "a");
const pending = () => node.get(transactions).pending();
const unfinished = (await pending()).map(({ state }) => state);
hostAccounts(node);
node.get(transactions).register({ name: "exit", commit() {}, abort() {}, listPrepared: () => [] });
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
console.log(JSON.stringify({ event: "contents", contents: { unfinished, balances, events } }));
