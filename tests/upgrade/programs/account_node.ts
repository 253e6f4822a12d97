/**
 * A node that hosts accounts. Its argument is its configuration file. For each line of input, it adds
 * one to every account, and prints an event of that name with their balances.
 */
import { createInterface } from "node:readline";
import process from "node:process";
import { createNode } from "../../../mod.ts";
import { account, hostAccounts } from "./accounts.ts";

const node = await createNode({ config: Deno.args[0] });
hostAccounts(node);
node.closed.then(() => Deno.exit());
console.log(JSON.stringify({ event: "started" }));
for await (const event of createInterface({ input: process.stdin })) {
  const add = (key: string) => node.session(account, key).add(1, { timeout: "80s" });
  console.log(JSON.stringify({ event, balances: await Promise.all([..."abcdefgh"].map(add)) }));
}
await node.stop();
